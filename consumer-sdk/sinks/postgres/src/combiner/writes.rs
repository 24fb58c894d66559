//! Schedules the write of a partition, and repeats it until it has a result.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Once};
use std::time::Duration;

use futures::FutureExt;
use tenure_sdk::sink::SinkError;
use tokio::time::sleep;

use super::queue::{Outcome, Queue};
use super::runner::{Runner, Write, sqlstate};
use super::runs::Run;
use super::schedule::{Company, End, Limits, Request};
use super::{CombinerSettings, Handler, Part};
use crate::driver::Driver;
use crate::sqlstate::SERIALIZATION_FAILURE;
use crate::statements::Move;

/// A write that meets this many conflicts alone reports the last one.
const CONFLICTS_MAX: u32 = 10;

pub(super) struct Writes<D: Driver, T> {
    runner: Arc<Runner<D, T>>,
    queue: Queue<Write<T>, ()>,
    wait: Duration,
    serialization_warning: Once,
}

impl<D: Driver, T: Send + Sync + 'static> Writes<D, T> {
    pub(super) fn start(
        driver: Arc<D>,
        settings: CombinerSettings,
        handler: Box<Handler<D::Transaction, T>>,
    ) -> Self {
        let CombinerSettings { partitions_max, records_max, wait, parallel_max } = settings;
        let share = driver.share();
        let limits = Limits { partitions_max, records_max, parallel_max: parallel_max.into() };

        let runner = Arc::new(Runner::new(driver, handler));
        let shared = Arc::clone(&runner);
        let queue = Queue::start(limits, share, move |jobs, ticket| {
            Arc::clone(&shared).run_shared(jobs, ticket).boxed()
        });
        Self { runner, queue, wait, serialization_warning: Once::new() }
    }

    pub(super) async fn write(&self, to: Move<'_>, part: Part<T>) -> Result<(), SinkError> {
        let part = Arc::new(part);
        let mut wait = if part.is_urgent { Duration::ZERO } else { self.wait };
        let mut conflict_count = 0;
        let mut continued = Run::take(&part);

        loop {
            to.grant.lease.check()?;
            let mut run = match continued.take() {
                Some(run) => run,
                None => {
                    let request = request(to, &part, std::mem::take(&mut wait), conflict_count);
                    match self.queue.submit(to.grant, request).await {
                        Outcome::Done(()) => return Ok(()),
                        Outcome::Unknown(cause) => return Err(SinkError::Unknown(cause.into())),
                        Outcome::Again => continue,
                        Outcome::Alone(ticket) => Run::new(ticket),
                    }
                }
            };

            let result = if part.is_own {
                // The topic's other partitions wait for a write that is repeated after a conflict.
                let following = part.following.filter(|_| conflict_count == 0);
                run.write(&self.runner, to, &part, following).boxed().await
            } else {
                let check = || Ok(to.grant.lease.check()?);
                self.runner.run(to.grant, &[to], &[&part], check, &mut run.ticket).boxed().await
            };
            let end = run.ticket.end;
            run.keep_if_continued(&part);

            conflict_count += u32::from(end == End::Conflict);
            if matches!(end, End::Committed(_) | End::Failed(_)) || conflict_count == CONFLICTS_MAX
            {
                return result;
            }
            if part.is_own && result.is_err_and(|error| is_serialization_failure::<D>(&error)) {
                self.serialization_warning.call_once(|| {
                    tracing::warn!(
                        topic = %to.grant.topic,
                        "a transaction met a serialization failure (40001) and is retried; further ones are not logged"
                    );
                });
                sleep(conflict_pause(to, conflict_count)).await;
            }
        }
    }
}

fn request<T>(
    to: Move<'_>,
    part: &Arc<Part<T>>,
    wait: Duration,
    conflict_count: u32,
) -> Request<Write<T>> {
    Request {
        topic: Some(to.grant.topic.clone()),
        resource: to.grant.resource.clone(),
        position: (to.grant.epoch, to.next),
        record_count: part.record_count,
        wait,
        company: match (part.is_own, conflict_count) {
            (false, _) => Company::Any,
            (true, 0) => Company::None,
            (true, _) => Company::NoneInParallel,
        },
        has_deadline: part.deadline().is_some(),
        job: Write { part: Arc::clone(part), sequence: to.sequence, next: to.next },
    }
}

fn is_serialization_failure<D: Driver>(error: &SinkError) -> bool {
    sqlstate::<D>(error) == Some(SERIALIZATION_FAILURE)
}

/// A pause of up to 2 ms after the first conflict, and up to twice as long after each further one.
///
/// It differs between writes, so that two rivals do not meet again.
fn conflict_pause(to: Move<'_>, conflict_count: u32) -> Duration {
    let mut hasher = DefaultHasher::new();
    (to.grant.resource.as_str(), to.sequence, conflict_count).hash(&mut hasher);

    Duration::from_micros(hasher.finish() % (1000 << conflict_count))
}
