//! Combines the writes and registrations of many partitions into shared transactions.
//!
//! A transaction of several partitions reports no error to anyone. If it fails, each partition repeats its write alone, and
//! only that result counts.

mod calls;
mod contention;
mod exposure;
mod left_locks;
mod markers;
mod runner;
mod runs;
mod tickets;
mod writes;

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tenure_model::{NextOffset, TopicName};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::poll::Place;
use tenure_sdk::sink::{
    BoxError, CallLimits, ErrorClass, FenceRow, FenceStore, Share, SinkError, StoredLeaderEpoch,
    Takeover, WriteAtOnce,
};
use tokio::sync::Semaphore;

use self::calls::Calls;
pub use self::tickets::Ticket;
use self::writes::{Write, Writes};
use crate::driver::Driver;
use crate::settings::TIMEOUT_MIN;
use crate::statements::{Columns, Holder, Move, Statements, describe_protected_holder, fence_row};

/// How long a registration waits for a holder that this role may not end. A working one commits in that time.
const PROTECTED_WAIT: Duration = Duration::from_millis(500);

/// Settings of a [`Combiner`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CombinerSettings {
    /// Maximum number of partitions in one transaction, all of one topic; 1 disables sharing. Default 64, PostgreSQL's
    /// `max_locks_per_transaction`.
    pub partitions_max: usize,
    /// Maximum number of records in a shared transaction. Default 500.
    pub records_max: usize,
    /// How long a write waits for those of other partitions. Default 10 ms.
    pub wait: Duration,
    /// How many shared transactions of a topic run in parallel under a backlog. One that has waited for 2 s starts
    /// regardless. Default 8.
    pub parallel_max: u16,
}

impl Default for CombinerSettings {
    fn default() -> Self {
        Self {
            partitions_max: 64,
            records_max: 500,
            wait: Duration::from_millis(10),
            parallel_max: 8,
        }
    }
}

/// One partition's share of a transaction.
#[derive(Debug)]
pub struct Part<T> {
    data: T,
    record_count: usize,
    is_urgent: bool,
    is_own: bool,
    /// The limits of a service's call.
    #[doc(hidden)]
    pub call: Option<CallLimits>,
    /// Whether the handler has left callbacks. They make the commit durable, and end a run.
    #[doc(hidden)]
    pub has_callbacks: fn(&T) -> bool,
    /// Called with the data of all parts if the commit finds that a handler has ended an unprotected transaction.
    #[doc(hidden)]
    pub on_unfenced: fn(&[&T]),
    /// Returns, after the handler, the offset of an own write that follows at once with the same ticket and limits.
    #[doc(hidden)]
    pub following: fn(&T) -> Option<NextOffset>,
    /// The ticket that a service has taken. The service repeats a shared write that fails.
    #[doc(hidden)]
    pub ticket: Option<Arc<Ticket>>,
    /// The service's place in a poll.
    #[doc(hidden)]
    pub place: Option<Place>,
}

impl<T> Part<T> {
    /// Wraps the `data` that the handler receives for `record_count` records.
    pub const fn new(data: T, record_count: usize) -> Self {
        Self {
            data,
            record_count,
            is_urgent: false,
            is_own: false,
            call: None,
            has_callbacks: |_| false,
            on_unfenced: |_| {},
            following: |_| None,
            ticket: None,
            place: None,
        }
    }

    /// Sets whether the write skips [`CombinerSettings::wait`], for example because more records are waiting.
    #[must_use]
    pub fn urgent(self, is_urgent: bool) -> Self {
        Self { is_urgent, ..self }
    }

    /// Sets whether the write has a transaction of its own, which no other write's failure or delay interrupts.
    #[must_use]
    pub fn own(self, is_own: bool) -> Self {
        Self { is_own, ..self }
    }

    fn has_callbacks(&self) -> bool {
        (self.has_callbacks)(&self.data)
    }
}

type Handler<X, T> =
    dyn for<'a> Fn(&'a mut X, &'a [&'a T]) -> BoxFuture<'a, Result<(), BoxError>> + Send + Sync;

