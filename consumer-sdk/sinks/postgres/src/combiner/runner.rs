//! Runs the handler in one transaction, for one partition or for several.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{BoxError, SinkError, causes, describe};
use tokio::time::{Instant, sleep};

use super::exposure::Exposure;
use super::left_locks::LeftLocks;
use super::tickets::Ticket;
use super::{Handler, Part};
use crate::driver::Driver;
use crate::sql::MAKE_DURABLE;
use crate::sqlstate::{self, DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED};
use crate::statements::{CHECK_FAILED, Frame, Imposed, Lock, Move, Scoping, Statements, Watch};

/// How often a transaction of several partitions checks that all of them still wait for it.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A transaction that has locked its fences and moved their offsets.
pub(super) struct Begun<X> {
    pub(super) transaction: X,
    pub(super) frame: Frame,
}

/// The end of an attempt that has not committed, or whose outcome is unknown.
pub(super) struct FailedAttempt {
    pub(super) error: SinkError,
    /// `None` if the error is the result of the write.
    pub(super) retry: Option<RetryCause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryCause {
    /// A deadlock or a serialization failure.
    Conflict,
    /// The topic's lock was not available, and its holder does nothing.
    StalledLock,
    /// Something that concerns none of the partitions.
    Unrelated,
}

impl From<SinkError> for FailedAttempt {
    fn from(error: SinkError) -> Self {
        Self { error, retry: None }
    }
}

pub(super) struct Runner<D: Driver, T> {
    pub(super) driver: Arc<D>,
    handler: Box<Handler<D::Transaction, T>>,
    left_locks: LeftLocks,
}

impl<D: Driver, T: Send + Sync + 'static> Runner<D, T> {
    pub(super) fn new(driver: Arc<D>, handler: Box<Handler<D::Transaction, T>>) -> Self {
        Self { driver, handler, left_locks: LeftLocks::new() }
    }

