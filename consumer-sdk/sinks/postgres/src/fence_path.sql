-- The functions find the tables whatever the caller's search_path is.
DO $$
DECLARE
    home regnamespace := (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('tenure_fence'));
    routine regprocedure;
BEGIN
    FOR routine IN SELECT oid FROM pg_proc WHERE pronamespace = home AND oid IN (
        to_regprocedure('tenure_fence_register(text, bigint, text, interval)'),
        to_regprocedure('tenure_fence_take(text, text, interval)'),
        to_regprocedure('tenure_fence_begin(text, bigint)'),
        to_regprocedure('tenure_fence_write(text, bigint, bigint, bigint)'),
        to_regprocedure('tenure_fence_end(bigint)'),
        to_regprocedure('tenure_fence_guard()'),
        to_regprocedure('tenure_fence_begin_many(text[], bigint[], bigint[], bigint[], int[])'),
        to_regprocedure('tenure_fence_set_leader(text, bigint, int)'),
        to_regprocedure('tenure_fence_protect()')
    ) AND (format('search_path=%s, pg_temp', home) = ANY (proconfig)) IS NOT TRUE AND pg_has_role(proowner, 'USAGE') LOOP
        EXECUTE format('ALTER ROUTINE %s SET search_path = %s, pg_temp', routine, home);
    END LOOP;
END $$;

-- tenure_fence_start comes first in the transaction of one message. It does the work of begin_many for one resource and that of
-- protect in one update, and stores no leader epoch. It waits at most lock_ms for a lock, and limits the transaction's pauses to
-- idle_ms. With checks_defaults, it fails unless the session has its default role and search_path. A search_path of its own would
-- hide the caller's, so its text names the schema of the table.
DO $$
DECLARE
    fence pg_class := (SELECT c FROM pg_class c WHERE oid = to_regclass('tenure_fence'));
    name text := fence.relnamespace::regnamespace || '.' || quote_ident(fence.relname || '_start');
    body text := format($body$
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
    UPDATE %1$s f SET resource = resource, next_offset = next, sequence = f.sequence + 1
    WHERE ctid = (
        SELECT ctid FROM %1$s WHERE resource BETWEEN resource_name AND resource_name ORDER BY resource DESC LIMIT 1
    ) AND epoch = given_epoch AND sequence = expected_sequence;
    IF next IS NOT NULL AND current_setting('tenure.guard') = 'armed' THEN RETURN; END IF;

    IF NOT FOUND OR next IS NULL THEN
        PERFORM tenure_fence_begin(resource_name, given_epoch);
        RAISE EXCEPTION 'the offset of %% cannot move to %%: expected sequence %%', resource_name, next, expected_sequence
            USING ERRCODE = 'TN003';
    END IF;
    EXECUTE 'DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR
        SELECT current_setting(''a handler must not send COMMIT: only Tenure may end its transaction'')';
END $body$, fence.relnamespace::regnamespace || '.' || quote_ident(fence.relname));
BEGIN
    IF pg_has_role(fence.relowner, 'USAGE') IS NOT TRUE THEN RETURN; END IF;
    IF EXISTS (SELECT FROM pg_proc WHERE oid = to_regproc(name) AND prosrc = body) THEN RETURN; END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION %s(
        resource_name text, given_epoch bigint, expected_sequence bigint, next bigint,
        lock_ms text, idle_ms text, honors_read_only boolean, checks_defaults boolean
    ) RETURNS void LANGUAGE plpgsql
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_sort = off SET lock_timeout = 0 AS %L', name, body);
END $$;

-- Creating the trigger waits for running handlers, and delays all others meanwhile. The guard works without it.
DO $$
DECLARE
    fence pg_class := (SELECT c FROM pg_class c WHERE oid = to_regclass('tenure_fence'));
    timeout text := current_setting('lock_timeout');
BEGIN
    IF pg_has_role(fence.relowner, 'USAGE') AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = fence.oid AND tgname = 'tenure_commit_guard') THEN
        PERFORM set_config('lock_timeout', '500ms', true);
        CREATE CONSTRAINT TRIGGER tenure_commit_guard AFTER UPDATE OF resource ON tenure_fence INITIALLY DEFERRED
        FOR EACH ROW WHEN (tenure_fence_arm()) EXECUTE FUNCTION tenure_fence_forbid_commit();
        PERFORM set_config('lock_timeout', timeout, true);
    END IF;
EXCEPTION WHEN lock_not_available OR feature_not_supported OR undefined_function THEN
    RAISE WARNING 'the trigger tenure_commit_guard was not created: %', SQLERRM
        USING HINT = 'Run this script again while no handler runs.';
END $$;
