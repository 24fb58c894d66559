-- The fence in PostgreSQL: a table and its functions, for every language. May be run any number of times.
-- Refusals: TN001 no epoch was named, TN002 fenced (DETAIL is the current epoch), TN003 the offset does not fit.

CREATE TABLE IF NOT EXISTS tenure_fence (
    resource    text   NOT NULL PRIMARY KEY,
    epoch       bigint NOT NULL CHECK (epoch > 0),
    holder      text   NOT NULL,
    next_offset bigint CHECK (next_offset >= 0),
    sequence    bigint NOT NULL DEFAULT 0,
    displaced   bigint
) WITH (fillfactor = 50);

-- Kafka's leader epoch at the stored offset, by which a consumer detects a truncated log. A row whose offset differs from
-- the fence's means unknown.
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

-- Version of these functions. A newer one takes every call that an older one takes.
CREATE OR REPLACE FUNCTION tenure_fence_version() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2';

-- Shuts out earlier owners, under the epoch that a coordinator gave; without one, under the next epoch. Answers the row:
-- next_offset is where to go on. May be repeated. An earlier owner of the same role loses its connection once it has
-- spent `patience` in one statement or between two.
CREATE OR REPLACE FUNCTION tenure_fence_register(
    resource_name text, new_epoch bigint, new_holder text, patience interval DEFAULT '500 ms'
) RETURNS tenure_fence LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    fence tenure_fence;
    key bigint := hashtextextended('tenure_fence/' || resource_name, 0);
    pause interval := patience;
    owner int;
    awake_for interval;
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
            SELECT pid, state_change + patience - clock_timestamp() INTO owner, awake_for
            FROM pg_locks JOIN pg_stat_activity USING (pid)
            WHERE locktype = 'advisory' AND granted AND objsubid = 1 AND datname = current_database()
              AND (classid::bigint << 32 | objid::bigint) = key
              AND pg_has_role(usesysid, 'USAGE')
              -- An owner that is flushing its commit is about to finish.
              AND coalesce(wait_event, '') !~* '^(wal|syncrep)';
            IF awake_for > '0' THEN
                pause := awake_for;
            ELSIF FOUND THEN
                PERFORM pg_terminate_backend(owner);
            ELSE
                -- Busy owners: this one has lost its place in their queue, and waits longer for the next.
                pause := pause * 2;
            END IF;
        END;
    END LOOP;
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
RETURNS tenure_fence LANGUAGE plpgsql AS $$
DECLARE
    fence tenure_fence;
BEGIN
    IF given_epoch IS NULL OR resource_name IS NULL THEN
        RAISE EXCEPTION 'a write without an epoch' USING ERRCODE = 'TN001', HINT = 'tenure_fence_begin comes first.';
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    -- FOR KEY SHARE would not exclude another writer, FOR SHARE would starve a registration.
    SELECT * INTO fence FROM tenure_fence WHERE resource = resource_name FOR NO KEY UPDATE;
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
) RETURNS tenure_fence LANGUAGE plpgsql AS $$
DECLARE
    fence tenure_fence;
BEGIN
    -- By this lock the next owner finds a write that is blocked.
    PERFORM pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    UPDATE tenure_fence f SET next_offset = next, sequence = f.sequence + 1
    WHERE resource = resource_name AND epoch = given_epoch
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
    PERFORM tenure_fence_begin(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint);
    RETURN NULL;
END $$;

-- First in a write for several resources: locks their fences in the order of their names, and compares each epoch and
-- sequence.
CREATE OR REPLACE FUNCTION tenure_fence_begin_many(resource_names text[], given_epochs bigint[], expected_sequences bigint[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    fence tenure_fence;
    i int;
BEGIN
    FOR i IN SELECT n FROM unnest(resource_names) WITH ORDINALITY AS given (name, n) ORDER BY name COLLATE "C" LOOP
        fence := tenure_fence_begin(resource_names[i], given_epochs[i]);
        IF fence.sequence IS DISTINCT FROM expected_sequences[i] THEN
            RAISE EXCEPTION 'the fence of % has changed: it is at offset % after % writes',
                fence.resource, fence.next_offset, fence.sequence USING ERRCODE = 'TN003';
        END IF;
    END LOOP;
END $$;

-- Last in that write: sets the offsets, and stores the leader epochs unless that array is NULL.
CREATE OR REPLACE FUNCTION tenure_fence_end_many(
    resource_names text[], given_epochs bigint[], next_offsets bigint[], leader_epochs int[] DEFAULT NULL
) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    FOR i IN 1 .. cardinality(resource_names) LOOP
        UPDATE tenure_fence f SET next_offset = next_offsets[i], sequence = f.sequence + 1
        WHERE resource = resource_names[i] AND epoch = given_epochs[i];
        IF NOT FOUND THEN
            PERFORM tenure_fence_begin(resource_names[i], given_epochs[i]);
            RAISE EXCEPTION 'the offset of % was not updated', resource_names[i] USING ERRCODE = 'TN003';
        END IF;

        CONTINUE WHEN leader_epochs IS NULL;
        INSERT INTO tenure_fence_leader_epoch VALUES (resource_names[i], next_offsets[i], leader_epochs[i])
        ON CONFLICT (resource) DO UPDATE SET next_offset = excluded.next_offset, leader_epoch = excluded.leader_epoch;
    END LOOP;
END $$;
