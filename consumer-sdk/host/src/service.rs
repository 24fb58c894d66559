//! Builds a [`Service`] over lanes.

use std::time::Duration;
use std::{io, slice};

use anyhow::{Result, bail, ensure};
use tenure::backend::{
    CallLimit, Condition, Deadline, Home, RouteOptions, Sharing, maintain_metrics,
};
use tenure::sdk::sink::FenceStore;
use tenure::testing::Drill;
use tenure::{NoTx, Service, Settings, Transaction};

use crate::host::{Context, Host, Outcome};
use crate::lanes::Lanes;
use crate::pool::Terms;
use crate::postgres::{self, Postgres};
use crate::route::{Caller, LaneRoute};
use crate::sqlite::{self, Sqlite};
use crate::stall;

const METRICS_INTERVAL: Duration = Duration::from_secs(5);

/// Where the offsets are stored.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum Store {
    /// In the handler's PostgreSQL transaction.
    Postgres,
    /// The same, with connections from the user's pool.
    PostgresPool,
    /// In the handler's SQLite transaction.
    Sqlite,
    /// At the coordinator.
    Coordinator,
}

/// What to do with a service.
#[non_exhaustive]
pub enum Task {
    /// Consume until stopped.
    Run,
    /// List up to this many dead letters.
    ListLetters(u32),
    /// Retry the dead letter with this ID.
    RetryLetter(String),
    /// Retry all dead letters.
    RetryLetters,
    /// Run a drill.
    Drill(Drill),
}

/// Describes a service.
#[derive(Clone)]
pub struct Plan {
    settings: Settings,
    store: Store,
    schema: Vec<String>,
    topics: Vec<Topic>,
    outputs: Vec<String>,
    leaves_when_stalled: bool,
    terms: Terms,
}

#[derive(Clone)]
struct Topic {
    name: String,
    conditions: Vec<Condition>,
    accepts_tombstones: bool,
    may_decode_in_call: bool,
    takes_batches: bool,
    shares: Option<bool>,
    concurrency: Option<u16>,
    parallel_keys: Option<u16>,
    deadline: Option<Duration>,
}

impl Plan {
    /// Creates a plan without topics. The `schema` scripts run at startup.
    #[must_use]
    pub fn new(settings: Settings, store: Store, schema: Vec<String>) -> Self {
        Self {
            settings,
            store,
            schema,
            topics: Vec::new(),
            outputs: Vec::new(),
            leaves_when_stalled: false,
            terms: Terms::default(),
        }
    }

    /// Adds a handler. `shares` is its option to share transactions, and `concurrency` is that of its `before` step.
    pub fn add_topic(
        &mut self,
        name: String,
        headers: Vec<(String, Vec<u8>)>,
        fields: Vec<(String, String)>,
        takes_batches: bool,
        shares: Option<bool>,
        concurrency: Option<u16>,
    ) {
        let mut conditions = Vec::new();
        for (name, value) in headers {
            Condition::Header(name, vec![value]).add_to(&mut conditions);
        }
        for (path, value) in fields {
            Condition::Field(path, vec![value]).add_to(&mut conditions);
        }

        self.topics.push(Topic {
            name,
            conditions,
            accepts_tombstones: false,
            may_decode_in_call: true,
            takes_batches,
            shares,
            concurrency,
            parallel_keys: None,
            deadline: None,
        });
    }

    /// Declares that the value of the handler that was added last is optional.
    pub fn accept_tombstones(&mut self) {
        if let Some(topic) = self.topics.last_mut() {
            topic.accepts_tombstones = true;
        }
    }

    /// Declares that the decoder of the handler that was added last cannot run on that handler's lane.
    pub fn decode_separately(&mut self) {
        if let Some(topic) = self.topics.last_mut() {
            topic.may_decode_in_call = false;
        }
    }

    /// Lets up to `count` calls of the last handler run at once, each for another key.
    pub fn set_parallel_keys(&mut self, count: u16) {
        if let Some(topic) = self.topics.last_mut() {
            topic.parallel_keys = Some(count);
        }
    }

