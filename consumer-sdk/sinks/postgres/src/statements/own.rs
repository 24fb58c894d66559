//! Statements for a message that has its own transaction.

use std::sync::atomic::Ordering;

use super::many::leader_epoch;
use super::{Frame, HONOR_READ_ONLY, Lock, Move, Position, Scoping, Statements, Terms};
use crate::settings::{Timeouts, millis};

/// Deferred triggers must see the role and the `search_path` of their message, as they would at a plain commit.
const RUN_DEFERRED: &str = "SET CONSTRAINTS ALL IMMEDIATE";

impl Statements {
    /// The frame of a transaction on a connection that has just been taken.
    pub(crate) fn first_frame(&self, to: Move<'_>, timeouts: Timeouts, starts_run: bool) -> Frame {
        let scoping = if self.has_default_sessions() {
            Scoping::Reset
        } else if starts_run && !self.has_custom_sessions.load(Ordering::Relaxed) {
            Scoping::CheckAndReset
        } else {
            Scoping::Restore
        };
        self.own_frame(to, timeouts, scoping, true)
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
        let mut begin = Vec::new();
        if scoping != Scoping::Reset {
            begin.push(format!("SELECT {}", scoping.start()));
        }

        if self.has_version_4() {
            begin.extend(self.move_next(to, timeouts, may_have_new_leader));
        } else {
            begin.push(self.honor_read_only().to_owned());
            begin.push(self.move_within(to.grant, &[to], timeouts));
        }

        let end = format!("{RUN_DEFERRED}; {}", scoping.end());
        self.frame(&begin.join("; "), &end, Terms::new(false, Lock::None, timeouts), scoping)
    }

    /// With default settings this is one statement, because the function also applies the limits.
    fn move_next(
        &self,
        to: Move<'_>,
        timeouts: Timeouts,
        may_have_new_leader: bool,
    ) -> Vec<String> {
        let mut statements = Vec::new();
        let honors_any_default = !self.has_read_only_default.load(Ordering::Relaxed);
        if !honors_any_default {
            statements.push(HONOR_READ_ONLY.to_owned());
        }
        if timeouts.statement.is_some() || !timeouts.keeps_shorter_idle() {
            statements.push(timeouts.to_sql());
        }

        statements.push(format!(
            "SELECT {table}_next({position}, {lock_ms}, {idle_ms}, \
             {honors_any_default}, {stores_leader_epoch}, {leader_epoch})",
            table = self.settings.table,
            position = Position::of(to).to_sql(),
            lock_ms = millis(self.settings.longest_statement(&to.grant.lease)),
            idle_ms = millis(timeouts.idle),
            stores_leader_epoch = may_have_new_leader && self.stores_leader_epochs(),
            leader_epoch = leader_epoch(&to),
        ));
        statements
    }
}