/// A PostgreSQL home whose partitions share transactions. Cheap to clone.
///
/// Pass it to `ConsumerBuilder::home`, and call `writer.write(Part::new(data, count), next)` for each batch. Members with
/// and without a combiner can share a group.
pub struct Combiner<D: Driver, T> {
    driver: Arc<D>,
    calls: Arc<Calls<D>>,
    writes: Arc<Writes<D, T>>,
    /// One registration at a time waits for a holder that this role may not end.
    protected_turn: Arc<Semaphore>,
    /// Whether the table of markers has been found.
    has_markers: Arc<AtomicBool>,
}

impl<D: Driver, T: Send + Sync + 'static> Combiner<D, T> {
    /// Creates a combiner whose `handler` writes the data of one or more partitions. After a rollback the handler is
    /// called again with the same data.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] if a limit is 0 or the sink's fencing is off.
    pub fn new<F>(driver: D, settings: CombinerSettings, handler: F) -> Result<Self, SinkError>
    where
        F: for<'a> Fn(&'a mut D::Transaction, &'a [&'a T]) -> BoxFuture<'a, Result<(), BoxError>>
            + Send
            + Sync
            + 'static,
    {
        if settings.partitions_max == 0 || settings.records_max == 0 || settings.parallel_max == 0 {
            let problem = "partitions_max, records_max and parallel_max must be at least 1";
            return Err(SinkError::Misconfigured(problem.into()));
        }
        if driver.statements().settings().dangerously_without_fencing {
            let problem = "a combiner always checks epochs: unset dangerously_without_fencing";
            return Err(SinkError::Misconfigured(problem.into()));
        }

        let driver = Arc::new(driver);
        Ok(Self {
            calls: Arc::new(Calls::new(Arc::clone(&driver), &settings)),
            writes: Arc::new(Writes::new(Arc::clone(&driver), settings, Box::new(handler))),
            driver,
            protected_turn: Arc::new(Semaphore::new(1)),
            has_markers: Arc::default(),
        })
    }

    /// The underlying sink.
    #[must_use]
    pub fn driver(&self) -> &D {
        &self.driver
    }

    /// Waits until a transaction of `topic` may start.
    #[doc(hidden)]
    pub async fn take_ticket(&self, topic: &TopicName, is_shared: bool) -> Arc<Ticket> {
        self.writes.tickets.take(topic, is_shared).await
    }

    /// The pool's budget.
    #[doc(hidden)]
    #[must_use]
    pub fn share(&self) -> &Share {
        &self.writes.tickets.share
    }

    /// Ends the server's session of a transaction that was given up.
    ///
    /// The server does not notice a closed connection during a statement, nor a silent one at all.
    #[doc(hidden)]
    pub async fn end_session(&self, holder: Holder<'_>) -> Result<(), SinkError> {
        let grant = holder.grant;
        self.statements().stored_leaders().forget(grant);

        let end = match holder.marker {
            Some(_) => self.statements().end_call(holder),
            None => self.statements().end_session(grant),
        };
        let text = format!("{}; {end}", self.statements().settings().bounds(&grant.lease));
        self.driver.run(grant, &text).await.map(drop)
    }

    /// Registers a grant whose fence another session holds.
    async fn displace(&self, grant: &Grant) -> Result<Columns, SinkError> {
        let statements = self.statements();
        let holder = match self.calls.call(grant, statements.select_protected_holder(grant)).await {
            Err(error @ SinkError::Transient { .. }) => return Err(error),
            holder => holder.unwrap_or_default(),
        };
        let Some(problem) = describe_protected_holder(&holder) else {
            let register = statements.register(grant, statements.settings().patience);
            return self.calls.call(grant, register).await;
        };

        // A suspended holder stays until its deadline. Waiting for it would take the reserved connections from the relay.
        let _turn = self.protected_turn.acquire().await;
        let mut timeouts = statements.settings().timeouts(&grant.lease, None);
        timeouts.statement = Some(PROTECTED_WAIT);
        let register = statements.register(grant, TIMEOUT_MIN);
        let text =
            format!("{}; {}; {register}", timeouts.to_sql(), statements.admit_registration());

        match self.driver.run(grant, &text).await {
            Err(SinkError::Transient { .. }) => {
                tenure_sdk::warn_or_count!(
                    grant.group.as_str(), "cannot evict the previous owner", problem,
                    topic = %grant.topic, partition = %grant.partition.index
                );
                Err(SinkError::transient(problem))
            }
            rows => Ok(rows?.pop().unwrap_or_default()),
        }
    }

    fn statements(&self) -> &Statements {
        self.driver.statements()
    }
}

