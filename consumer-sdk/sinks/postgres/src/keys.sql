-- Parallel keys: each call commits a marker with its rows, and a checkpoint moves the offset. Run it after the fence's script.
-- Refusals: TN004 the record is finished, TN005 the caller would repeat finished records, TN006 the database has lost commits,
-- TN007 an earlier call of the record is still open.

-- The finished offsets beyond that of the fence. The key is the end of a range, so a range that grows gets a new key, and no
-- versions pile up under an old snapshot. A record with a later leader epoch has replaced a finished one after a truncation.
CREATE TABLE IF NOT EXISTS tenure_fence_done (
    resource     text   NOT NULL,
    first_offset bigint NOT NULL,
    next_offset  bigint NOT NULL,
    leader_epoch int,
    PRIMARY KEY (resource, next_offset)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);

-- Every role that registers an epoch reads this table.
DO $$
DECLARE
    writer regrole;
BEGIN
    FOR writer IN SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = 'tenure_fence'::regclass AND privilege_type = 'UPDATE' AND grantee <> 0
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, DELETE ON tenure_fence_done TO %s', writer);
    END LOOP;
END $$;

-- First in a call: shares the fence's lock, compares the epoch, and marks the record. A negative offset is that of a stored record, which
-- gets no marker. The owner knows of the checkpoint with known_sequence, and of the key's previous record since then.
CREATE OR REPLACE FUNCTION tenure_fence_enter(
    resource_name text, given_epoch bigint, known_sequence bigint, its_offset bigint, previous bigint, its_leader_epoch int,
    idle_ms int, honors_read_only boolean
) RETURNS void LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off SET lock_timeout = '10s' AS $$
DECLARE
    idle_of_session interval := current_setting('idle_in_transaction_session_timeout');
    fence record;
    is_marked boolean := false;
    ignored text; -- An assignment is cheaper than PERFORM.
BEGIN
    -- A snapshot from before the lock would show an old epoch.
    IF current_setting('transaction_isolation') NOT IN ('read committed', 'read uncommitted') THEN
        RAISE 'parallel keys need the isolation level READ COMMITTED, but the handler has %: a replaced owner could commit from an older snapshot',
            upper(current_setting('transaction_isolation')) USING ERRCODE = '55000';
    END IF;
    IF honors_read_only AND current_setting('default_transaction_read_only')::boolean THEN
        ignored := set_config('transaction_read_only', 'on', true);
    END IF;
    IF idle_of_session = '0' OR idle_of_session > idle_ms * interval '1 ms' THEN
        ignored := set_config('idle_in_transaction_session_timeout', idle_ms::text, true);
    END IF;

    -- Calls that queued would get the lock whenever a registration stops waiting to look at the holders.
    IF NOT pg_try_advisory_xact_lock_shared(hashtextextended('tenure_fence/' || resource_name, 0)) THEN
        RAISE object_in_use USING MESSAGE = 'a registration waits for the fence';
    END IF;
    -- By this lock the owner finds the session of a call.
    IF NOT pg_try_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name || '#' || given_epoch, its_offset)) THEN
        RAISE 'an earlier call of the record is still open' USING ERRCODE = 'TN007';
    END IF;
    ignored := set_config('tenure.guard', 'wanted', true) || set_config('tenure.entered', 'on', true)
        || set_config('tenure.resource', resource_name, true) || set_config('tenure.epoch', given_epoch::text, true);

    -- The insert comes first: if a checkpoint has merged this marker, the next statement sees that checkpoint.
    IF its_offset >= 0 THEN
        INSERT INTO tenure_fence_done VALUES (resource_name, its_offset, its_offset + 1, its_leader_epoch) ON CONFLICT DO NOTHING;
        is_marked := NOT FOUND;
    END IF;
    SELECT f.epoch, f.sequence, f.next_offset,
        its_offset >= 0 AND (its_offset < f.next_offset OR its_offset >= (
            SELECT d.first_offset FROM tenure_fence_done d WHERE d.resource = resource_name AND d.next_offset > its_offset + 1
            ORDER BY d.next_offset LIMIT 1
        )) AS is_merged,
        previous IS NULL OR previous < f.next_offset OR previous >= (
            SELECT d.first_offset FROM tenure_fence_done d WHERE d.resource = resource_name AND d.next_offset > previous
            ORDER BY d.next_offset LIMIT 1
        ) AS has_previous
    INTO fence FROM tenure_fence f WHERE f.resource BETWEEN resource_name AND resource_name ORDER BY f.resource DESC LIMIT 1;

    IF fence.epoch IS DISTINCT FROM given_epoch THEN
        RAISE EXCEPTION 'fenced: given epoch %, current is %', given_epoch, coalesce(fence.epoch::text, 'none')
            USING ERRCODE = 'TN002', DETAIL = coalesce(fence.epoch::text, '');
    ELSIF fence.next_offset IS NULL OR fence.sequence < known_sequence OR fence.has_previous IS NOT TRUE THEN
        RAISE 'the database has lost commits of %', resource_name USING ERRCODE = 'TN006';
    ELSIF is_marked OR fence.is_merged THEN
        RAISE 'record % of % is finished', its_offset, resource_name USING ERRCODE = 'TN004';
    ELSIF current_setting('tenure.guard') <> 'armed' THEN
        EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
            SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
    END IF;