    /// Runs a transaction that messages may share. It fails when `check` does, and `before_commit` comes last.
    pub(super) async fn run_shared(
        &self,
        grant: &Grant,
        moves: &[Move<'_>],
        parts: &[&Part<T>],
        ticket: &Ticket,
        check: impl Fn() -> Result<(), SinkError>,
        before_commit: impl Fn(),
    ) -> Result<(), FailedAttempt> {
        let statements = self.driver.statements();
        let call = parts.iter().filter_map(|part| part.call).max_by_key(|call| call.deadline);
        let timeouts = statements.settings().timeouts(&grant.lease, call);
        let lock = ticket.topic.contention.borrow().lock(Instant::now());
        let frame = statements.shared_frame(grant, moves, lock, timeouts);
        let mut begun = self.begin(grant, frame, lock, ticket).await?;

        tokio::select! {
            biased;
            handled = self.handle(grant, &mut begun, parts) => handled?,
            // The caller of a single partition drops this future instead.
            error = until_failure(&check), if moves.len() > 1 => return Err(error.into()),
        };

        check()?;
        before_commit();
        let scoping = begun.frame.scoping;
        let has_callbacks = parts.iter().any(|part| part.has_callbacks());
        let exposure = Exposure::of(D::watch(&begun.transaction));
        let committed = self.commit(begun, has_callbacks).await;

        exposure.report(&committed, parts);
        committed.map_err(|error| self.after_failed_commit(error, scoping))
    }

    pub(super) async fn begin(
        &self,
        grant: &Grant,
        frame: Frame,
        lock: Lock,
        ticket: &Ticket,
    ) -> Result<Begun<D::Transaction>, FailedAttempt> {
        let reconnect = self.driver.statements().reconnect();
        let begun = reconnect.unless_silent(self.driver.begin_with(grant, &frame.begin)).await;

        match begun {
            Ok(mut transaction) => {
                D::keep_claim(&mut transaction, Some(Arc::clone(&ticket.claim)));
                Ok(Begun { transaction, frame })
            }
            Err(error) => {
                reconnect.note_refusal(&error);
                let retry = self.retry_before_handler(grant, lock, frame.scoping, &error).await;
                Err(FailedAttempt { error, retry })
            }
        }
    }

    pub(super) async fn handle(
        &self,
        grant: &Grant,
        begun: &mut Begun<D::Transaction>,
        parts: &[&Part<T>],
    ) -> Result<(), FailedAttempt> {
        let terms = begun.frame.terms;
        if let Some(watch) = D::watch(&begun.transaction) {
            watch.start(terms);
        }

        let data = Vec::from_iter(parts.iter().map(|part| &part.data));
        let handled = (self.handler)(&mut begun.transaction, &data).await;

        // An imposed error takes precedence over whatever the handler has made of it.
        let imposed = D::watch(&begun.transaction).map_or(Ok(()), Watch::check);
        let Err(error) = imposed.map_err(BoxError::from).and(handled) else { return Ok(()) };

        if !terms.releases_locks {
            self.left_locks.check_later(&self.driver, grant);
        }

        let error = SinkError::from_handler(error, |link| self.driver.class_of(link));
        let retry = is_conflict::<D>(&error).then_some(RetryCause::Conflict);
        Err(FailedAttempt { error, retry })
    }

    /// Its error goes to [`Runner::after_failed_commit`].
    pub(super) async fn commit(
        &self,
        begun: Begun<D::Transaction>,
        has_callbacks: bool,
    ) -> Result<(), SinkError> {
        // If a crash undid the commit, its records would be handled again, and their callbacks would run twice.
        let mut end = begun.frame.end;
        if has_callbacks {
            end = format!("{end}; {MAKE_DURABLE}");
        }

        let commit = self.driver.commit_with(begun.transaction, &end);
        self.driver.statements().reconnect().commit_unless_silent(commit).await
    }

    pub(super) fn after_failed_commit(&self, error: SinkError, scoping: Scoping) -> FailedAttempt {
        // A deferred trigger has met a deadlock. The transaction is repeated, and no handler sees the error.
        if sqlstate::<D>(&error) == Some(DEADLOCK_DETECTED) {
            tracing::warn!(error = describe(&error), "a commit met a deadlock and is retried");
        }

        if is_conflict::<D>(&error) {
            // The server has responded, so the outcome is known.
            let error = if let SinkError::Unknown(cause) = error {
                SinkError::transient(cause)
            } else {
                error
            };
            return FailedAttempt { error, retry: Some(RetryCause::Conflict) };
        }

        if scoping == Scoping::DetectChange && sqlstate::<D>(&error) == Some(CHECK_FAILED) {
            self.driver.statements().session().note_change();
            return FailedAttempt { error, retry: Some(RetryCause::Unrelated) };
        }
        error.into()
    }

    async fn retry_before_handler(
        &self,
        grant: &Grant,
        lock: Lock,
        scoping: Scoping,
        error: &SinkError,
    ) -> Option<RetryCause> {
        match (lock, sqlstate::<D>(error)) {
            _ if is_conflict::<D>(error) => Some(RetryCause::Conflict),
            (_, Some(CHECK_FAILED)) if scoping == Scoping::CheckAndReset => {
                self.driver.statements().note_custom_session();
                Some(RetryCause::Unrelated)
            }
            (Lock::Parallel | Lock::Serial, Some(QUERY_CANCELED | LOCK_NOT_AVAILABLE)) => {
                // Behind a queue that moves, a transaction without the lock would only deadlock.
                let active =
                    self.driver.run(grant, &Statements::select_active_holders(grant)).await;
                let is_moving = active.is_ok_and(|rows| !rows.is_empty());
                Some(if is_moving { RetryCause::Unrelated } else { RetryCause::StalledLock })
            }
            _ => None,
        }
    }
}

/// The first SQLSTATE in an error chain.
pub(super) fn sqlstate<'e, D: Driver>(error: &'e (dyn Error + 'static)) -> Option<&'e str> {
    causes(error).find_map(|link| match link.downcast_ref::<Imposed>() {
        Some(imposed) => Some(imposed.sqlstate.as_str()),
        None => D::sqlstate(link),
    })
}

pub(super) fn is_conflict<D: Driver>(error: &(dyn Error + 'static)) -> bool {
    sqlstate::<D>(error).is_some_and(sqlstate::is_conflict)
}

async fn until_failure(check: impl Fn() -> Result<(), SinkError>) -> SinkError {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(error) = check() {
            return error;
        }
    }
}
