-- The fence in PostgreSQL: a table and its functions, for every language. May be run any number of times.
-- Refusals: TN001 no epoch was named, TN002 fenced (DETAIL is the current epoch), TN003 the offset does not fit.
--
-- An old snapshot, such as pg_dump's, keeps every version of a row, and a search with = reads them from the oldest on. So writes
-- search with BETWEEN and ORDER BY DESC, which begins at the newest page, and their settings fix the plan to that index scan.

CREATE TABLE IF NOT EXISTS tenure_fence (
    resource    text   NOT NULL PRIMARY KEY,
    epoch       bigint NOT NULL CHECK (epoch > 0),
    holder      text   NOT NULL,
    next_offset bigint CHECK (next_offset >= 0),
    sequence    bigint NOT NULL DEFAULT 0,
    displaced   bigint
) WITH (fillfactor = 50);

-- Kafka's leader epoch at the stored offset, by which a consumer detects a truncated log. A row whose offset differs from
-- the fence's means unknown. The negated epoch of the fence stands for the fence's offset, until a registration replaces it.
CREATE TABLE IF NOT EXISTS tenure_fence_leader_epoch (
    resource     text   NOT NULL PRIMARY KEY,
    next_offset  bigint NOT NULL,
    leader_epoch int
) WITH (fillfactor = 50);

-- Roles that write the fence need this table too.
DO $$
DECLARE
    writer regrole;
BEGIN
    FOR writer IN SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = 'tenure_fence'::regclass AND privilege_type = 'UPDATE' AND grantee <> 0
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE ON tenure_fence_leader_epoch TO %s', writer);
    END LOOP;
END $$;

-- Version of these functions. A newer one takes every call of the previous release.
CREATE OR REPLACE FUNCTION tenure_fence_version() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 7';

-- Shuts out earlier owners, under the epoch that a coordinator gave; without one, under the next epoch. Answers the row:
-- next_offset is where to go on. May be repeated. An earlier owner loses its connection once it has spent
-- `patience` in one statement or between two, if the caller's login role or current role may terminate it.
CREATE OR REPLACE FUNCTION tenure_fence_register(
    resource_name text, new_epoch bigint, new_holder text, patience interval DEFAULT '500 ms'
) RETURNS tenure_fence LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    fence tenure_fence;
    key bigint := hashtextextended('tenure_fence/' || resource_name, 0);
    pause interval := patience;
    owner int;
    overdue int[];
    awake_for interval;
    current_role_setting text := current_setting('role');
    acting_role text;
    leader_epochs regclass := to_regclass('tenure_fence_leader_epoch');
