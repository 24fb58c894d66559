//! Keeps PostgreSQL's default privileges off the tables that a script creates. Not part of the public API.

/// Returns one statement that runs `script`, and revokes what other roles have received on its new tables and sequences.
///
/// Existing tables and all functions keep their grants. `script` must be idempotent: after a revocation it runs again, so
/// that the grants that it derives from those of existing tables return.
#[must_use]
pub fn closed(script: &str) -> String {
    // The lock tells this transaction's tables from those that another session has created meanwhile.
    format!(
        "DO $closed$ DECLARE
    script text := $script${script}$script$;
    existing oid[] := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'S'));
    opened record;
BEGIN
    EXECUTE script;

    FOR opened IN
        SELECT DISTINCT c.oid::regclass AS name, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS grantee
        FROM pg_locks l JOIN pg_class c ON c.oid = l.relation, aclexplode(c.relacl)
        WHERE l.pid = pg_backend_pid() AND l.mode = 'AccessExclusiveLock'
          AND c.relkind IN ('r', 'S') AND c.oid <> ALL (existing) AND grantee <> c.relowner
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s', opened.name, opened.grantee);
    END LOOP;

    IF FOUND THEN EXECUTE script; END IF;
END $closed$"
    )
}