    /// Sets the deadline of the handler that was added last.
    pub fn set_deadline(&mut self, deadline: Duration) {
        if let Some(topic) = self.topics.last_mut() {
            topic.deadline = Some(deadline);
        }
    }

    /// Makes the service share one budget and one reserved connection with all others that have the same `pool`.
    ///
    /// The binding must lend that connection to whichever lane runs a [`Command::Run`](crate::Command::Run).
    pub const fn share_pool(&mut self, pool: u64) {
        self.terms.pool = Some(pool);
    }

    /// Runs up to `count` calls of `topics` at once, beside the service's other calls. These are names or patterns of handlers.
    ///
    /// # Errors
    ///
    /// If a pattern is invalid.
    pub fn limit_calls(&mut self, count: u16, topics: &[String]) -> Result<()> {
        self.terms.limit_calls(count, topics)
    }

    /// Allows publishing to a topic.
    pub fn add_output(&mut self, topic: String) {
        self.outputs.push(topic);
    }

    /// Makes the service wait for its `http_listen` address instead of failing while another process has it.
    pub const fn share_http_listen(&mut self) {
        self.settings.shares_http_listen = true;
    }

    /// As [`Service::wait_for_servers`].
    pub const fn wait_for_servers(&mut self) {
        self.settings.waits_for_servers = true;
    }

    /// Lets the service start without exactly these topics, whether or not it waits for servers.
    pub fn wait_for_topics(&mut self, topics: Vec<String>) {
        self.settings.awaited_topics = Some(topics);
    }

    /// Ends the service with [`Outcome::Stalled`] if [`Host::take`] is not called for one lease TTL.
    ///
    /// Otherwise Rust's threads keep renewing the lease while the other language is paused.
    pub const fn leave_when_stalled(&mut self) {
        self.leaves_when_stalled = true;
    }

    /// Starts a task.
    ///
    /// # Errors
    ///
    /// If the process is out of threads or file descriptors.
    pub fn start(self, task: Task) -> io::Result<Host> {
        let policy = self.stall_policy().filter(|_| matches!(task, Task::Run));

        Host::spawn(async move |context| {
            let work = Box::pin(self.perform(task, &context));
            match policy {
                Some(policy) => stall::watch(work, &context, policy).await,
                None => work.await,
            }
        })
    }

    fn stall_policy(&self) -> Option<stall::Policy> {
        if self.leaves_when_stalled {
            let after = Duration::from_millis(self.settings.lease.ttl_ms);
            return Some(stall::Policy::Leave { after });
        }

        let deadline = match self.store {
            Store::Postgres | Store::PostgresPool => self.settings.deadline(),
            Store::Sqlite | Store::Coordinator => self.settings.chosen_deadline()?,
        };
        Some(stall::Policy::Fail { deadline, owns_process: !self.settings.shares_http_listen })
    }

    async fn perform(self, task: Task, context: &Context) -> Result<Outcome> {
        match (self.store, task) {
            (Store::Postgres | Store::PostgresPool, task) => {
                let is_pool = matches!(self.store, Store::PostgresPool);
                // The owners of a drill keep their transactions open while the next one runs.
                let pool = self.terms.pool.filter(|_| matches!(task, Task::Run));
                let sink = Postgres::new(context, &self.settings, is_pool, pool)?;
                let call: Caller<postgres::Tx> = |tx, _, command| Box::pin(tx.call(command));
                Box::pin(on_database(self.service(sink, call, context), task, context)).await
            }
            (Store::Sqlite, task) => {
                let sink = Sqlite::new(context, &self.settings);
                let call: Caller<sqlite::Tx> = |tx, _, command| Box::pin(tx.call(command));
                Box::pin(on_database(self.service(sink, call, context), task, context)).await
            }
            (Store::Coordinator, Task::Run) => {
                let call: Caller<NoTx> = |tx, lanes, command| {
                    let run = tx.run().cloned();
                    Box::pin(async move { lanes.acquire().await.in_run(run).call(command).await })
                };
                let limits = self.lane_limits()?;
                run(self.service((), call, context).limit_calls(limits), context).await
            }
            (Store::Coordinator, _) => {
                bail!("dead letters and drills need handlers that take a transaction")
            }
        }
    }

