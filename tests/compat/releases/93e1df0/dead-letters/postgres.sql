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
CREATE FUNCTION public.tenure_fence_arm() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN CASE WHEN current_setting('tenure.guard', true) = 'wanted' THEN set_config('tenure.guard', 'armed', true) IS NOT NULL END;
END $$;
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
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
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
    SELECT * INTO fence FROM tenure_fence WHERE resource BETWEEN resource_name AND resource_name
    ORDER BY resource DESC LIMIT 1 FOR NO KEY UPDATE;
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
    SET enable_sort TO 'off'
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
CREATE PROCEDURE public.tenure_fence_deallocate()
    LANGUAGE plpgsql
    AS $_$
DECLARE
    prepared text;
BEGIN
    FOR prepared IN SELECT name FROM pg_prepared_statements
        WHERE name ~ '^sqlx_s_' OR name ~ '^s[0-9]+$' AND statement !~ 'FROM pg_catalog.pg_(type|enum|attribute)'
    LOOP
        EXECUTE format('DEALLOCATE %I', prepared);
    END LOOP;
END $_$;
CREATE FUNCTION public.tenure_fence_end(next bigint) RETURNS public.tenure_fence
    LANGUAGE sql
    SET search_path TO 'public', 'pg_temp'
    AS $$
    SELECT tenure_fence_write(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint, next)
$$;
CREATE FUNCTION public.tenure_fence_forbid_commit() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
        SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
    RETURN NULL;
END $$;
CREATE FUNCTION public.tenure_fence_guard() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'public', 'pg_temp'
    AS $$
BEGIN
    -- The call of a parallel key has compared the epoch, and its share of the fence's lock keeps that from changing.
    IF current_setting('tenure.entered', true) = 'on' THEN RETURN NULL; END IF;
    PERFORM tenure_fence_begin(
        current_setting('tenure.resource', true), nullif(current_setting('tenure.epoch', true), '')::bigint);
    RETURN NULL;
END $$;
CREATE FUNCTION public.tenure_fence_next(resource_name text, given_epoch bigint, expected_sequence bigint, next bigint, lock_ms integer, idle_ms integer, honors_read_only boolean, stores_leader_epoch boolean, leader_epoch integer) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET lock_timeout TO '0'
    SET search_path TO 'public', 'pg_temp'
    AS $$
DECLARE
    idle_of_session interval := current_setting('idle_in_transaction_session_timeout');
    ignored text; -- An assignment is cheaper than PERFORM.
BEGIN
    IF honors_read_only AND current_setting('default_transaction_read_only')::boolean THEN
        ignored := set_config('transaction_read_only', 'on', true);
    END IF;
    IF idle_of_session = '0' OR idle_of_session > idle_ms * interval '1 ms' THEN
        ignored := set_config('idle_in_transaction_session_timeout', idle_ms::text, true);
    END IF;
    ignored := set_config('lock_timeout', lock_ms::text, true);
    ignored := pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    UPDATE tenure_fence f SET next_offset = next, sequence = f.sequence + 1
    WHERE ctid = (
        SELECT ctid FROM tenure_fence WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    ) AND epoch = given_epoch AND sequence = expected_sequence;
    IF NOT FOUND OR next IS NULL THEN
        PERFORM tenure_fence_begin(resource_name, given_epoch);
        RAISE EXCEPTION 'the offset of % cannot move to %: expected sequence %', resource_name, next, expected_sequence
            USING ERRCODE = 'TN003';
    END IF;
    -- For the guard.
    ignored := set_config('tenure.resource', resource_name, true) || set_config('tenure.epoch', given_epoch::text, true);
    IF stores_leader_epoch THEN
        ignored := tenure_fence_set_leader(resource_name, -given_epoch, leader_epoch);
    END IF;
END $$;
CREATE PROCEDURE public.tenure_fence_open(IN resource_name text, IN given_epoch bigint, IN expected_sequence bigint, IN next bigint, IN lock_ms text, IN idle_ms text, IN honors_read_only boolean, IN checks_defaults boolean)
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET lock_timeout TO '0'
    AS $$
DECLARE
    ignored text; -- An assignment is cheaper than PERFORM.
