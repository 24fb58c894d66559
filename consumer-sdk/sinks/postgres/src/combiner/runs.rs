//! Consecutive own transactions of one partition, which keep their turn and their connection.
//!
//! Where the driver allows it, a *link* commits one transaction, begins the next and moves its offset in one round trip.
//! That offset commits only after its handler: a run that ends earlier drops the transaction, which rolls it back.

use std::any::Any;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_model::NextOffset;
use tenure_sdk::sink::{SinkError, describe};
use tokio::time::Instant;

use super::Part;
use super::exposure::Exposure;
use super::queue::Ticket;
use super::runner::{Begun, Runner, Write};
use super::schedule::End;
use crate::driver::Driver;
use crate::settings::Timeouts;
use crate::statements::{Link, Move, fence_row};

/// After this long, other partitions get their turn.
const RUN_MAX: Duration = Duration::from_millis(50);

/// Holds a partition's run between two of its writes. Not part of the public API.
#[derive(Debug, Default)]
pub struct Runs(Mutex<RunsState>);

#[derive(Debug, Default)]
struct RunsState {
    /// A [`Run`], whose driver a [`Part`] does not know.
    waiting: Option<Box<dyn Any + Send>>,
    is_closed: bool,
}

impl Runs {
    /// Whether a run waits for its next write.
    pub fn is_waiting(&self) -> bool {
        self.state().waiting.is_some()
    }

    /// Ends the run after its current write, if any, and prevents further ones.
    pub fn close(&self) {
        *self.state() = RunsState { waiting: None, is_closed: true };
    }

    fn state(&self) -> MutexGuard<'_, RunsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Run<D: Driver, T> {
    linked: Option<Linked<D::Transaction>>,
    pub(super) ticket: Ticket<Write<T>, ()>,
    /// Set once the first transaction has begun, because the wait for a connection does not count.
    ends_at: Option<Instant>,
    continues: bool,
}

/// The transaction that a link has begun, with the write that it is for.
struct Linked<X> {
    begun: Begun<X>,
    sequence: u64,
    next: NextOffset,
}

impl<D: Driver, T: Send + Sync + 'static> Run<D, T> {
    pub(super) const fn new(ticket: Ticket<Write<T>, ()>) -> Self {
        Self { linked: None, ticket, ends_at: None, continues: false }
    }

    /// Returns the run that `part` continues.
    pub(super) fn take(part: &Part<T>) -> Option<Self> {
        let run = part.runs.as_ref()?.state().waiting.take()?.downcast::<Self>().ok()?;

        // A handler that has queued a write shares transactions from its next message on.
        part.is_own.then_some(*run)
    }

    /// Leaves the run to the write after `part`, or ends it.
    pub(super) fn keep_if_continued(self, part: &Part<T>) {
        let state = part.runs.as_deref().map(Runs::state);
        if let Some(mut state) = state.filter(|state| self.continues && !state.is_closed) {
            state.waiting = Some(Box::new(self));
        }
    }

    /// Runs one own transaction, and notes its end in the ticket.
    pub(super) async fn write(
        &mut self,
        runner: &Runner<D, T>,
        to: Move<'_>,
        part: &Part<T>,
        following: Option<NextOffset>,
    ) -> Result<(), SinkError> {
        let grant = to.grant;
        let statements = runner.driver.statements();
        let timeouts = statements.settings().timeouts(&grant.lease, None, part.call);
        self.continues = false;
        self.ticket.end = End::Failed(Duration::ZERO);

        // The link has moved the offset, so its transaction is of no use to any other write.
        let linked = self.linked.take();
        let linked =
            linked.filter(|linked| linked.sequence == to.sequence && linked.next == to.next);
        let mut begun = match linked {
            Some(linked) => linked.begun,
            None => {
                let frame = statements.first_frame(to, timeouts);
                runner.begin(grant, frame, &mut self.ticket).await?
            }
        };
        let ends_at = *self.ends_at.get_or_insert_with(|| Instant::now() + RUN_MAX);

        let took = runner.handle(grant, &mut begun, &[part], &mut self.ticket).await?;
        grant.lease.check()?;

        // A callback may take seconds, and must hold neither the turn nor the next transaction.
        let has_callbacks = part.has_callbacks();
        let is_open = part.runs.as_ref().is_some_and(|runs| !runs.state().is_closed);
        let following = following.filter(|_| is_open && !has_callbacks && Instant::now() < ends_at);

        let scoping = begun.frame.scoping;
        let exposure = Exposure::of(D::watch(&begun.transaction));
        let committed = match following.filter(|_| D::can_chain(&begun.transaction)) {
            Some(next) => self.link(runner, begun, to, next, timeouts).await,
            None => runner.commit(grant, begun, has_callbacks).await,
        };

        exposure.report(&committed, &[part]);
        if committed.is_ok() && self.linked.is_none() {
            statements.note_own_commit(to);
        }
        self.continues = committed.is_ok() && following.is_some();
        runner.finish(committed, scoping, took, &mut self.ticket)
    }

    /// Commits the write `from`, and begins the one up to `next`. Returns the result of the commit.
    async fn link(
        &mut self,
        runner: &Runner<D, T>,
        begun: Begun<D::Transaction>,
        from: Move<'_>,
        next: NextOffset,
        timeouts: Timeouts,
    ) -> Result<(), SinkError> {
        let driver = &*runner.driver;
        let sequence = from.sequence + 1;
        let to = Move { sequence, next, ..from };
        let frame = driver.statements().chained_frame(&begun.frame, from, to, timeouts);

        let is_protected = Exposure::of(D::watch(&begun.transaction)).is_protected;
        let link = Link::new(&begun.frame, &frame, to, is_protected);
        let chain = driver.link(from.grant, begun.transaction, &link);
        let error = match driver.statements().reconnect().commit_unless_silent(chain).await {
            Ok(transaction) => {
                self.linked = Some(Linked { begun: Begun { transaction, frame }, sequence, next });
                return Ok(());
            }
            Err(error) => error.in_doubt(),
        };

        // A deferred constraint fails before the commit, and the next fence after it. Only the first is this record's error.
        let claims_rollback = Runner::<D, T>::is_conflict(&error)
            || !matches!(error, SinkError::Unknown(_) | SinkError::Fenced { .. });
        if claims_rollback && !is_unchanged(driver, from).await {
            return Err(SinkError::Unknown(describe(&error).into()));
        }
        Err(error)
    }
}

/// Whether the fence is known to be as it was before `write`.
async fn is_unchanged(driver: &impl Driver, write: Move<'_>) -> bool {
    let query = driver.statements().read(write.grant);
    let rows = Box::pin(driver.run(write.grant, &query)).await.unwrap_or_default();

    matches!(rows.last().map(fence_row), Some(Ok(Some(row))) if row.sequence == write.sequence)
}
