//! Statements about the session that holds a fence.

use std::time::Duration;

use tenure_sdk::finished::Marker;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::ABANDONED_AFTER;
use tenure_sdk::sink::rows::{Columns, text};

use super::Statements;
use super::markers::position;
use crate::sql::{identifier, quoted};

/// The transaction of a handler: the only one of its grant, or that of one parallel key.
#[derive(Clone, Copy, Debug)]
pub struct Holder<'a> {
    /// The grant under which it runs.
    pub grant: &'a Grant,
    /// Set for a parallel key.
    pub marker: Option<Marker>,
}

impl Statements {
    /// Raises the fence to `grant`, and ends a holder that is idle for `patience`.
    pub(crate) fn register(&self, grant: &Grant, patience: Duration) -> String {
        let resource = grant.resource.as_str();
        self.settings.fence().register(resource, Some(grant.epoch), grant.member.as_str(), patience)
    }

    /// The same if no session holds the fence. Otherwise it returns no row, because the subquery is evaluated first.
    pub(crate) fn register_if_free(&self, grant: &Grant) -> String {
        let register = self.register(grant, self.settings.patience);
        format!(
            "{register} WHERE (SELECT pg_try_advisory_xact_lock({}))",
            self.lock_key(Holder { grant, marker: None })
        )
    }

    /// Ends the session that holds the fence of `grant`, unless the fence has another epoch. Repeating a registration
    /// does that, and changes nothing.
    pub(crate) fn end_session(&self, grant: &Grant) -> String {
        let table = &self.settings.table;
        format!(
            "SELECT {table}_register(resource, epoch, holder, '{} ms') IS NULL FROM {} WHERE resource = {} AND epoch = {}",
            self.settings.patience.as_millis(),
            identifier(table),
            quoted(grant.resource.as_str()),
            grant.epoch.get()
        )
    }

    /// Ends the session of a parallel key's call, unless that is flushing its commit.
    pub(crate) fn end_call(&self, holder: Holder<'_>) -> String {
        format!(
            "SET LOCAL ROLE NONE; SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid) \
             WHERE {} AND coalesce(wait_event, '') !~* '^(wal|syncrep)'",
            self.holds_fence(holder)
        )
    }

    /// Returns a row if the holder runs a statement, or has recently ended one.
    pub fn select_holder_at_work(&self, holder: Holder<'_>) -> String {
        // A session belongs to its login role. One that waits for its client may never get the rest of its statement.
        // Without `track_activities`, the state of every session is `disabled`.
        format!(
            "SET LOCAL ROLE NONE; SELECT 1 FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE {} \
             AND (state IN ('active', 'disabled') AND wait_event_type IS DISTINCT FROM 'Client' \
                 OR state_change > clock_timestamp() - interval '2 s')",
            self.holds_fence(holder)
        )
    }

    /// Cancels the statement that the holder of the fence has abandoned, unless the fence has another epoch.
    pub fn cancel_abandoned(&self, holder: Holder<'_>) -> String {
        let grant = holder.grant;

        // The current role reads the fence, but a session belongs to its login role.
        format!(
            "SELECT set_config('tenure.holder', (SELECT max(pid)::text FROM pg_locks, pg_database, {} \
                 WHERE database = pg_database.oid AND {} AND resource = {} AND epoch = {}), true); \
             SET LOCAL ROLE NONE; SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
             WHERE pid::text = current_setting('tenure.holder') AND state = 'active' \
             AND query_start < clock_timestamp() - interval '{} ms'",
            identifier(&self.settings.table),
            self.holds_fence(holder),
            quoted(grant.resource.as_str()),
            grant.epoch.get(),
            ABANDONED_AFTER.as_millis()
        )
    }

    /// Returns the holder of the fence if this role may not end it. The row is for [`describe_protected_holder`].
    pub(crate) fn select_protected_holder(&self, grant: &Grant) -> String {
        format!(
            "SELECT pid::text, holder.rolname::text, holder.rolsuper::text, quote_ident(current_user) \
             FROM pg_locks JOIN pg_stat_activity USING (pid) JOIN pg_roles holder ON holder.oid = usesysid \
             WHERE {} AND NOT EXISTS (\
                 SELECT FROM pg_roles ours WHERE ours.rolname IN (session_user, current_user) \
                 AND (ours.rolsuper OR NOT holder.rolsuper AND (\
                     pg_has_role(ours.oid, holder.oid, 'USAGE') OR pg_has_role(ours.oid, 'pg_signal_backend'::name, 'USAGE')))) LIMIT 1",
            self.holds_fence(Holder { grant, marker: None })
        )
    }

    fn holds_fence(&self, holder: Holder<'_>) -> String {
        format!(
            "locktype = 'advisory' AND granted AND objsubid = 1 AND datname = current_database() \
             AND (classid::bigint << 32 | objid::bigint) = {}",
            self.lock_key(holder)
        )
    }

    pub(super) fn lock_key(&self, Holder { grant, marker }: Holder<'_>) -> String {
        let fence = format!("{}/{}", self.settings.table, grant.resource);
        match marker {
            None => format!("hashtextextended({}, 0)", quoted(&fence)),
            Some(marker) => {
                let name = quoted(&format!("{fence}#{}", grant.epoch.get()));
                format!("hashtextextended({name}, {})", position(&marker))
            }
        }
    }
}

/// Names the connection, and what an administrator must do.
pub(crate) fn describe_protected_holder(row: &Columns) -> Option<String> {
    let process = text(row, 0)?;
    let user = text(row, 1)?;
    let role = text(row, 3)?;

    let lasting_fix = if text(row, 2)? == "true" {
        "only a superuser may end it, so let all processes log in with an ordinary role".to_owned()
    } else {
        format!("this role may not end it, so run `GRANT pg_signal_backend TO {role}`")
    };
    Some(format!(
        "the connection of an earlier owner (process {process}, user {user}) still holds the fence; {lasting_fix}"
    ))
}
