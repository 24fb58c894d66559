//! Runs the handler in one transaction, for one partition or for a group.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::Lease;
use tenure_sdk::sink::{BoxError, SinkError, causes, describe};
use tokio::time::{Instant, sleep};

use super::exposure::{Exposure, inspect_cancelled};
use super::left_locks::LeftLocks;
use super::queue::{Job, Outcome, Ticket, shared_grant};
use super::schedule::{Attempt, End, SHARED_MAX};
use super::{Handler, Part, rivals};
use crate::driver::Driver;
use crate::sql::MAKE_DURABLE;
use crate::sqlstate::{self, DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED};
use crate::statements::{CHECK_FAILED, Frame, Imposed, Lock, Move, Scoping, Statements, Watch};

/// How often a transaction of several partitions checks that all of them still wait for it.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Write<T> {
    pub(super) part: Arc<Part<T>>,
    pub(super) sequence: u64,
    pub(super) next: NextOffset,
}

/// A transaction that has locked its fences and moved their offsets.
pub(super) struct Begun<X> {
    pub(super) transaction: X,
    pub(super) frame: Frame,
}

/// Each step that fails notes the end of the transaction in its ticket.
pub(super) struct Runner<D: Driver, T> {
    pub(super) driver: Arc<D>,
    handler: Box<Handler<D::Transaction, T>>,
    failure_count: AtomicU64,
    left_locks: LeftLocks,
}