BEGIN
    IF checks_defaults THEN
        ignored := concat(session_user, current_setting('role'), current_setting('search_path'));
        IF ignored <> set_config('session_authorization', NULL, true) || set_config('role', NULL, true) || set_config('search_path', NULL, true) THEN
            RAISE invalid_text_representation USING MESSAGE = 'the pool sets a role or search_path, which Tenure restores from now on';
        END IF;
    END IF;
    IF honors_read_only AND current_setting('default_transaction_read_only') = 'on' THEN
        ignored := set_config('transaction_read_only', 'on', true);
    END IF;
    IF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
        idle_ms := least(idle_ms::int, extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1000)::int;
    END IF;
    ignored := set_config('lock_timeout', lock_ms, true) || set_config('idle_in_transaction_session_timeout', idle_ms, true)
        || set_config('tenure.guard', 'wanted', true)
        || set_config('tenure.resource', resource_name, true) || set_config('tenure.epoch', given_epoch::text, true);
    ignored := pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    UPDATE public.tenure_fence f SET resource = resource, next_offset = next, sequence = f.sequence + 1
    WHERE ctid = (
        SELECT ctid FROM public.tenure_fence WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    ) AND epoch = given_epoch AND sequence = expected_sequence;
    IF next IS NOT NULL AND current_setting('tenure.guard') = 'armed' THEN RETURN; END IF;
    IF NOT FOUND OR next IS NULL THEN
        PERFORM tenure_fence_begin(resource_name, given_epoch);
        RAISE EXCEPTION 'the offset of % cannot move to %: expected sequence %', resource_name, next, expected_sequence
            USING ERRCODE = 'TN003';
    END IF;
    EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
        SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
END $$;
CREATE PROCEDURE public.tenure_fence_protect()
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE PROCEDURE public.tenure_fence_read_only()
    LANGUAGE plpgsql
    AS $$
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
CREATE FUNCTION public.tenure_fence_set_leader(resource_name text, next bigint, new_leader_epoch integer) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE FUNCTION public.tenure_fence_start(resource_name text, given_epoch bigint, expected_sequence bigint, next bigint, lock_ms text, idle_ms text, honors_read_only boolean, checks_defaults boolean) RETURNS void
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET lock_timeout TO '0'
    AS $$
DECLARE
    ignored text; -- An assignment is cheaper than PERFORM.
BEGIN
    IF checks_defaults THEN
        ignored := concat(session_user, current_setting('role'), current_setting('search_path'));
        IF ignored <> set_config('session_authorization', NULL, true) || set_config('role', NULL, true) || set_config('search_path', NULL, true) THEN
            RAISE invalid_text_representation USING MESSAGE = 'the pool sets a role or search_path, which Tenure restores from now on';
        END IF;
    END IF;
    IF honors_read_only AND current_setting('default_transaction_read_only') = 'on' THEN
        ignored := set_config('transaction_read_only', 'on', true);
    END IF;
    IF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
        idle_ms := least(idle_ms::int, extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1000)::int;
    END IF;
    ignored := set_config('lock_timeout', lock_ms, true) || set_config('idle_in_transaction_session_timeout', idle_ms, true)
        || set_config('tenure.guard', 'wanted', true)
        || set_config('tenure.resource', resource_name, true) || set_config('tenure.epoch', given_epoch::text, true);
    ignored := pg_advisory_xact_lock(hashtextextended('tenure_fence/' || resource_name, 0));
    UPDATE public.tenure_fence f SET resource = resource, next_offset = next, sequence = f.sequence + 1
    WHERE ctid = (
        SELECT ctid FROM public.tenure_fence WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    ) AND epoch = given_epoch AND sequence = expected_sequence;
    IF next IS NOT NULL AND current_setting('tenure.guard') = 'armed' THEN RETURN; END IF;
    IF NOT FOUND OR next IS NULL THEN
        PERFORM tenure_fence_begin(resource_name, given_epoch);
        RAISE EXCEPTION 'the offset of % cannot move to %: expected sequence %', resource_name, next, expected_sequence
            USING ERRCODE = 'TN003';
    END IF;
    EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
        SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
END $$;
CREATE FUNCTION public.tenure_fence_take(resource_name text, new_holder text, patience interval DEFAULT '00:00:00.5'::interval) RETURNS public.tenure_fence
    LANGUAGE sql
    SET search_path TO 'public', 'pg_temp'
    AS $_$SELECT tenure_fence_register($1, NULL, $2, $3)$_$;