BEGIN
    -- A power cut or a failover must not take the registration back and let the earlier owner in again.
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    LOOP
        BEGIN
            PERFORM set_config('lock_timeout', greatest(1, ceil(extract(epoch FROM pause) * 1000)) || 'ms', true);
            PERFORM pg_advisory_xact_lock(key);
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            SELECT * INTO fence FROM tenure_fence WHERE resource = resource_name;
            IF fence.epoch > new_epoch THEN
                RAISE EXCEPTION 'fenced: given epoch %, current is %', new_epoch, fence.epoch
                    USING ERRCODE = 'TN002', DETAIL = fence.epoch;
            END IF;
            PERFORM pg_stat_clear_snapshot();
            -- A connection belongs to its login role, whatever role is set.
            FOREACH acting_role IN ARRAY ARRAY['none', current_role_setting] LOOP
                BEGIN
                    IF acting_role <> current_role_setting THEN PERFORM set_config('role', acting_role, true); END IF;
                    -- The activity of another role is NULL without pg_read_all_stats.
                    -- An owner whose keys run in parallel has several connections.
                    SELECT min(pid), max(state_change) + patience - clock_timestamp(),
                        array_agg(pid) FILTER (WHERE (state_change + patience > clock_timestamp()) IS NOT TRUE)
                    INTO owner, awake_for, overdue
                    FROM pg_locks JOIN pg_stat_activity USING (pid)
                    WHERE locktype = 'advisory' AND granted AND objsubid = 1 AND datname = current_database()
                      AND (classid::bigint << 32 | objid::bigint) = key
                      -- An owner that is flushing its commit is about to finish.
                      AND coalesce(wait_event, '') !~* '^(wal|syncrep)';
                    PERFORM pg_terminate_backend(process) FROM unnest(overdue) AS process;
                    IF acting_role <> current_role_setting THEN PERFORM set_config('role', current_role_setting, true); END IF;
                    EXIT;
                EXCEPTION WHEN insufficient_privilege THEN
                    owner := NULL;
                END;
            END LOOP;
            IF owner IS NULL THEN
                -- Busy owners: this one has lost its place in their queue, and waits longer for the next.
                pause := pause * 2;
            ELSIF awake_for > '0' THEN
                pause := awake_for;
            END IF;
        END;
    END LOOP;
    -- The earlier owner may have stored the leader epoch only when it changed. The next one expects it with its offset.
    IF has_table_privilege(leader_epochs, 'SELECT') AND has_table_privilege(leader_epochs, 'UPDATE') THEN
        UPDATE tenure_fence_leader_epoch l SET next_offset = f.next_offset FROM tenure_fence f
        WHERE l.resource = resource_name AND f.resource = resource_name AND l.next_offset = -f.epoch AND f.next_offset >= 0;
    END IF;
    INSERT INTO tenure_fence AS f (resource, epoch, holder)
    VALUES (resource_name, coalesce(new_epoch, 1), new_holder)
    ON CONFLICT (resource) DO UPDATE
        SET displaced = f.epoch, epoch = coalesce(new_epoch, f.epoch + 1), holder = excluded.holder
        WHERE new_epoch IS NULL OR f.epoch < new_epoch
    RETURNING * INTO fence;
    IF NOT FOUND THEN
        SELECT * INTO fence FROM tenure_fence WHERE resource = resource_name;
        IF (fence.epoch, fence.holder) IS DISTINCT FROM (new_epoch, new_holder) THEN
            RAISE EXCEPTION 'fenced: given epoch %, current is %', new_epoch, fence.epoch
                USING ERRCODE = 'TN002', DETAIL = fence.epoch;
        END IF;
    END IF;
    RETURN fence;
END $$;

-- Shuts out earlier owners where no coordinator gives epochs: the row counts them.
CREATE OR REPLACE FUNCTION tenure_fence_take(
    resource_name text, new_holder text, patience interval DEFAULT '500 ms'
) RETURNS tenure_fence LANGUAGE sql AS 'SELECT tenure_fence_register($1, NULL, $2, $3)';

-- First in each write: locks the fence until the transaction ends and compares the epoch. Answers the row.
CREATE OR REPLACE FUNCTION tenure_fence_begin(resource_name text, given_epoch bigint)
RETURNS tenure_fence LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    fence tenure_fence;
BEGIN
    IF given_epoch IS NULL OR resource_name IS NULL THEN
        RAISE EXCEPTION 'a write without an epoch' USING ERRCODE = 'TN001', HINT = 'tenure_fence_begin comes first.';
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    -- FOR KEY SHARE would not exclude another writer, FOR SHARE would starve a registration.
    SELECT * INTO fence FROM tenure_fence WHERE resource BETWEEN resource_name AND resource_name
    ORDER BY resource DESC LIMIT 1 FOR NO KEY UPDATE;
    IF fence.epoch IS DISTINCT FROM given_epoch THEN
        RAISE EXCEPTION 'fenced: given epoch %, current is %', given_epoch, coalesce(fence.epoch::text, 'none')
            USING ERRCODE = 'TN002', DETAIL = coalesce(fence.epoch::text, '');
    END IF;
    PERFORM set_config('tenure.resource', resource_name, true), set_config('tenure.epoch', given_epoch::text, true);
    RETURN fence;
END $$;