    /// Limits each handler whose calls may overlap to its lanes. The wait for a lane must not count towards a deadline.
    fn lane_limits(&self) -> Result<Vec<CallLimit>> {
        let mut terms = Terms::default();
        for Topic { name, .. } in self.topics.iter().filter(|topic| topic.parallel_keys.is_none()) {
            if self.settings.parallel_partitions || self.terms.limited.contains(name) {
                terms.limit_calls(self.settings.connections_max, slice::from_ref(name))?;
            }
        }
        Ok(terms.limits)
    }

    fn service<X: Transaction>(
        self,
        sink: X::Sink,
        call: Caller<X>,
        context: &Context,
    ) -> Service<X> {
        let lane_count = self.settings.connections_max;
        let mut service =
            Service::new(self.settings.clone()).sink(sink).limit_calls(self.terms.limits);
        let has_runs = matches!(self.store, Store::Coordinator);

        for (index, topic) in self.topics.into_iter().enumerate() {
            let Topic { name, conditions, takes_batches, shares, concurrency, deadline, .. } =
                topic;
            let options = RouteOptions {
                conditions,
                accepts_tombstones: topic.accepts_tombstones,
                concurrency: concurrency.map(usize::from),
                parallel_keys: topic.parallel_keys.map(usize::from),
                takes_batches,
                deadline,
            };
            let route = LaneRoute {
                index,
                options,
                call,
                decodes_in_call: has_runs
                    && topic.may_decode_in_call
                    && !takes_batches
                    && concurrency.is_none(),
                sharing: Sharing::new(
                    shares.or(topic.parallel_keys.map(|_| false)),
                    takes_batches,
                    &self.settings,
                ),
                step_deadline: Deadline::of(&self.settings),
                decoder_lanes: Lanes::new(context, &self.settings, lane_count),
                before_lanes: Lanes::new(context, &self.settings, concurrency.unwrap_or(0)),
                handler_lanes: Lanes::new(
                    context,
                    &self.settings,
                    topic.parallel_keys.unwrap_or(lane_count),
                ),
            };
            service = service.route(name, route);
        }
        let service = self.outputs.into_iter().fold(service, Service::publishes);
        self.schema.into_iter().fold(service, Service::schema)
    }
}

async fn run<X: Transaction>(service: Service<X>, context: &Context) -> Result<Outcome> {
    context.status.get_or_init(|| service.status());
    maintain_metrics();
    // Ends with the runtime.
    tokio::spawn(async {
        loop {
            tokio::time::sleep(METRICS_INTERVAL).await;
            maintain_metrics();
        }
    });

    service.run_until(context.stopped()).await?;
    ensure!(
        !*context.has_lost_threads.borrow(),
        "all threads are lost to calls that hang beyond TENURE_CALL_DEADLINE: give blocking calls a timeout"
    );
    Ok(Outcome::Done)
}

async fn on_database<X, H>(service: Service<X>, task: Task, context: &Context) -> Result<Outcome>
where
    X: Transaction<Home = H>,
    H: Home<Tx = X, Sink = H> + FenceStore,
{
    let stops_gracefully = matches!(task, Task::Run);
    let work = async {
        Ok(match task {
            Task::Run => run(service, context).await?,
            Task::ListLetters(limit) => {
                Outcome::Letters(service.dead_letters().await?.list(limit).await?)
            }
            Task::RetryLetter(id) => {
                service.dead_letters().await?.retry(&id).await?;
                Outcome::Done
            }
            Task::RetryLetters => {
                Outcome::Retried(service.dead_letters().await?.retry_all().await?)
            }
            Task::Drill(drill) => {
                Outcome::Drilled(drill.run(service).await.or_else(anyhow::Error::downcast)?)
            }
        })
    };

    tokio::select! {
        outcome = Box::pin(work) => outcome,
        () = context.stopped(), if !stops_gracefully => Ok(Outcome::Done),
    }
}