impl<D: Driver, T: Send + Sync + 'static> Runner<D, T> {
    pub(super) fn new(driver: Arc<D>, handler: Box<Handler<D::Transaction, T>>) -> Self {
        Self { driver, handler, failure_count: AtomicU64::new(0), left_locks: LeftLocks::new() }
    }

    pub(super) async fn run_shared(
        self: Arc<Self>,
        jobs: Vec<Job<Write<T>, ()>>,
        mut ticket: Ticket<Write<T>, ()>,
    ) {
        let mut moves = Vec::new();
        let mut parts = Vec::new();
        for Job { grant, request, .. } in &jobs {
            moves.push(Move { grant, sequence: request.sequence, next: request.next });
            parts.push(&*request.part);
        }

        let check = || {
            let is_wanted = jobs.iter().all(Job::is_wanted);
            is_wanted.then_some(()).ok_or_else(|| SinkError::transient("a partition was lost"))
        };
        let mut grant = shared_grant(&jobs);
        if !ticket.attempt.is_bounded {
            grant.lease = Lease::endless();
        }

        let run = AssertUnwindSafe(self.run(&grant, &moves, &parts, check, &mut ticket));
        let result = run.catch_unwind().await;
        let result = result.unwrap_or_else(|_| Err(SinkError::transient("the handler panicked")));

        // The scheduler must know the end before the partitions submit again.
        drop(ticket);
        if let Err(error) = &result {
            let total = self.failure_count.fetch_add(1, Ordering::Relaxed) + 1;
            // Logged with decreasing frequency.
            if total.is_power_of_two() {
                tracing::info!(%error, total, "shared transaction failed; its partitions retry");
            }
        }

        for job in jobs {
            job.finish(match &result {
                Ok(()) => Outcome::Done(()),
                Err(SinkError::Unknown(cause)) => Outcome::Unknown(cause.to_string()),
                Err(_) => Outcome::Again,
            });
        }
    }

    /// Runs a transaction that messages may share. `check` comes last before the commit.
    pub(super) async fn run(
        &self,
        grant: &Grant,
        moves: &[Move<'_>],
        parts: &[&Part<T>],
        check: impl Fn() -> Result<(), SinkError>,
        ticket: &mut Ticket<Write<T>, ()>,
    ) -> Result<(), SinkError> {
        let statements = self.driver.statements();
        let limit = ticket.attempt.is_bounded.then_some(SHARED_MAX);
        let call = parts.iter().max_by_key(|part| part.deadline()).and_then(|part| part.call);
        let timeouts = statements.settings().timeouts(&grant.lease, limit, call);
        let frame = statements.shared_frame(grant, moves, ticket.attempt.lock, timeouts);
        let mut begun = self.begin(grant, frame, ticket).await?;

        let has_deadline = call.is_some_and(|call| call.deadline.is_some());
        let took = tokio::select! {
            biased;
            handled = self.handle(grant, &mut begun, parts, ticket) => handled?,
            // The caller of a single partition drops this future instead.
            error = until_failure(&check), if has_deadline && moves.len() > 1 => return Err(error),
        };

        check()?;
        let scoping = begun.frame.scoping;
        let has_callbacks = parts.iter().any(|part| part.has_callbacks());
        let exposure = Exposure::of(D::watch(&begun.transaction));
        let committed = self.commit(grant, begun, has_callbacks).await;

        exposure.report(&committed, parts);
        self.finish(committed, scoping, took, ticket)
    }

    pub(super) async fn begin(
        &self,
        grant: &Grant,
        frame: Frame,
        ticket: &mut Ticket<Write<T>, ()>,
    ) -> Result<Begun<D::Transaction>, SinkError> {
        let reconnect = self.driver.statements().reconnect();
        let begun = reconnect.unless_silent(self.driver.begin_with(grant, &frame.begin)).await;

        match begun {
            Ok(mut transaction) => {
                D::keep_claim(&mut transaction, ticket.claim.upgrade());
                Ok(Begun { transaction, frame })
            }
            Err(error) => {
                reconnect.note_refusal(&error);
                let lock = ticket.attempt.lock;
                ticket.end = self.end_before_handler(grant, lock, frame.scoping, &error).await;
                Err(error)
            }
        }
    }

    /// Calls the handler, and returns how long it took.
    pub(super) async fn handle(
        &self,
        grant: &Grant,
        begun: &mut Begun<D::Transaction>,
        parts: &[&Part<T>],
        ticket: &mut Ticket<Write<T>, ()>,
    ) -> Result<Duration, SinkError> {
        let attempt = ticket.attempt;
        let terms = begun.frame.terms;
        if let Some(watch) = D::watch(&begun.transaction) {
            watch.start(terms);
        }

        let data = Vec::from_iter(parts.iter().map(|part| &part.data));
        let limit = attempt.is_bounded.then_some(SHARED_MAX);
        let started = Instant::now();
        let handled = tokio::select! {
            biased;
            handled = (self.handler)(&mut begun.transaction, &data) => handled,
            Some(()) = OptionFuture::from(limit.map(sleep)) => {
                inspect_cancelled(&*self.driver, grant, &mut begun.transaction, parts).await;
                Err("the handler timed out".into())
            }
            _ = &mut ticket.interrupted => {
                ticket.end = End::Withdrawn;
                inspect_cancelled(&*self.driver, grant, &mut begun.transaction, parts).await;
                return Err(SinkError::transient("another transaction of the topic met a conflict"));
            }
        };
        let took = started.elapsed();

        // An imposed error takes precedence over whatever the handler has made of it.
        let imposed = D::watch(&begun.transaction).map_or(Ok(()), Watch::check);
        let Err(error) = imposed.map_err(BoxError::from).and(handled) else { return Ok(took) };

        if !terms.releases_locks {
            self.left_locks.check_later(&self.driver, grant);
        }

        let error = SinkError::from_handler(error, |link| self.driver.class_of(link));
        if attempt.lock == Lock::Parallel && Self::is_conflict(&error) {
            tracing::info!(topic = %grant.topic, %error, "transactions conflict; running them serially");
        }
        let has_deadline = parts.iter().any(|part| part.deadline().is_some());
        if terms.is_shared && !has_deadline && Self::is_conflict(&error) {
            tokio::spawn(rivals::cancel_waiting(Arc::clone(&self.driver), grant.clone()));
        }

        ticket.end = end_in_handler(attempt, Self::sqlstate(&error), took, terms.times_out_after);
        Err(error)
    }

    /// Its result goes to [`Runner::finish`].
    pub(super) async fn commit(
        &self,
        grant: &Grant,
        begun: Begun<D::Transaction>,
        has_callbacks: bool,
    ) -> Result<(), SinkError> {
        // If a crash undid the commit, its records would be handled again, and their callbacks would run twice.
        let mut end = begun.frame.end;
        if has_callbacks {
            end = format!("{end}; {MAKE_DURABLE}");
        }

        let commit = self.driver.commit_with(grant, begun.transaction, &end);
        self.driver.statements().reconnect().commit_unless_silent(commit).await
    }

    /// Notes the result of a commit whose handler ran for `took`.
    pub(super) fn finish(
        &self,
        committed: Result<(), SinkError>,
        scoping: Scoping,
        took: Duration,
        ticket: &mut Ticket<Write<T>, ()>,
    ) -> Result<(), SinkError> {
        let has_changed_session = |error: &SinkError| {
            scoping == Scoping::DetectChange && Self::sqlstate(error) == Some(CHECK_FAILED)
        };
        let (end, result) = match committed {
            Ok(()) => (End::Committed(took), Ok(())),
            // The server has responded, so the outcome is known.
            Err(SinkError::Unknown(cause)) if Self::is_conflict(&*cause) => {
                (End::Conflict, Err(SinkError::transient(cause)))
            }
            Err(error) if Self::is_conflict(&error) => (End::Conflict, Err(error)),
            Err(error) if has_changed_session(&error) => {
                self.driver.statements().session().note_change();
                (End::Withdrawn, Err(error))
            }
            Err(error) => (End::Failed(took), Err(error)),
        };

        // A deferred trigger has met a deadlock. The transaction is repeated, and no handler sees the error.
        if let Err(error) = &result
            && Self::sqlstate(error) == Some(DEADLOCK_DETECTED)
        {
            tracing::warn!(error = describe(error), "a commit met a deadlock and is retried");
        }

        ticket.end = end;
        result
    }

    async fn end_before_handler(
        &self,
        grant: &Grant,
        lock: Lock,
        scoping: Scoping,
        error: &SinkError,
    ) -> End {
        match (lock, Self::sqlstate(error)) {
            _ if Self::is_conflict(error) => End::Conflict,
            (_, Some(CHECK_FAILED)) if scoping == Scoping::CheckAndReset => {
                self.driver.statements().note_custom_session();
                End::Withdrawn
            }
            (Lock::Parallel, Some(CHECK_FAILED)) => End::ConflictElsewhere,
            (Lock::Serial | Lock::Announcing, Some(QUERY_CANCELED | LOCK_NOT_AVAILABLE)) => {
                // Behind a queue that moves, a transaction without the lock would only deadlock.
                let active =
                    self.driver.run(grant, &Statements::select_active_holders(grant)).await;
                if active.is_ok_and(|rows| !rows.is_empty()) {
                    End::Withdrawn
                } else {
                    End::StalledLock
                }
            }
            _ => End::Failed(Duration::ZERO),
        }
    }

    fn sqlstate<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e str> {
        sqlstate::<D>(error)
    }

    pub(super) fn is_conflict(error: &(dyn std::error::Error + 'static)) -> bool {
        is_conflict(Self::sqlstate(error))
    }
}

/// The first SQLSTATE in an error chain.
pub(super) fn sqlstate<'e, D: Driver>(
    error: &'e (dyn std::error::Error + 'static),
) -> Option<&'e str> {
    causes(error).find_map(|link| match link.downcast_ref::<Imposed>() {
        Some(imposed) => Some(imposed.sqlstate.as_str()),
        None => D::sqlstate(link),
    })
}

async fn until_failure(check: impl Fn() -> Result<(), SinkError>) -> SinkError {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(error) = check() {
            return error;
        }
    }
}

/// How a transaction ends whose handler has failed after `took`.
///
/// The server's `statement_timeout` can expire before [`SHARED_MAX`], because the lease of a group starts earlier.
fn end_in_handler(
    attempt: Attempt,
    sqlstate: Option<&str>,
    took: Duration,
    statement_timeout: Duration,
) -> End {
    let is_late = took >= SHARED_MAX;
    let is_cancelled = sqlstate == Some(QUERY_CANCELED);
    let has_timed_out = is_late || (is_cancelled && took >= statement_timeout);
    let may_be_tenures = is_late && took >= statement_timeout;

    if is_conflict(sqlstate) {
        End::Conflict
    } else if attempt.is_bounded && has_timed_out {
        End::TimedOut
    } else if attempt.lock == Lock::Parallel && is_cancelled && !may_be_tenures {
        // A timeout of the handler or its role has the same code. It fails again in serial mode.
        End::ConflictElsewhere
    } else {
        End::Failed(took)
    }
}

fn is_conflict(sqlstate: Option<&str>) -> bool {
    sqlstate.is_some_and(sqlstate::is_conflict)
}