END $$;

-- Moves the offset, and replaces the rows that end at old_nexts with ranges. The owner names only commits that it knows of, so no
-- call holds these rows, and the database has lost any that is missing.
CREATE OR REPLACE FUNCTION tenure_fence_checkpoint(
    resource_name text, given_epoch bigint, expected_sequence bigint, next bigint,
    old_nexts bigint[], new_firsts bigint[], new_nexts bigint[], newest_leader_epoch int
) RETURNS void LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off SET enable_bitmapscan = off AS $$
DECLARE
    current_epoch bigint;
    deleted int;
BEGIN
    PERFORM pg_advisory_xact_lock_shared(hashtextextended('tenure_fence/' || resource_name, 0));
    UPDATE tenure_fence f SET next_offset = next, sequence = f.sequence + 1
    WHERE ctid = (
        SELECT ctid FROM tenure_fence WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    ) AND epoch = given_epoch AND sequence = expected_sequence AND next_offset <= next;

    IF NOT FOUND THEN
        SELECT epoch INTO current_epoch FROM tenure_fence WHERE resource = resource_name;
        IF current_epoch IS DISTINCT FROM given_epoch THEN
            RAISE EXCEPTION 'fenced: given epoch %, current is %', given_epoch, coalesce(current_epoch::text, 'none')
                USING ERRCODE = 'TN002', DETAIL = coalesce(current_epoch::text, '');
        END IF;
        RAISE EXCEPTION 'the offset of % cannot move to %: expected sequence %', resource_name, next, expected_sequence
            USING ERRCODE = 'TN003';
    END IF;

    -- With the statistics of an empty table, `next_offset = ANY` may read all dead rows of the resource.
    DELETE FROM tenure_fence_done WHERE ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM tenure_fence_done WHERE resource = resource_name AND next_offset = old_next)
        FROM unnest(old_nexts) AS old_next
    ));
    GET DIAGNOSTICS deleted = ROW_COUNT;
    IF deleted <> cardinality(old_nexts) THEN
        RAISE 'the database has lost commits of %', resource_name USING ERRCODE = 'TN006';
    END IF;

    INSERT INTO tenure_fence_done
    SELECT resource_name, new_first, new_next, newest_leader_epoch FROM unnest(new_firsts, new_nexts) AS added (new_first, new_next);
END $$;

-- Refuses the registration of a program that does not read the markers, while there are any. It is a trigger, because the
-- script of an earlier release would replace a function.
CREATE OR REPLACE FUNCTION tenure_fence_refuse() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    IF current_setting('tenure.reads_markers', true) = 'on' THEN RETURN NULL; END IF;
    IF EXISTS (SELECT FROM tenure_fence_done WHERE resource = NEW.resource) THEN
        RAISE 'parallel keys have finished records beyond offset %, which this program would repeat: first run a service of 0.1.8 or later without that option, until tenure_fence_done is empty',
            OLD.next_offset USING ERRCODE = 'TN005';
    END IF;
    RETURN NULL;
END $$;

DO $$
DECLARE
    home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = 'tenure_fence'::regclass);
    routine regprocedure;
BEGIN
    -- The functions find the tables whatever the caller's search_path is.
    FOREACH routine IN ARRAY ARRAY['tenure_fence_enter', 'tenure_fence_checkpoint', 'tenure_fence_refuse']::regproc[]::oid[] LOOP
        EXECUTE format('ALTER FUNCTION %s SET search_path = %s, pg_temp', routine, home);
    END LOOP;

    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'tenure_fence_done'::regclass AND tgname = 'tenure_commit_guard') THEN
        CREATE CONSTRAINT TRIGGER tenure_commit_guard AFTER INSERT ON tenure_fence_done INITIALLY DEFERRED
        FOR EACH ROW WHEN (tenure_fence_arm()) EXECUTE FUNCTION tenure_fence_forbid_commit();
    END IF;

    -- Creating this trigger waits for running handlers, and delays all others meanwhile.
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'tenure_fence'::regclass AND tgname = 'tenure_refuse') THEN
        CREATE TRIGGER tenure_refuse AFTER UPDATE OF epoch ON tenure_fence
        FOR EACH ROW WHEN (OLD.epoch <> NEW.epoch) EXECUTE FUNCTION tenure_fence_refuse();
    END IF;
END $$;
