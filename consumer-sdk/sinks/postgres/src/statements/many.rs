//! Statements over several fences at once.

use std::fmt::Display;
use std::time::Duration;

use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;

use super::session::Scoping;
use super::{ALLOW_COMMIT, FORBID_COMMIT, RUN_DEFERRED, Statements, Terms};
use crate::settings::Timeouts;
use crate::sql::{identifier, quoted};

/// Moves the offset of a grant to `next`, if its fence still has `sequence`.
#[derive(Clone, Copy)]
pub(crate) struct Move<'a> {
    pub(crate) grant: &'a Grant,
    pub(crate) sequence: u64,
    pub(crate) next: NextOffset,
}

/// The SQLSTATE of the checks in a [`Frame`]. They cast their message to an integer, which raises an
/// error without the cost of a procedure.
pub(crate) const CHECK_FAILED: &str = "22P02";

/// Longest wait for a [`Lock`]. Its holder may be in a deadlock, which takes a second to resolve.
const LOCK_WAIT: Duration = Duration::from_millis(1500);

/// The advisory locks that serialize a topic's transactions across processes after a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    None,
    /// Waits only for a serial transaction of the topic.
    Parallel,
    /// Waits for the topic's other transactions, and for the group's serial ones. The conflict may have been with another
    /// topic.
    Serial,
}

impl Lock {
    /// Statements that take the lock. The last is a `SELECT`, to which expressions can be added.
    fn select(self, grant: &Grant, timeouts: Timeouts) -> Option<String> {
        let locks = match self {
            Self::None => return None,
            Self::Parallel => format!("pg_advisory_xact_lock_shared({})", serial_keys(grant)[0]),
            Self::Serial => {
                serial_keys(grant).map(|key| format!("pg_advisory_xact_lock({key})")).join(", ")
            }
        };

        Some(match timeouts.statement {
            Some(_) => {
                format!("SET LOCAL statement_timeout = {}; SELECT {locks}", LOCK_WAIT.as_millis())
            }
            None => select_with_lock_timeout(&locks, LOCK_WAIT),
        })
    }
}

/// The statements before and after a handler.
///
/// Checking and moving a fence is one update. The commit guard keeps the offsets from committing before the handler has
/// finished.
pub(crate) struct Frame {
    pub(crate) begin: String,
    /// Everything up to the `COMMIT`.
    pub(crate) end: String,
    pub(crate) terms: Terms,
    pub(crate) scoping: Scoping,
}

