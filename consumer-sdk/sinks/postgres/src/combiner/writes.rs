//! Runs the handler for one partition or for a group.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::Lease;
use tenure_sdk::sink::{BoxError, CallLimits, SinkError, causes};
use tokio::time::{Instant, sleep};

use super::queue::{Job, Outcome, Queue, Ticket, shared_grant};
use super::schedule::{Attempt, Company, End, Limits, Request, SHARED_MAX};
use super::{CombinerSettings, Handler, Part, rivals};
use crate::driver::Driver;
use crate::sqlstate::{self, LOCK_NOT_AVAILABLE, QUERY_CANCELED};
use crate::statements::{CHECK_FAILED, Imposed, Lock, Move, Statements, Watch};

/// A write that meets this many conflicts alone reports the last one.
const CONFLICTS_MAX: u32 = 10;

/// How often a transaction of several partitions checks that all of them still wait for it.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

struct Write<T> {
    part: Arc<Part<T>>,
    sequence: u64,
    next: NextOffset,
}

pub(super) struct Writes<D: Driver, T> {
    runner: Arc<Runner<D, T>>,
    queue: Queue<Write<T>, ()>,
    wait: Duration,
}

impl<D: Driver, T: Send + Sync + 'static> Writes<D, T> {
    pub(super) fn start(
        driver: Arc<D>,
        settings: CombinerSettings,
        handler: Box<Handler<D::Transaction, T>>,
    ) -> Self {
        let CombinerSettings { partitions_max, records_max, wait, parallel_max } = settings;
        let connections = handler_connections(driver.connections_max());
        let limits =
            Limits { partitions_max, records_max, parallel_max: parallel_max.into(), connections };

        let runner = Arc::new(Runner { driver, handler, failure_count: AtomicU64::new(0) });
        let shared = Arc::clone(&runner);
        let queue = Queue::start(limits, move |jobs, ticket| {
            Arc::clone(&shared).run_shared(jobs, ticket).boxed()
        });
        Self { runner, queue, wait }
    }

    pub(super) async fn write(&self, to: Move<'_>, part: Part<T>) -> Result<(), SinkError> {
        let (grant, part) = (to.grant, Arc::new(part));
        let mut wait = if part.is_urgent { Duration::ZERO } else { self.wait };
        let mut conflict_count = 0;

        loop {
            grant.lease.check()?;
            let request = Request {
                topic: Some(grant.topic.clone()),
                resource: grant.resource.clone(),
                position: (grant.epoch, to.next),
                record_count: part.record_count,
                wait: std::mem::take(&mut wait),
                company: match (part.is_own, conflict_count) {
                    (false, _) => Company::Any,
                    (true, 0) => Company::None,
                    (true, _) => Company::NoneInParallel,
                },
                has_deadline: part.deadline().is_some(),
                job: Write { part: Arc::clone(&part), sequence: to.sequence, next: to.next },
            };
            let mut ticket = match self.queue.submit(grant, request).await {
                Outcome::Done(()) => return Ok(()),
                Outcome::Unknown(cause) => return Err(SinkError::Unknown(cause.into())),
                Outcome::Again => continue,
                Outcome::Alone(ticket) => ticket,
            };

            let check = || Ok(grant.lease.check()?);
            let result = self
                .runner
                .run(grant, &[to], &[&part.data], part.call, check, &mut ticket)
                .boxed()
                .await;
            conflict_count += u32::from(ticket.end == End::Conflict);
            if matches!(ticket.end, End::Committed(_) | End::Failed(_))
                || conflict_count == CONFLICTS_MAX
            {
                return result;
            }
        }
    }
}

/// How many connections of a pool run handlers. The others register epochs, even while all handlers are blocked.
#[must_use]
pub const fn handler_connections(pool_size: usize) -> usize {
    match pool_size {
        0 | 1 => 1,
        2..=8 => pool_size - 1,
        _ => pool_size - 2,
    }
}

struct Runner<D: Driver, T> {
    driver: Arc<D>,
    handler: Box<Handler<D::Transaction, T>>,
    failure_count: AtomicU64,
}