CREATE FUNCTION public.tenure_fence_version() RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$SELECT 7$$;
CREATE FUNCTION public.tenure_fence_write(resource_name text, given_epoch bigint, next bigint, expected_sequence bigint DEFAULT NULL::bigint) RETURNS public.tenure_fence
    LANGUAGE plpgsql
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET search_path TO 'public', 'pg_temp'
    AS $$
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
CREATE TABLE public.tenure_deferred (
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
    attempts bigint NOT NULL,
    has_failed boolean NOT NULL,
    due_ms bigint NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='10000');
CREATE TABLE public.tenure_fence_leader_epoch (
    resource text NOT NULL,
    next_offset bigint NOT NULL,
    leader_epoch integer
)
WITH (fillfactor='50');
CREATE TABLE public.tenure_retried (
    group_name text NOT NULL,
    topic_id text NOT NULL,
    partition_index bigint NOT NULL,
    epoch bigint NOT NULL,
    first_offset bigint NOT NULL,
    last_offset bigint NOT NULL,
    record_count bigint NOT NULL
);
CREATE TABLE public.tenure_schema (
    digest character varying(32) NOT NULL
);
INSERT INTO public.bills VALUES (1);
INSERT INTO public.bills VALUES (6);
INSERT INTO public.tenure_dead_letter VALUES ('shop', '1dHSxwAcRMqKInr9IqW3cw/0/1', 'orders', 0, 1, 1799564672977, '\x275c00ff', '\x2d32', '[["it''s €","2d32"]]', 'it''s a refund in €', '2027-01-10 07:04:34.898857+00');
INSERT INTO public.tenure_dead_letter VALUES ('shop', '1dHSxwAcRMqKInr9IqW3cw/0/2', 'orders', 0, 2, 1799564672977, '\x275c00ff', '\x275c00ff', '[["it''s €","275c00ff"]]', 'cannot decode JSON: expected value at line 1 column 1', '2027-01-10 07:04:34.898857+00');
INSERT INTO public.tenure_dead_letter VALUES ('shop', '1dHSxwAcRMqKInr9IqW3cw/0/3', 'orders', 0, 3, 1799564672977, NULL, NULL, '[["it''s €",null]]', 'the record is a tombstone: accept it with Message<Option<T>>', '2027-01-10 07:04:34.898857+00');
INSERT INTO public.tenure_dead_letter VALUES ('shop', '1dHSxwAcRMqKInr9IqW3cw/0/4', 'orders', 0, 4, 1799564672977, '\x275c00ff', '\x2d35', '[["it''s €","2d35"]]', 'it''s a refund in €', '2027-01-10 07:04:34.941139+00');
INSERT INTO public.tenure_fence VALUES ('shop/1dHSxwAcRMqKInr9IqW3cw/0', 3685508441614336, 'm-5e72f9f10c52f20d', 6, 5, NULL);
INSERT INTO public.tenure_fence_leader_epoch VALUES ('shop/1dHSxwAcRMqKInr9IqW3cw/0', -3685508441614336, 0);
INSERT INTO public.tenure_schema VALUES ('3cf8984a4c6fdb0f9bbdea085daf923a');
ALTER TABLE ONLY public.tenure_dead_letter
    ADD CONSTRAINT tenure_dead_letter_pkey PRIMARY KEY (group_name, id);
ALTER TABLE ONLY public.tenure_deferred
    ADD CONSTRAINT tenure_deferred_pkey PRIMARY KEY (group_name, id);
ALTER TABLE ONLY public.tenure_fence_leader_epoch
    ADD CONSTRAINT tenure_fence_leader_epoch_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY public.tenure_fence
    ADD CONSTRAINT tenure_fence_pkey PRIMARY KEY (resource);
ALTER TABLE ONLY public.tenure_retried
    ADD CONSTRAINT tenure_retried_pkey PRIMARY KEY (group_name, topic_id, partition_index, epoch);
ALTER TABLE ONLY public.tenure_schema
    ADD CONSTRAINT tenure_schema_pkey PRIMARY KEY (digest);
CREATE INDEX tenure_deferred_due ON public.tenure_deferred USING btree (group_name, topic, partition_index, due_ms, record_offset);
CREATE CONSTRAINT TRIGGER tenure_commit_guard AFTER UPDATE OF resource ON public.tenure_fence DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (public.tenure_fence_arm()) EXECUTE FUNCTION public.tenure_fence_forbid_commit();