impl Statements {
    /// The frame of a transaction that messages may share.
    pub(crate) fn shared_frame(
        &self,
        grant: &Grant,
        moves: &[Move<'_>],
        lock: Lock,
        timeouts: Timeouts,
    ) -> Frame {
        let scoping = self.session.scoping();
        let start = scoping.start().expect("a shared transaction saves its session");
        let first = match lock.select(grant, timeouts) {
            None => format!("SELECT {start}"),
            Some(lock) => format!("{lock}, {start}"),
        };

        let update = self.move_within(grant, moves, timeouts);

        // Without a deadline, the transaction is too short for the cursor's snapshot to matter.
        let guard = if timeouts.response.is_some() {
            format!("CALL {}_protect()", self.settings.table)
        } else {
            FORBID_COMMIT.to_owned()
        };
        let begin = format!("{}; {first}; {update}; {guard}", self.honor_read_only());
        self.frame(&begin, Terms::new(true, timeouts), scoping)
    }

    /// `begin` must set up the commit guard.
    pub(super) fn frame(&self, begin: &str, mut terms: Terms, scoping: Scoping) -> Frame {
        terms.releases_locks = self.may_release_locks();
        let deallocate = self.deallocate();
        Frame {
            begin: format!("{begin}; {deallocate}"),
            end: format!("{RUN_DEFERRED}; {ALLOW_COMMIT}; {}; {deallocate}", scoping.end()),
            terms,
            scoping,
        }
    }

    /// Sets the timeouts and moves the offsets.
    fn move_within(&self, grant: &Grant, moves: &[Move<'_>], timeouts: Timeouts) -> String {
        let update = match timeouts.statement {
            Some(_) => self.move_only(moves),
            None => {
                let limit = self.settings.longest_statement(&grant.lease);
                select_with_lock_timeout(&self.begin_many(moves), limit)
            }
        };
        format!("{}; {update}", timeouts.to_sql())
    }

    /// Returns a row if the [`Lock`] of `grant` has holders, and each has recently begun or ended a statement, or waits for a
    /// row, as in a deadlock.
    ///
    /// The holder of another login role is not visible, and counts as stalled.
    pub(crate) fn select_active_holders(grant: &Grant) -> String {
        let [topic, group] = serial_keys(grant);
        format!(
            "SET LOCAL ROLE NONE; SELECT 1 FROM pg_locks JOIN pg_stat_activity USING (pid) \
             WHERE locktype = 'advisory' AND granted AND objsubid = 1 AND datname = current_database() \
             AND (classid::bigint << 32 | objid::bigint) IN ({group}, {topic}) \
             HAVING bool_and((state_change > clock_timestamp() - interval '1.2 s' OR wait_event IN ('advisory', 'transactionid', 'tuple')) IS TRUE)"
        )
    }

    /// A whole write without data, as one query.
    pub(crate) fn move_only(&self, moves: &[Move<'_>]) -> String {
        format!("SELECT {}", self.begin_many(moves))
    }

    fn begin_many(&self, moves: &[Move<'_>]) -> String {
        let (sequences, offsets) = (array(moves, |to| to.sequence), array(moves, |to| to.next));
        let leader_epochs =
            if self.stores_leader_epochs() { array(moves, leader_epoch) } else { "NULL".into() };

        let (table, fences) = (&self.settings.table, fences(moves));
        format!("{table}_begin_many({fences}, {sequences}, {offsets}, {leader_epochs})")
    }

    /// Ends the write that follows `sequence`, or fences it. The last row is the fence.
    pub(crate) fn settle(&self, grant: &Grant, sequence: u64) -> String {
        let resource = grant.resource.as_str();
        format!(
            "{}; {}; {}; UPDATE {} SET sequence = sequence + 2 WHERE resource = {} AND sequence = {sequence}; {}",
            self.settings.bounds(&grant.lease),
            self.end_session(grant),
            self.settings.fence().begin(resource, Some(grant.epoch)),
            identifier(&self.settings.table),
            quoted(resource),
            self.settings.fence().read(resource)
        )
    }
}

/// Evaluates `expressions`, none of which waits longer than `limit` for a lock. The handler gets the session's own limit.
fn select_with_lock_timeout(expressions: &str, limit: Duration) -> String {
    format!(
        "SELECT set_config('tenure.lock_timeout', current_setting('lock_timeout'), true), \
         set_config('lock_timeout', '{}', true), {expressions}, \
         set_config('lock_timeout', current_setting('tenure.lock_timeout'), true)",
        limit.as_millis()
    )
}

/// The keys of the topic's and the group's lock. The topic's comes first, so that no parallel transaction starts while a
/// serial one waits for the group's.
fn serial_keys(grant: &Grant) -> [String; 2] {
    let name = |topic| quoted(&format!("tenure_shared/{}/{topic}", grant.group));
    [grant.topic.as_str(), ""].map(|topic| format!("hashtextextended({}, 0)", name(topic)))
}

/// The arrays of resources and epochs. A resource contains no quote or backslash.
fn fences(moves: &[Move<'_>]) -> String {
    let resources = array(moves, |to| format!("\"{}\"", to.grant.resource));
    format!("{resources}, {}", array(moves, |to| to.grant.epoch.get()))
}

pub(super) fn leader_epoch(to: &Move<'_>) -> String {
    to.grant.leader_epoch(to.next).map_or("NULL".into(), |epoch| epoch.to_string())
}

fn array<E: Display>(moves: &[Move<'_>], element: impl Fn(&Move<'_>) -> E) -> String {
    let elements: Vec<String> = moves.iter().map(|to| element(to).to_string()).collect();
    quoted(&format!("{{{}}}", elements.join(",")))
}