-- Moves the offset, never back; with a sequence, only if the row still has it. Answers the row. In one statement with the
-- data it is a whole write by itself. That must be an INSERT, UPDATE or DELETE: PostgreSQL skips an unreferenced SELECT.
CREATE OR REPLACE FUNCTION tenure_fence_write(
    resource_name text, given_epoch bigint, next bigint, expected_sequence bigint DEFAULT NULL
) RETURNS tenure_fence LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    fence tenure_fence;
BEGIN
    -- By this lock the next owner finds a write that is blocked.
    PERFORM pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    UPDATE tenure_fence f SET next_offset = next, sequence = f.sequence + 1
    WHERE ctid = (
        SELECT ctid FROM tenure_fence WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    ) AND epoch = given_epoch
      AND (next_offset IS NULL OR next_offset <= next) AND sequence = coalesce(expected_sequence, sequence)
    RETURNING * INTO fence;
    IF NOT FOUND THEN
        fence := tenure_fence_begin(resource_name, given_epoch);
        RAISE EXCEPTION 'the offset cannot move to %: it is at %, after % writes', next, fence.next_offset, fence.sequence
            USING ERRCODE = 'TN003';
    END IF;
    RETURN fence;
END $$;

-- Last in each write: the same for the fence that begin has locked in this transaction.
CREATE OR REPLACE FUNCTION tenure_fence_end(next bigint) RETURNS tenure_fence LANGUAGE sql AS $$
    SELECT tenure_fence_write(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint, next)
$$;

-- Trigger function of the optional guard: refuses every write to a data table that does not come after begin.
CREATE OR REPLACE FUNCTION tenure_fence_guard() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- The call of a parallel key has compared the epoch, and its share of the fence's lock keeps that from changing.
    IF current_setting('tenure.entered', true) = 'on' THEN RETURN NULL; END IF;
    PERFORM tenure_fence_begin(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint);
    RETURN NULL;
END $$;

-- First in a write for several resources, sorted by name: locks their fences in that order, compares each epoch and sequence,
-- and sets the offsets, so the transaction must commit with all of its data or not at all. Stores the leader epochs unless
-- that array is NULL.
CREATE OR REPLACE FUNCTION tenure_fence_begin_many(
    resource_names text[], given_epochs bigint[], expected_sequences bigint[], next_offsets bigint[],
    leader_epochs int[] DEFAULT NULL
) RETURNS void LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    updated int;
    ignored text; -- An assignment is cheaper than PERFORM.
BEGIN
    FOR i IN 1 .. cardinality(resource_names) LOOP
        IF resource_names[i] COLLATE "C" <= resource_names[i - 1] THEN
            RAISE EXCEPTION 'the resources must be distinct and sorted by their bytes' USING ERRCODE = 'invalid_parameter_value';
        END IF;
        ignored := pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_names[i], 0));
    END LOOP;

    UPDATE tenure_fence f SET next_offset = next_offsets[array_position(resource_names, resource)], sequence = f.sequence + 1
    WHERE ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM tenure_fence WHERE resource BETWEEN name AND name ORDER BY resource DESC LIMIT 1)
        FROM unnest(resource_names) AS name
    )) AND epoch = given_epochs[array_position(resource_names, resource)]
      AND sequence = expected_sequences[array_position(resource_names, resource)];
    GET DIAGNOSTICS updated = ROW_COUNT;
    IF updated IS DISTINCT FROM cardinality(resource_names) THEN
        PERFORM tenure_fence_begin(name, epoch) FROM unnest(resource_names, given_epochs) AS given (name, epoch);
        RAISE EXCEPTION 'a fence of % has changed: expected sequences %', resource_names, expected_sequences
            USING ERRCODE = 'TN003';
    ELSIF updated IS DISTINCT FROM cardinality(array_remove(next_offsets, NULL)) THEN
        RAISE EXCEPTION 'each resource needs one offset' USING ERRCODE = 'TN003';
    END IF;

    -- For the guard.
    ignored := set_config('tenure.resource', resource_names[1], true) || set_config('tenure.epoch', given_epochs[1]::text, true);
    IF leader_epochs IS NULL THEN RETURN; END IF;

    UPDATE tenure_fence_leader_epoch
    SET next_offset = next_offsets[array_position(resource_names, resource)],
        leader_epoch = leader_epochs[array_position(resource_names, resource)]
    WHERE ctid = ANY (ARRAY(
        SELECT (SELECT ctid FROM tenure_fence_leader_epoch WHERE resource BETWEEN name AND name ORDER BY resource DESC LIMIT 1)
        FROM unnest(resource_names) AS name
    ));
    GET DIAGNOSTICS updated = ROW_COUNT;
    IF updated < cardinality(resource_names) THEN
        INSERT INTO tenure_fence_leader_epoch SELECT * FROM unnest(resource_names, next_offsets, leader_epochs)
        ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- Stores a row of the leader epochs, unless it is unchanged. The transaction must have locked the fence.