impl<D: Driver, T> Clone for Combiner<D, T> {
    fn clone(&self) -> Self {
        Self {
            driver: Arc::clone(&self.driver),
            calls: Arc::clone(&self.calls),
            writes: Arc::clone(&self.writes),
            protected_turn: Arc::clone(&self.protected_turn),
            has_markers: Arc::clone(&self.has_markers),
        }
    }
}

impl<D: Driver, T> fmt::Debug for Combiner<D, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Combiner").finish_non_exhaustive()
    }
}

/// `begin` and `commit` only move the offset. Data goes through [`WriteAtOnce`].
impl<D: Driver, T: Send + Sync + 'static> FenceStore for Combiner<D, T> {
    type Transaction = ();

    fn name(&self) -> &str {
        &self.statements().settings().name
    }

    fn takeover(&self) -> Takeover {
        self.statements().settings().takeover()
    }

    async fn make_ready(&self) {
        // A session's first write takes 10 ms longer, because it compiles the function.
        self.driver.warm_up(&self.statements().move_only(&[])).await;
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        self.driver.class_of(error)
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        let statements = self.statements();
        let text = format!("{}; {}", statements.check_access(grant), statements.move_only(&[]));
        self.driver.run(grant, &text).await.map(drop)
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        self.statements().stored_leader_epoch(grant, |query| self.calls.call(grant, query)).await
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        self.statements().stored_leaders().forget(grant);
        let mut columns = self.calls.call(grant, self.statements().register_if_free(grant)).await?;
        if columns.is_empty() {
            columns = Box::pin(self.displace(grant)).await?;
        }

        let row = fence_row(&columns)?;
        row.ok_or_else(|| SinkError::Misconfigured("the registration returned no row".into()))
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        let query = self.statements().settings().fence().read(grant.resource.as_str());
        fence_row(&self.calls.call(grant, query).await?)
    }

    async fn begin(&self, grant: &Grant) -> Result<((), Option<FenceRow>), SinkError> {
        Ok(((), self.read(grant).await?))
    }

    async fn commit(
        &self,
        grant: &Grant,
        (): (),
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let to = Move { grant, sequence: row.sequence, next };

        // An operator wants the records from `next` on again, including those that are finished beyond the offset.
        if row.next_offset.is_none_or(|offset| next < offset) && self.has_markers(grant).await? {
            let moved = Box::pin(self.driver.run(grant, &self.statements().move_back(to))).await;
            return moved.map(drop).map_err(SinkError::in_doubt);
        }

        let query = self.statements().move_only(&[to]);
        // Even a refusal is in doubt: the shared attempt before it may have been applied.
        match self.calls.call(grant, query).await {
            Ok(_) => Ok(()),
            Err(error) => Err(error.in_doubt()),
        }
    }

    async fn settle(&self, grant: &Grant, sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        self.statements().stored_leaders().forget(grant);
        let mut rows = self.driver.run(grant, &self.statements().settle(grant, sequence)).await?;
        fence_row(&rows.pop().unwrap_or_default())
    }
}

impl<D: Driver, T: Send + Sync + 'static> WriteAtOnce for Combiner<D, T> {
    type Data<'d> = Part<T>;

    async fn write(
        &self,
        grant: &Grant,
        row: &FenceRow,
        mut part: Self::Data<'_>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let ticket = part.ticket.take();
        let place = part.place.take();
        let write = Arc::new(Write { grant: grant.clone(), sequence: row.sequence, next, part });

        match ticket {
            Some(ticket) => self.writes.write_admitted(write, &ticket, place).boxed().await,
            None => self.writes.write(write).boxed().await,
        }
    }
}
