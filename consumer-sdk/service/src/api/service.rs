//! Describes a service.

mod background;
mod blocked;
mod failure;
mod run;

use std::fmt;
use std::sync::Arc;

use anyhow::{Result, bail};
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::source::RecordSource;

use crate::api::dead_letters::DeadLetters;
use crate::api::handler::{Call, Handler, TypedRoute};
use crate::api::message::Message;
use crate::api::metrics::Metrics;
use crate::api::probes::{self, SharedState, Status};
use crate::api::topic::Topic;
use crate::deadline::Deadline;
use crate::home::{Home, Transaction};
use crate::outbox::Outbox;
use crate::route::Route;
use crate::route::sharing::Sharing;
use crate::route::table::{Added, Routes};
use crate::settings::Settings;
use crate::startup;
use crate::startup::identity::check_sink;
use crate::turns::CallLimit;
use crate::worker::Worker;

type Builder = ConsumerBuilder<CoordinatorOffsets>;

/// A group member that runs handlers in fenced transactions of type `X`, with shared state `S`.
#[must_use = "a service does nothing until it is run"]
pub struct Service<X: Transaction, S = ()> {
    pub(crate) plan: Plan<X>,
    state: S,
}

/// A service without its state, which the handlers hold.
pub(crate) struct Plan<X: Transaction> {
    pub(crate) settings: Settings,
    pub(crate) routes: Vec<Added<X>>,
    /// A topic whose batch handler must not share transactions, which is a contradiction.
    unshared_batches: Option<String>,
    call_limits: Vec<CallLimit>,
    outputs: Vec<String>,
    schema: Vec<String>,
    sink: Option<X::Sink>,
    /// Whether `sink` must lead to the database of the settings' URL, as in a drill.
    pub(crate) is_bound_to_url: bool,
    source: Option<Arc<dyn RecordSource>>,
    configure: Vec<Box<dyn FnOnce(Builder) -> Builder + Send>>,
    state: SharedState,
}

impl<X: Transaction> Service<X> {
    /// Creates a member of `group` with [`Settings::from_env`].
    ///
    /// # Errors
    ///
    /// Lists every invalid variable.
    pub fn from_env(group: &str) -> Result<Self> {
        Settings::from_env(group).map(Self::new)
    }

    /// Creates a service with the given settings.
    pub fn new(settings: Settings) -> Self {
        let plan = Plan {
            settings,
            routes: Vec::new(),
            unshared_batches: None,
            call_limits: Vec::new(),
            outputs: Vec::new(),
            schema: Vec::new(),
            sink: None,
            is_bound_to_url: false,
            source: None,
            configure: Vec::new(),
            state: Arc::default(),
        };
        Self { plan, state: () }
    }
}