CREATE OR REPLACE FUNCTION tenure_fence_set_leader(resource_name text, next bigint, new_leader_epoch int)
RETURNS void LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    place tid;
    is_changed boolean;
BEGIN
    SELECT ctid, (next_offset, leader_epoch) IS DISTINCT FROM (next, new_leader_epoch) INTO place, is_changed
    FROM tenure_fence_leader_epoch WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1;

    IF NOT FOUND THEN
        INSERT INTO tenure_fence_leader_epoch VALUES (resource_name, next, new_leader_epoch) ON CONFLICT DO NOTHING;
    ELSIF is_changed THEN
        UPDATE tenure_fence_leader_epoch SET next_offset = next, leader_epoch = new_leader_epoch WHERE ctid = place;
    END IF;
END $$;

-- The commit guard. A COMMIT evaluates holdable cursors, and this one raises an error, so the transaction can commit only after
-- `SET CONSTRAINTS ALL IMMEDIATE; CLOSE tenure_transaction`. A cursor holds a snapshot, so a deferred trigger declares it.
CREATE OR REPLACE FUNCTION tenure_fence_forbid_commit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
        SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
    RETURN NULL;
END $$;

-- The condition of that trigger, which ignores the updates of other programs. PostgreSQL evaluates it during the update, and only
-- for a trigger that is enabled in this session. So the setting proves that the trigger will fire.
CREATE OR REPLACE FUNCTION tenure_fence_arm() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN current_setting('tenure.guard', true) = 'wanted' THEN set_config('tenure.guard', 'armed', true) IS NOT NULL END;
END $$;

-- Sets up the commit guard in a transaction that has locked a fence. Without the trigger, it declares the cursor at once.
CREATE OR REPLACE PROCEDURE tenure_fence_protect() LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    resource_name text := current_setting('tenure.resource');
    ignored text := set_config('tenure.guard', 'wanted', true);
BEGIN
    UPDATE tenure_fence SET resource = resource WHERE ctid = (
        SELECT ctid FROM tenure_fence WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    );
    IF current_setting('tenure.guard') = 'armed' THEN RETURN; END IF;

    EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
        SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
END $$;

-- Removes the prepared statements of Rust's drivers, whose names collide in a session that a pooler shares.
CREATE OR REPLACE PROCEDURE tenure_fence_deallocate() LANGUAGE plpgsql AS $$
DECLARE
    prepared text;
BEGIN
    FOR prepared IN SELECT name FROM pg_prepared_statements
        WHERE name ~ '^sqlx_s_' OR name ~ '^s[0-9]+$' AND statement !~ 'FROM pg_catalog.pg_(type|enum|attribute)'
    LOOP
        EXECUTE format('DEALLOCATE %I', prepared);
    END LOOP;
END $$;

-- Makes the later transactions of a session of sqlx read-only by default. It fails if a pooler has opened the session, or if the
-- application has set that default, which a RESET would lose. pg_settings is slow, so each session is checked once.
CREATE OR REPLACE PROCEDURE tenure_fence_read_only() LANGUAGE plpgsql AS $read_only$
BEGIN
    IF current_setting('tenure.direct', true) IS DISTINCT FROM 'on' THEN
        PERFORM set_config('tenure.direct', 'on', false) FROM pg_settings
        HAVING count(*) FILTER (WHERE name IN ('client_encoding', 'DateStyle', 'TimeZone') AND source = 'client') >= 2
            AND NOT bool_or(name = 'default_transaction_read_only' AND source = 'session');
        IF NOT FOUND THEN
            RAISE object_in_use USING MESSAGE =
                'Tenure cannot make this session read-only: a pooler shares it, or it sets default_transaction_read_only';
        END IF;
    END IF;
    SET default_transaction_read_only = on;
END $read_only$;
