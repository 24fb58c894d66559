//! Statements for a message that has its own transaction.

use std::sync::atomic::Ordering;

use super::many::leader_epoch;
use super::{Frame, HONOR_READ_ONLY, Move, Position, Scoping, Statements, Terms};
use crate::settings::{Timeouts, millis};
use crate::sql::quoted;

/// In the extended protocol, which JDBC uses, a query keeps its snapshot until the next statement. This one takes none.
pub(super) const RELEASE_SNAPSHOT: &str = "RESET tenure.guard";

impl Statements {
    /// The frame of a transaction on a connection that has just been taken.
    pub(crate) fn first_frame(&self, to: Move<'_>, timeouts: Timeouts) -> Frame {
        let scoping = if self.has_default_sessions() {
            Scoping::Reset
        } else if !self.has_custom_sessions.load(Ordering::Relaxed) {
            Scoping::CheckAndReset
        } else {
            Scoping::Restore
        };
        self.own_frame(to, timeouts, scoping, !self.stored_leaders.take(to))
    }

    /// The frame of the transaction that directly follows that of `from`, on its connection.
    pub(crate) fn chained_frame(
        &self,
        earlier: &Frame,
        from: Move<'_>,
        to: Move<'_>,
        timeouts: Timeouts,
    ) -> Frame {
        let scoping = match earlier.scoping {
            Scoping::Reset | Scoping::CheckAndReset => Scoping::Reset,
            Scoping::Restore | Scoping::DetectChange => Scoping::Restore,
        };
        let has_new_leader = from.grant.leader_epoch(from.next) != to.grant.leader_epoch(to.next);
        self.own_frame(to, timeouts, scoping, has_new_leader)
    }

    /// An own transaction has committed.
    pub(crate) fn note_own_commit(&self, write: Move<'_>) {
        if self.stores_leader_epochs() {
            self.stored_leaders.note_commit(write);
        }
    }

    /// The check of [`Scoping::CheckAndReset`] has failed.
    pub(crate) fn note_custom_session(&self) {
        self.has_custom_sessions.store(true, Ordering::Relaxed);
    }

    fn own_frame(
        &self,
        to: Move<'_>,
        timeouts: Timeouts,
        scoping: Scoping,
        may_have_new_leader: bool,
    ) -> Frame {
        let mut begin = Vec::from_iter(scoping.start().map(|start| format!("SELECT {start}")));

        let arguments = self.prepare_move(to, timeouts, &mut begin);
        let checks_defaults = scoping == Scoping::CheckAndReset;
        begin.push(format!("SELECT {}_start({arguments}, {checks_defaults})", self.settings.table));

        if may_have_new_leader && self.stores_leader_epochs() {
            begin.push(self.store_lasting_leader_epoch(to));
        }
        // Only sqlx proves that it is direct, and its simple queries keep no snapshot.
        if !self.is_direct() {
            begin.push(RELEASE_SNAPSHOT.to_owned());
        }

        self.frame(&begin.join("; "), Terms::new(false, timeouts), scoping)
    }

    /// Returns the first arguments of the call that moves the fence. Adds `statements` for the limits that it cannot apply, of
    /// which there are none by default.
    fn prepare_move(
        &self,
        to: Move<'_>,
        timeouts: Timeouts,
        statements: &mut Vec<String>,
    ) -> String {
        let honors_any_default = self.prepare_limits(timeouts, statements);
        let lock_ms = millis(self.settings.longest_statement(&to.grant.lease));
        let idle_ms = millis(timeouts.idle);
        format!("{}, '{lock_ms}', '{idle_ms}', {honors_any_default}", Position::of(to).to_sql())
    }

    /// Adds those statements. Returns whether the call itself must honor a read-only default.
    pub(super) fn prepare_limits(&self, timeouts: Timeouts, statements: &mut Vec<String>) -> bool {
        let honors_any_default = !self.has_read_only_default.load(Ordering::Relaxed);
        if !honors_any_default {
            statements.push(HONOR_READ_ONLY.to_owned());
        }
        if timeouts.statement.is_some() || !timeouts.keeps_shorter_idle() {
            statements.push(timeouts.to_sql());
        }
        honors_any_default
    }

    /// Stores a leader epoch that also holds for this owner's later offsets.
    fn store_lasting_leader_epoch(&self, to: Move<'_>) -> String {
        let resource = quoted(to.grant.resource.as_str());
        let values = format!("{resource}, -{}, {}", to.grant.epoch.get(), leader_epoch(&to));
        self.store_leader_epoch(&values)
    }
}