impl<X: Transaction, S: Clone + Send + Sync + 'static> Service<X, S> {
    /// Sets the third argument of the handlers that are added afterwards. It is cloned for each call.
    pub fn with_state<N>(self, state: N) -> Service<X, N> {
        Service { plan: self.plan, state }
    }

    /// Calls `handler` for each message of `topic`, one at a time, and each in its own transaction.
    pub fn on<T, B, A>(
        self,
        topic: impl Into<Topic<T, B>>,
        handler: impl for<'a> Handler<'a, Message<T, B>, X, S, A>,
    ) -> Self
    where
        T: Send + Sync + 'static,
        B: Send + Sync + 'static,
    {
        let (topic, state) = (topic.into(), self.state.clone());
        let call = Call::PerMessage(Box::new(move |input, tx| handler.call(input, tx, &state)));
        let shares = topic.shares.or(topic.options.parallel_keys.map(|_| false));
        let sharing = Sharing::new(shares, false, &self.plan.settings);
        let deadline = Deadline::of(&self.plan.settings);
        self.route(topic.name.clone(), TypedRoute { topic, call, sharing, deadline })
    }

    /// Calls `handler` for each batch. A batch is never empty, and may hold messages of several partitions.
    pub fn on_batch<T, B, A>(
        mut self,
        topic: impl Into<Topic<T, B>>,
        handler: impl for<'a> Handler<'a, Vec<Message<T, B>>, X, S, A>,
    ) -> Self
    where
        T: Send + Sync + 'static,
        B: Send + Sync + 'static,
    {
        let (mut topic, state) = (topic.into(), self.state.clone());
        topic.options.takes_batches = true;
        let call = Call::PerBatch(Box::new(move |input, tx| handler.call(input, tx, &state)));
        if topic.shares == Some(false) {
            self.plan.unshared_batches = Some(topic.name.clone());
        }
        let sharing = Sharing::new(None, true, &self.plan.settings);
        let deadline = Deadline::of(&self.plan.settings);
        self.route(topic.name.clone(), TypedRoute { topic, call, sharing, deadline })
    }

    /// Adds the handler of a language binding.
    #[doc(hidden)]
    pub fn route(mut self, topic: String, route: impl Route<X>) -> Self {
        self.plan.routes.push((topic, Arc::new(route)));
        self
    }

    /// Replaces the service's one call at a time for the topics of `limits`. For a language binding.
    #[doc(hidden)]
    pub fn limit_calls(mut self, limits: Vec<CallLimit>) -> Self {
        self.plan.call_limits.extend(limits);
        self
    }

    /// Allows [publishing](crate::Publish) to `topic`, and makes this service relay its records. PostgreSQL only.
    pub fn publishes(mut self, topic: impl Into<String>) -> Self {
        self.plan.outputs.push(topic.into());
        self
    }

    /// Runs SQL at every start, as a convenience for first tables. It has about 10 s, so later changes belong in a migration.
    pub fn schema(mut self, script: impl Into<String>) -> Self {
        self.plan.schema.push(script.into());
        self
    }

    /// Uses a sink that is already connected instead of `DATABASE_URL`, for example one over your own pool.
    ///
    /// For handlers that take `adapter::Tx`, pass the pool itself, and set `DATABASE_URL` too.
    pub fn sink(mut self, sink: X::Sink) -> Self {
        self.plan.sink = Some(sink);
        self
    }

    /// Reads from `source`, for example a `KafkaSource` with an OAuth token provider.
    pub fn source(mut self, source: impl RecordSource) -> Self {
        self.plan.source = Some(Arc::new(source));
        self
    }

    /// Changes settings of the underlying consumer, such as its weight or labels. They take precedence over [`Settings`].
    pub fn configure(mut self, change: impl FnOnce(Builder) -> Builder + Send + 'static) -> Self {
        self.plan.configure.push(Box::new(change));
        self
    }

    /// Returns `/ready`, `/live` and `/metrics` for an existing server on axum 0.8.
    ///
    /// Installs a recorder for `metrics` 0.24. If the application already has one, that receives the metrics and
    /// `/metrics` is omitted. With other versions or libraries, use [`Service::status`] and [`Service::metrics`].
    pub fn router<R>(&self) -> axum::Router<R> {
        probes::router(Arc::clone(&self.plan.state))
    }

    /// Starts recording metrics, and returns a handle that renders them for any web framework and metrics library.
    ///
    /// If the application installs a recorder of `metrics` 0.24, it must do so first.
    pub fn metrics(&self) -> Metrics {
        Metrics::start()
    }

    /// Returns a handle that reports the service's readiness, and the error that has ended it.
    pub fn status(&self) -> Status {
        Status(Arc::clone(&self.plan.state))
    }

    /// Runs until SIGTERM or SIGINT. Unless a `tracing` subscriber is set, logs to standard error as `TENURE_LOG` or
    /// `RUST_LOG` selects.
    ///
    /// The process exits with 1 if all threads of the runtime are blocked beyond the [deadline](Settings::call_deadline) of a
    /// handler.
    ///
    /// # Errors
    ///
    /// As [`Service::run_until`].
    pub async fn run(self) -> Result<()> {
        let had_log = tracing::dispatcher::has_been_set();
        run::start_log()?;

        // Reading the file warns of its ignored properties, and the first time nothing was logged.
        if let Some(file) = self.plan.settings.kafka_file.as_ref().filter(|_| !had_log) {
            drop(tenure_kafka::ServiceProperties::from_file(file.as_ref()));
        }

        let deadline = self.plan.settings.handler_deadline(X::Home::ABILITIES);
        let _watchdog = deadline.map(blocked::exit_when_blocked).transpose()?;
        self.run_until(run::termination()?).await
    }

    /// Runs until `shutdown` completes, then commits what is in progress and leaves the group.
    ///
    /// # Errors
    ///
    /// A startup check failed, or the coordinator ended the membership. Handler errors and later outages are retried.
    pub async fn run_until(self, shutdown: impl Future<Output = ()> + Send) -> Result<()> {
        self.plan.run(Box::pin(shutdown)).await
    }

    /// Connects to the database to list or retry dead letters, instead of running the service.
    ///
    /// # Errors
    ///
    /// If the database is not usable.
    pub async fn dead_letters(self) -> Result<DeadLetters<X>> {
        let coordinator = self.plan.settings.chosen_coordinator();
        Ok(DeadLetters { worker: self.plan.into_worker().await?, coordinator })
    }
}

impl<X: Transaction> Plan<X> {
    /// Connects to the database only.
    pub(crate) async fn into_worker(self) -> Result<Worker<X>> {
        let (routes, outbox) = self.validate()?;
        let needs_check = self.is_bound_to_url && self.sink.is_some() && !X::SINK_NEEDS_URL;
        let home = startup::connect_home::<X>(self.sink, &self.settings).await?;
        if needs_check {
            Box::pin(check_sink::<X>(&home, &self.settings)).await?;
        }

        let home = startup::prepare_home(home, &self.schema, &outbox, &self.settings).await?;
        startup::outbox::install(&home, &outbox, &self.settings).await?;
        startup::keys::install(&home, routes.parallel_keys_max(), &self.settings).await?;
        Ok(Worker::new(home, routes, &self.settings).publishing(outbox))
    }

    fn validate(&self) -> Result<(Routes<X>, Outbox)> {
        if let Some(topic) = &self.unshared_batches {
            bail!(
                "topic {topic}: a batch is one transaction; use `on`, or remove share_transactions(false)"
            );
        }

        let outbox = Outbox::parse(&self.settings.group, &self.outputs)?;
        let written = outbox.topics().chain(&self.settings.dead_letter_topic).cloned().collect();
        let routes = Routes::new(&self.routes, written)?;

        startup::keys::check_home::<X::Home>(routes.parallel_keys_max())?;
        startup::outbox::check_home::<X::Home>(&outbox)?;
        startup::letter_topic::validate(&self.settings, X::Home::ABILITIES, &routes.named())?;
        Ok((routes, outbox))
    }
}

impl<X: Transaction, S> fmt::Debug for Service<X, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("settings", &self.plan.settings).finish_non_exhaustive()
    }
}
