//! Consecutive own transactions of one partition, which keep their ticket and their connection.
//!
//! Where the driver allows it, a *link* commits one transaction, begins the next and moves its offset in one round trip.
//! That offset commits only after its handler: a run that ends earlier drops the transaction, which rolls it back.

use tenure_model::NextOffset;
use tenure_sdk::details;
use tenure_sdk::sink::{SinkError, describe};

use super::Part;
use super::exposure::Exposure;
use super::runner::{Begun, FailedAttempt, Runner, is_conflict};
use super::tickets::Ticket;
use crate::driver::Driver;
use crate::settings::Timeouts;
use crate::statements::{Link, Lock, Move, fence_row};

/// The transaction that a link has begun, with the write that it is for.
struct Linked<X> {
    begun: Begun<X>,
    sequence: u64,
    next: NextOffset,
}

impl<D: Driver, T: Send + Sync + 'static> Runner<D, T> {
    /// Runs one own transaction.
    pub(super) async fn run_own(
        &self,
        to: Move<'_>,
        part: &Part<T>,
        ticket: &Ticket,
        may_link: bool,
    ) -> Result<(), FailedAttempt> {
        let grant = to.grant;
        let statements = self.driver.statements();
        let timeouts = statements.settings().timeouts(&grant.lease, part.call);

        // The link has moved the offset, so its transaction is of no use to any other write.
        let linked = ticket.replace_linked(None).and_then(|linked| linked.downcast().ok());
        let is_for_this_write =
            |linked: &Linked<_>| linked.sequence == to.sequence && linked.next == to.next;
        let mut begun = match linked.map(|linked| *linked).filter(is_for_this_write) {
            Some(linked) => linked.begun,
            None => {
                self.begin(grant, statements.first_frame(to, timeouts), Lock::None, ticket).await?
            }
        };

        self.handle(grant, &mut begun, &[part]).await?;
        grant.lease.check().map_err(SinkError::from)?;

        // A callback may take seconds, and must not run within the next transaction.
        let has_callbacks = part.has_callbacks();
        let may_link = may_link && !has_callbacks && D::can_chain(&begun.transaction);
        let scoping = begun.frame.scoping;
        let exposure = Exposure::of(D::watch(&begun.transaction));
        let committed = match (part.following)(&part.data).filter(|_| may_link) {
            Some(next) => self.link(begun, to, next, timeouts, ticket).await,
            None => self.commit(begun, has_callbacks).await,
        };

        exposure.report(&committed, &[part]);
        if committed.is_ok() && !ticket.is_linked() {
            statements.note_own_commit(to);
        }
        committed.map_err(|error| self.after_failed_commit(error, scoping))
    }

    /// Commits the write `from`, and leaves the one up to `next` in `ticket`. Returns the result of the commit.
    async fn link(
        &self,
        begun: Begun<D::Transaction>,
        from: Move<'_>,
        next: NextOffset,
        timeouts: Timeouts,
        ticket: &Ticket,
    ) -> Result<(), SinkError> {
        let driver = &*self.driver;
        let sequence = from.sequence + 1;
        let to = Move { sequence, next, ..from };
        let frame = driver.statements().chained_frame(&begun.frame, from, to, timeouts);

        let is_protected = Exposure::of(D::watch(&begun.transaction)).is_protected;
        let link = Link::new(&begun.frame, &frame, to, is_protected);
        let chain = driver.chain(begun.transaction, &link);
        let error = match driver.statements().reconnect().commit_unless_silent(chain).await {
            Ok(transaction) => {
                let linked = Linked { begun: Begun { transaction, frame }, sequence, next };
                ticket.replace_linked(Some(Box::new(linked)));
                return Ok(());
            }
            Err(error) => error.in_doubt(),
        };

        // A deferred constraint fails before the commit, and the next fence after it. Only the first is this record's error.
        let claims_rollback = is_conflict::<D>(&error)
            || !matches!(error, SinkError::Unknown(_) | SinkError::Fenced { .. });
        if claims_rollback && !is_unchanged(driver, from).await {
            let text =
                details::join("a commit, or the fence after it, has failed", describe(&error));
            return Err(SinkError::Unknown(text.into()));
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
