SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.tenure_fence (
    resource text NOT NULL,
    epoch bigint NOT NULL,
    holder text NOT NULL,
    next_offset bigint,
    sequence bigint DEFAULT 0 NOT NULL,
    displaced bigint,
    CONSTRAINT tenure_fence_epoch_check CHECK ((epoch > 0)),
    CONSTRAINT tenure_fence_next_offset_check CHECK ((next_offset >= 0))
)
WITH (fillfactor='50');
CREATE FUNCTION public.tenure_fence_begin(resource_name text, given_epoch bigint) RETURNS public.tenure_fence
    LANGUAGE plpgsql
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE FUNCTION public.tenure_fence_begin_many(resource_names text[], given_epochs bigint[], expected_sequences bigint[], next_offsets bigint[], leader_epochs integer[] DEFAULT NULL::integer[]) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
    WHERE resource = ANY (resource_names)
      AND epoch = given_epochs[array_position(resource_names, resource)]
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
    WHERE resource = ANY (resource_names);
    GET DIAGNOSTICS updated = ROW_COUNT;
    IF updated < cardinality(resource_names) THEN
        INSERT INTO tenure_fence_leader_epoch SELECT * FROM unnest(resource_names, next_offsets, leader_epochs)
        ON CONFLICT DO NOTHING;
    END IF;
END $$;
CREATE FUNCTION public.tenure_fence_end(next bigint) RETURNS public.tenure_fence
    LANGUAGE sql
    SET search_path TO 'public', 'pg_temp'
    AS $$
    SELECT tenure_fence_write(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint, next)
$$;
CREATE FUNCTION public.tenure_fence_guard() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'public', 'pg_temp'
    AS $$
BEGIN
    PERFORM tenure_fence_begin(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint);
    RETURN NULL;
END $$;
CREATE FUNCTION public.tenure_fence_register(resource_name text, new_epoch bigint, new_holder text, patience interval DEFAULT '00:00:00.5'::interval) RETURNS public.tenure_fence
    LANGUAGE plpgsql
    SET lock_timeout TO '0'
    SET search_path TO 'public', 'pg_temp'
    AS $$
DECLARE
    fence tenure_fence;
    key bigint := hashtextextended('tenure_fence/' || resource_name, 0);
    pause interval := patience;
    owner int;
    awake_for interval;
    current_role_setting text := current_setting('role');
    acting_role text;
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
                    SELECT pid, state_change + patience - clock_timestamp() INTO owner, awake_for
                    FROM pg_locks JOIN pg_stat_activity USING (pid)
                    WHERE locktype = 'advisory' AND granted AND objsubid = 1 AND datname = current_database()
                      AND (classid::bigint << 32 | objid::bigint) = key
                      -- An owner that is flushing its commit is about to finish.
                      AND coalesce(wait_event, '') !~* '^(wal|syncrep)';
                    IF owner IS NOT NULL AND (awake_for > '0') IS NOT TRUE THEN PERFORM pg_terminate_backend(owner); END IF;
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
CREATE FUNCTION public.tenure_fence_take(resource_name text, new_holder text, patience interval DEFAULT '00:00:00.5'::interval) RETURNS public.tenure_fence
    LANGUAGE sql
    SET search_path TO 'public', 'pg_temp'
    AS $_$SELECT tenure_fence_register($1, NULL, $2, $3)$_$;
CREATE FUNCTION public.tenure_fence_version() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$SELECT 3$$;
CREATE FUNCTION public.tenure_fence_write(resource_name text, given_epoch bigint, next bigint, expected_sequence bigint DEFAULT NULL::bigint) RETURNS public.tenure_fence
    LANGUAGE plpgsql
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE TABLE public.bills (
    cents bigint
);
CREATE TABLE public.tenure_dead_letter (
    group_name text NOT NULL,
    id text NOT NULL,
    topic text NOT NULL,
    partition_index bigint NOT NULL,
    record_offset bigint NOT NULL,
    timestamp_ms bigint,
    record_key bytea,
    record_value bytea,
    headers text NOT NULL,
    reason text NOT NULL,
    rejected_at timestamp with time zone DEFAULT CURRENT_TIMESTAMP NOT NULL
);
CREATE TABLE public.tenure_fence_leader_epoch (
    resource text NOT NULL,
    next_offset bigint NOT NULL,
    leader_epoch integer
)
WITH (fillfactor='50');
INSERT INTO public.bills VALUES (1);
INSERT INTO public.bills VALUES (6);
INSERT INTO public.tenure_dead_letter VALUES ('shop', 'pvnM4qMrT5u-QM7hYkgbTw/0/1', 'orders', 0, 1, 1798591742382, '\x275c00ff', '\x2d32', '[["it''s €","2d32"]]', 'it''s a refund in €', '2026-12-30 00:49:04.97208+00');
INSERT INTO public.tenure_dead_letter VALUES ('shop', 'pvnM4qMrT5u-QM7hYkgbTw/0/2', 'orders', 0, 2, 1798591742382, '\x275c00ff', '\x275c00ff', '[["it''s €","275c00ff"]]', 'cannot decode JSON: expected value at line 1 column 1', '2026-12-30 00:49:04.97208+00');
INSERT INTO public.tenure_dead_letter VALUES ('shop', 'pvnM4qMrT5u-QM7hYkgbTw/0/3', 'orders', 0, 3, 1798591742382, NULL, NULL, '[["it''s €",null]]', 'the record is a tombstone: accept it with Message<Option<T>>', '2026-12-30 00:49:04.97208+00');
INSERT INTO public.tenure_dead_letter VALUES ('shop', 'pvnM4qMrT5u-QM7hYkgbTw/0/4', 'orders', 0, 4, 1798591742382, '\x275c00ff', '\x2d35', '[["it''s €","2d35"]]', 'it''s a refund in €', '2026-12-30 00:49:05.035048+00');
INSERT INTO public.tenure_fence VALUES ('shop/pvnM4qMrT5u-QM7hYkgbTw/0', 3683515851374592, 'm-daade3940507c3eb', 6, 5, NULL);
INSERT INTO public.tenure_fence_leader_epoch VALUES ('shop/pvnM4qMrT5u-QM7hYkgbTw/0', 6, 0);
ALTER TABLE ONLY public.tenure_dead_letter
    ADD CONSTRAINT tenure_dead_letter_pkey PRIMARY KEY (group_name, id);
ALTER TABLE ONLY public.tenure_fence_leader_epoch
    ADD CONSTRAINT tenure_fence_leader_epoch_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY public.tenure_fence
    ADD CONSTRAINT tenure_fence_pkey PRIMARY KEY (resource);
