//! Batches the queries of an acquire: registration, reads and the first offset.

use std::sync::Arc;
use std::time::Duration;

use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{Share, SinkError};

use super::CombinerSettings;
use super::queue::{Job, Outcome, Queue, Ticket, shared_grant};
use super::schedule::{Company, End, Limits, Request};
use crate::driver::Driver;
use crate::statements::{Columns, Rows};

/// One batch can wait for a paused owner while the other continues.
const PARALLEL_MAX: usize = 2;

pub(super) struct Calls<D> {
    driver: Arc<D>,
    queue: Queue<String, Columns>,
}

impl<D: Driver> Calls<D> {
    pub(super) fn start(driver: Arc<D>, settings: &CombinerSettings) -> Self {
        let limits = Limits {
            partitions_max: settings.partitions_max,
            records_max: usize::MAX,
            parallel_max: PARALLEL_MAX,
        };
        let shared = Arc::clone(&driver);
        let queue = Queue::start(limits, Share::alone(usize::MAX), move |jobs, ticket| {
            run_shared(Arc::clone(&shared), jobs, ticket)
        });
        Self { driver, queue }
    }

    /// Runs a `SELECT` that returns at most one row and is safe to repeat.
    pub(super) async fn call(&self, grant: &Grant, query: String) -> Result<Columns, SinkError> {
        let request = Request {
            topic: None,
            resource: grant.resource.clone(),
            position: (grant.epoch, NextOffset::ZERO),
            record_count: 1,
            wait: Duration::ZERO,
            company: Company::Any,
            has_deadline: false,
            job: query.clone(),
        };
        let _ticket = match self.queue.submit(grant, request).await {
            Outcome::Done(columns) => return Ok(columns),
            Outcome::Alone(mut ticket) => {
                ticket.end = End::Withdrawn;
                Some(ticket)
            }
            Outcome::Again | Outcome::Unknown(_) => None,
        };

        let mut rows = Box::pin(run(&*self.driver, grant, &query)).await?;
        Ok(rows.pop().unwrap_or_default())
    }
}

async fn run_shared<D: Driver>(
    driver: Arc<D>,
    jobs: Vec<Job<String, Columns>>,
    mut ticket: Ticket<String, Columns>,
) {
    // After a failure each call is repeated directly, so no partition needs isolation.
    ticket.end = End::Withdrawn;

    // Every acquire sends the same check of privileges, which is run once.
    let first_like =
        |job: &Job<_, _>| jobs.iter().take_while(|other| other.request != job.request).count();
    let numbers: Vec<usize> = jobs.iter().map(first_like).collect();
    let distinct = jobs.iter().enumerate().filter(|(at, _)| numbers[*at] == *at);
    let text: String = distinct
        .map(|(at, job)| format!("SELECT *, {at} FROM ({}) AS call; ", job.request))
        .collect();

    let rows = match run(&*driver, &shared_grant(&jobs), &text).await {
        Ok(rows) => rows,
        Err(error) => {
            tracing::debug!(%error, "batched calls failed; retrying separately");
            return jobs.into_iter().for_each(|job| job.finish(Outcome::Again));
        }
    };

    for (job, number) in jobs.into_iter().zip(numbers) {
        let number = Some(number.to_string());
        let mut row =
            rows.iter().find(|row| row.last() == Some(&number)).cloned().unwrap_or_default();
        row.pop();
        job.finish(Outcome::Done(row));
    }
}

async fn run<D: Driver>(driver: &D, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
    let bounds = driver.statements().settings().bounds(&grant.lease);
    // Two calls on silent connections would block every acquire.
    let text = format!("{bounds}; {text}");
    let reconnect = driver.statements().reconnect();
    let rows = reconnect.unless_silent(driver.run(grant, &text)).await;
    rows.inspect_err(|error| reconnect.note_refusal(error))
}
