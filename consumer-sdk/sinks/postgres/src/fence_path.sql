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
        to_regprocedure('tenure_fence_next(text, bigint, bigint, bigint, int, int, boolean, boolean, int)')
    ) AND (format('search_path=%s, pg_temp', home) = ANY (proconfig)) IS NOT TRUE AND pg_has_role(proowner, 'USAGE') LOOP
        EXECUTE format('ALTER FUNCTION %s SET search_path = %s, pg_temp', routine, home);
    END LOOP;
END $$;