impl<D: Driver, T: Send + Sync + 'static> Runner<D, T> {
    async fn run_shared(
        self: Arc<Self>,
        jobs: Vec<Job<Write<T>, ()>>,
        mut ticket: Ticket<Write<T>, ()>,
    ) {
        let (mut moves, mut data) = (Vec::new(), Vec::new());
        for Job { grant, request, .. } in &jobs {
            moves.push(Move { grant, sequence: request.sequence, next: request.next });
            data.push(&request.part.data);
        }

        let check = || {
            let is_wanted = jobs.iter().all(Job::is_wanted);
            is_wanted.then_some(()).ok_or_else(|| SinkError::transient("a partition was lost"))
        };
        let longest = jobs.iter().map(|job| &job.request.part).max_by_key(|part| part.deadline());
        let call = longest.and_then(|part| part.call);
        let mut grant = shared_grant(&jobs);
        if !ticket.attempt.is_bounded {
            grant.lease = Lease::endless();
        }

        let run = AssertUnwindSafe(self.run(&grant, &moves, &data, call, check, &mut ticket));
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

    /// Runs one transaction and notes its end in `ticket`. `check` comes last before the commit.
    async fn run(
        &self,
        grant: &Grant,
        moves: &[Move<'_>],
        data: &[&T],
        call: Option<CallLimits>,
        check: impl Fn() -> Result<(), SinkError>,
        ticket: &mut Ticket<Write<T>, ()>,
    ) -> Result<(), SinkError> {
        let (statements, lock) = (self.driver.statements(), ticket.attempt.lock);
        let limit = ticket.attempt.is_bounded.then_some(SHARED_MAX);
        let is_shared = !ticket.attempt.is_own;
        let has_deadline = call.is_some_and(|call| call.deadline.is_some());
        let timeouts = statements.settings().timeouts(&grant.lease, limit, call);
        let (begin, terms, end) = statements.begin_and_end(grant, moves, lock, timeouts, is_shared);

        let reconnect = statements.reconnect();
        let mut transaction =
            match reconnect.unless_silent(self.driver.begin_with(grant, &begin)).await {
                Ok(transaction) => transaction,
                Err(error) => {
                    ticket.end = self.end_before_handler(grant, lock, &error).await;
                    return Err(error);
                }
            };

        if let Some(watch) = D::watch(&transaction) {
            watch.start(terms);
        }

        let started = Instant::now();
        let handled = tokio::select! {
            biased;
            handled = (self.handler)(&mut transaction, data) => handled,
            Some(()) = OptionFuture::from(limit.map(sleep)) => Err("the handler timed out".into()),
            // The caller of a single partition drops this future instead.
            error = until_failure(&check), if has_deadline && moves.len() > 1 => return Err(error),
            _ = &mut ticket.interrupted => {
                ticket.end = End::Withdrawn;
                return Err(SinkError::transient("another transaction of the topic met a conflict"));
            }
        };
        let took = started.elapsed();

        // An imposed error takes precedence over whatever the handler has made of it.
        let imposed = D::watch(&transaction).map_or(Ok(()), Watch::check);
        if let Err(error) = imposed.map_err(BoxError::from).and(handled) {
            let error = SinkError::from_handler(error, |link| self.driver.class_of(link));
            if lock == Lock::Parallel && Self::is_conflict(&error) {
                tracing::info!(topic = %grant.topic, %error, "transactions conflict; running them serially");
            }
            if is_shared && !has_deadline && Self::is_conflict(&error) {
                tokio::spawn(rivals::cancel_waiting(Arc::clone(&self.driver), grant.clone()));
            }
            ticket.end =
                end_in_handler(ticket.attempt, Self::sqlstate(&error), took, terms.times_out_after);
            return Err(error);
        }

        check()?;
        let commit = self.driver.commit_with(grant, transaction, &end.text);
        let (end, result) = match reconnect.commit_unless_silent(commit).await {
            Ok(()) => (End::Committed(took), Ok(())),
            // The server has responded, so the outcome is known.
            Err(SinkError::Unknown(cause)) if Self::is_conflict(&*cause) => {
                (End::Conflict, Err(SinkError::transient(cause)))
            }
            Err(error) if Self::is_conflict(&error) => (End::Conflict, Err(error)),
            Err(error) if end.checks_session && Self::sqlstate(&error) == Some(CHECK_FAILED) => {
                statements.session().note_change();
                (End::Withdrawn, Err(error))
            }
            Err(error) => (End::Failed(took), Err(error)),
        };
        ticket.end = end;
        result
    }

    async fn end_before_handler(&self, grant: &Grant, lock: Lock, error: &SinkError) -> End {
        match (lock, Self::sqlstate(error)) {
            _ if Self::is_conflict(error) => End::Conflict,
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

    fn is_conflict(error: &(dyn std::error::Error + 'static)) -> bool {
        is_conflict(Self::sqlstate(error))
    }
}

/// The first SQLSTATE in an error chain.
fn sqlstate<'e, D: Driver>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e str> {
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
    let (is_late, is_cancelled) = (took >= SHARED_MAX, sqlstate == Some(QUERY_CANCELED));
    let has_timed_out = is_late || (is_cancelled && took >= statement_timeout);
    let may_be_tenures = is_late && statement_timeout < Duration::MAX;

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
