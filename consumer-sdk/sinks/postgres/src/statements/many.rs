//! Statements over several fences at once.

use std::fmt::Display;
use std::time::Duration;

use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;

use super::session::Ending;
use super::{ALLOW_COMMIT, FORBID_COMMIT, Statements};
use crate::sql::{self, identifier, quoted};

/// Moves the offset of a grant to `next`, if its fence still has `sequence`.
#[derive(Clone, Copy)]
pub(crate) struct Move<'a> {
    pub(crate) grant: &'a Grant,
    pub(crate) sequence: u64,
    pub(crate) next: NextOffset,
}

/// The advisory lock of a topic, which serializes its transactions across processes after a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    None,
    /// Waits only for serial transactions.
    Shared,
    /// Also waits for the group's other serial topics, with which the conflict may have been.
    Exclusive,
}

impl Statements {
    /// The statements before and after a handler. The lease of `grant` and `limit` bound each of the handler's statements.
    ///
    /// Checking and moving a fence is one update. [`FORBID_COMMIT`] keeps the offsets from committing before the handler
    /// has finished.
    pub(crate) fn begin_and_end(
        &self,
        grant: &Grant,
        moves: &[Move<'_>],
        lock: Lock,
        lock_wait: Duration,
        limit: Option<Duration>,
    ) -> (String, Ending) {
        let key = |name: &str| {
            format!(
                "hashtextextended({}, 0)",
                quoted(&format!("tenure_serial/{}/{name}", grant.group))
            )
        };
        let (group, topic) = (key(""), key(grant.topic.as_str()));
        let lock = match lock {
            Lock::None => String::new(),
            Lock::Shared => format!("pg_advisory_xact_lock_shared({topic}), "),
            Lock::Exclusive => {
                format!("pg_advisory_xact_lock({group}), pg_advisory_xact_lock({topic}), ")
            }
        };

        let (session, mut end) = self.session.frame();
        let (bounds, update) =
            (self.settings.bounds_within(&grant.lease, limit), self.move_only(moves));
        let (lock_wait, deallocate) = (lock_wait.as_millis(), self.deallocate());
        let begin = format!(
            "SET LOCAL statement_timeout = {lock_wait}; SELECT {lock}{session}; {bounds}; {update}; {FORBID_COMMIT}; {deallocate}"
        );

        end.text = format!("{ALLOW_COMMIT}; {}; {deallocate}", end.text);
        (begin, end)
    }

    /// A whole write without data, as one query.
    pub(crate) fn move_only(&self, moves: &[Move<'_>]) -> String {
        let (sequences, offsets) = (array(moves, |to| to.sequence), array(moves, |to| to.next));
        let leader_epochs =
            if self.stores_leader_epochs() { array(moves, leader_epoch) } else { "NULL".into() };

        let (table, fences) = (&self.settings.table, fences(moves));
        format!("SELECT {table}_begin_many({fences}, {sequences}, {offsets}, {leader_epochs})")
    }

    /// Waits for the write that follows `sequence`, or shuts it out. The last row is the fence.
    pub(crate) fn settle(&self, grant: &Grant, sequence: u64) -> String {
        let resource = grant.resource.as_str();
        format!(
            "{}; UPDATE {} SET sequence = sequence + 2 WHERE resource = {} AND sequence = {sequence}; {}",
            self.settings.begin(grant),
            identifier(&self.settings.table),
            quoted(resource),
            self.settings.fence().read(resource)
        )
    }

    fn deallocate(&self) -> &'static str {
        if self.is_pooled() { sql::DEALLOCATE } else { "" }
    }
}

/// The arrays of resources and epochs. A resource contains no quote or backslash.
fn fences(moves: &[Move<'_>]) -> String {
    let resources = array(moves, |to| format!("\"{}\"", to.grant.resource));
    format!("{resources}, {}", array(moves, |to| to.grant.epoch.get()))
}

fn leader_epoch(to: &Move<'_>) -> String {
    to.grant.leader_epoch(to.next).map_or("NULL".into(), |epoch| epoch.to_string())
}

fn array<E: Display>(moves: &[Move<'_>], element: impl Fn(&Move<'_>) -> E) -> String {
    let elements: Vec<String> = moves.iter().map(|to| element(to).to_string()).collect();
    quoted(&format!("{{{}}}", elements.join(",")))
}
