//! Batches the queries of an acquire: registration, reads and the first offset.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::lease::{Lease, LeaseCheck};
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::poll::{Capacity, Job, Joined, Offer, Poll};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::CombinerSettings;
use crate::driver::Driver;
use crate::statements::{Columns, Rows};

/// One batch can wait for a paused owner while the other continues.
const PARALLEL_MAX: usize = 2;

/// The longest time for which one query delays others, in its batch or behind it.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// A query with its resource, in whose order a batch locks the fences.
type Query = (Resource, String);

/// The queries of other partitions in a batch. Each gets its row, or `None` if it must run alone.
type Others = [Job<Query, Option<Columns>>];

pub(super) struct Calls<D> {
    driver: Arc<D>,
    poll: Poll<Option<Arc<OwnedSemaphorePermit>>>,
    running: Arc<Semaphore>,
}

impl<D: Driver> Calls<D> {
    pub(super) fn new(driver: Arc<D>, settings: &CombinerSettings) -> Self {
        let capacity = Capacity {
            record_count: usize::MAX,
            size_bytes: usize::MAX,
            partition_count: settings.partitions_max,
        };
        Self { driver, poll: Poll::new(capacity), running: Arc::new(Semaphore::new(PARALLEL_MAX)) }
    }

    /// Runs a `SELECT` that returns at most one row and is safe to repeat.
    pub(super) async fn call(&self, grant: &Grant, query: String) -> Result<Columns, SinkError> {
        let admit = || async {
            // The partitions that start together join the first batch.
            yield_now().await;
            let permit = timeout(DELAY_MAX, Arc::clone(&self.running).acquire_owned()).await;
            permit.ok()?.ok().map(Arc::new)
        };
        let (_permit, place) = self.poll.gather(Offer::default(), stream::empty(), admit).await;

        let is_live = grant.lease.check().is_ok();
        let joined = match is_live.then_some(place) {
            Some(place) => place.join((grant.resource.clone(), query.clone()), None).await,
            None => Joined::Served(None),
        };
        let shared_row = match joined {
            Joined::Alone(_) => None,
            Joined::Calls(own, others) => self.run_together(grant, &own, &others).await,
            Joined::Served(row) => row,
        };
        if let Some(row) = shared_row {
            return Ok(row);
        }

        let mut rows = Box::pin(run(&*self.driver, grant, &query)).await?;
        Ok(rows.pop().unwrap_or_default())
    }

    async fn run_together(&self, grant: &Grant, own: &Query, others: &Others) -> Option<Columns> {
        // Every acquire sends the same check of privileges, which is run once.
        let mut queries = Vec::from_iter(others.iter().map(|job| &job.request).chain([own]));
        queries.sort();
        let mut texts = Vec::new();
        for (_, text) in queries {
            if !texts.contains(&text) {
                texts.push(text);
            }
        }

        // This grant limits the batch, and its errors count against no partition.
        let clock = Arc::clone(grant.lease.clock());
        let ends_at = clock.now().after(grant.lease.within(DELAY_MAX));
        let grant = Grant { lease: Lease::new(clock, ends_at, LeaseCheck::On), ..grant.clone() };

        let select = |(at, text)| format!("SELECT *, {at} FROM ({text}) AS call; ");
        let script = String::from_iter(texts.iter().enumerate().map(select));
        let rows = Box::pin(run(&*self.driver, &grant, &script)).await;
        let log = |error: &SinkError| {
            tracing::debug!(%error, "batched calls failed; retrying separately");
        };
        let rows = rows.inspect_err(log).ok()?;

        let row_of = |(_, text): &Query| {
            let number = texts.iter().position(|each| *each == text).map(|at| at.to_string());
            let mut row =
                rows.iter().find(|row| row.last() == Some(&number)).cloned().unwrap_or_default();
            row.pop();
            Some(row)
        };
        others.iter().for_each(|job| drop(job.outcome.send_replace(row_of(&job.request))));
        row_of(own)
    }
}

async fn run<D: Driver>(driver: &D, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
    let bounds = driver.statements().settings().bounds(&grant.lease);
    // Two calls on silent connections would block every acquire.
    let text = format!("{bounds}; {}; {text}", driver.statements().admit_registration());
    let reconnect = driver.statements().reconnect();
    let rows = reconnect.unless_silent(driver.run(grant, &text)).await;
    rows.inspect_err(|error| reconnect.note_refusal(error))
}
