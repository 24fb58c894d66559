//! Finds the roles that can write Tenure's tables without a deliberate grant. Not part of the public API.

use crate::sql::{identifier, quoted};

/// The finding, as a service logs it.
pub const WARNING: &str = "other roles can write Tenure's tables";

/// Returns one row with the roles and the tables, as lists of identifiers, or no row.
///
/// It counts `PUBLIC`, and each role that also has the privilege by default. It omits the owner, the current role, and
/// the roles that a mere user of the tables inherits from.
#[must_use]
pub fn query(fence_table: &str) -> String {
    let fence = identifier(fence_table);
    let [leader_epochs, markers] =
        ["leader_epoch", "done"].map(|name| format!("{fence_table}_{name}"));
    format!(
        "WITH exposed AS (
            SELECT c.oid::regclass::text COLLATE \"C\" AS name,
                CASE given.grantee WHEN 0 THEN 'PUBLIC' ELSE given.grantee::regrole::text END AS grantee
            FROM pg_class c, aclexplode(c.relacl) AS given
            WHERE c.oid IN (
                to_regclass({}), to_regclass({}), to_regclass('tenure_dead_letter'), to_regclass('tenure_deferred'),
                to_regclass('tenure_retried'), to_regclass('tenure_outbox'), to_regclass('tenure_outbox_topic'),
                to_regclass('tenure_schema'), to_regclass({})
            ) AND given.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE') AND CASE
                WHEN given.grantee = 0 THEN true
                WHEN given.grantee = c.relowner THEN false
                WHEN pg_has_role(given.grantee, 'USAGE') AND NOT pg_has_role(c.relowner, 'USAGE') THEN false
                ELSE pg_get_userbyid(given.grantee) <> current_user AND EXISTS (
                    SELECT FROM pg_default_acl d, aclexplode(d.defaclacl) AS usual
                    WHERE d.defaclobjtype = 'r' AND d.defaclrole = c.relowner AND d.defaclnamespace IN (0, c.relnamespace)
                      AND (usual.grantee, usual.privilege_type) = (given.grantee, given.privilege_type)
                )
            END
        )
        SELECT string_agg(DISTINCT grantee, ', '), string_agg(DISTINCT name, ', ') FROM exposed HAVING count(*) > 0",
        quoted(&fence),
        quoted(&leader_epochs),
        quoted(&markers)
    )
}

/// What to do about a row of [`query`].
#[must_use]
pub fn next_step(roles: &str, tables: &str) -> String {
    format!(
        "unless they need to move offsets, change stored records or publish, run `REVOKE ALL ON {tables} FROM {roles}`"
    )
}
