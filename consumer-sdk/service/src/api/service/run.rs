//! Starts and stops a service.

use std::io::{self, ErrorKind, IsTerminal, stderr};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use axum::Router;
use futures::future::BoxFuture;
use tenure_kafka::{KafkaMirror, KafkaSource};
use tenure_sdk::consumer::local::ReadFences;
use tenure_sdk::model::TopicName;
use tenure_sdk::source::RecordSource;
use tenure_sdk::{Backoff, Consumer, ErrorPolicy};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tracing_subscriber::EnvFilter;

use super::background::Background;
use super::{Builder, Plan, failure};
use crate::api::probes;
use crate::home::{Home, Transaction};
use crate::resume::resumable;
use crate::settings::{CONTINUE_FOR, SILENCE_MAX, Settings};
use crate::startup;
use crate::startup::policy::PolicyInputs;
use crate::startup::position::Sibling;
use crate::worker::orphans::Orphans;
use crate::worker::{Worker, letters};

/// Pauses between the retries of a failing handler.
const RETRIES: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };

/// How long a move waits beyond the deadline of a call, for its commit and callbacks.
const COMMIT_ALLOWANCE: Duration = Duration::from_secs(10);

/// Memory for the fetched records of all partitions.
const READ_AHEAD_BYTES: usize = 32 * 1024 * 1024;

/// A test that creates a topic should not wait long for it.
const LOCAL_TOPICS_INTERVAL: Duration = Duration::from_secs(1);

/// How often a shared address for the probes is tried again.
const LISTEN_PAUSE: Duration = Duration::from_secs(1);

impl<X: Transaction> Plan<X> {
    pub(super) async fn run(self, shutdown: BoxFuture<'_, ()>) -> Result<()> {
        let group = self.settings.group.clone();
        let state = Arc::clone(&self.state);
        failure::forget(&group);

        let result = self.serve(shutdown).await;
        if let Err(error) = &result {
            let cause = state.failure.get_or_init(|| format!("{error:#}"));
            failure::repeat(group, cause.clone());
        }
        result
    }

    fn serve(self, mut shutdown: BoxFuture<'_, ()>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.settings.warn_of_unknown_variables();
            let shutdown_timeout = self.settings.shutdown_timeout;
            let is_local = self.settings.local;
            let _server = serve_probes(&self.settings, &self.state).await?;

            let (consumer, worker, background, _sibling) = tokio::select! {
                started = self.start() => started?,
                () = &mut shutdown => return Ok(()),
            };

            let stopper = consumer.stopper();
            let read_fences = is_local.then(|| fence_reader(&worker));
            let serve = move |owned| resumable(Box::pin(Arc::clone(&worker).serve(owned)));
            let mut running = match read_fences {
                Some(read_fences) => consumer.run_local(read_fences, serve),
                None => Box::pin(consumer.run(serve)),
            };

            tokio::select! {
                ended = &mut running => return Ok(ended.map(drop)?),
                () = shutdown => stopper.stop(shutdown_timeout),
            }

            let stopped = running.await?;
            background.stop().await;
            if !stopped.clean {
                tracing::warn!(
                    stopped.handlers_aborted,
                    "shutdown timed out; uncommitted records will be retried"
                );
            }
            Ok(())
        })
    }

    async fn start(
        self,
    ) -> Result<(Consumer<<X::Home as Home>::Sink>, Arc<Worker<X>>, Background, Arc<Sibling>)> {
        let (routes, outbox) = self.validate()?;
        let Self { mut settings, schema, sink, source, configure, state, call_limits, .. } = self;
        settings.started_at = Some(Instant::now());
        let topics = routes.named();
        let pattern = routes.pattern();
        settings.has_one_topic = topics.len() == 1 && pattern.is_none();
        let is_kafka = source.is_none();
        settings.has_parallel_keys = routes.parallel_keys_max().is_some();
        let source = source.map_or_else(|| kafka_source(&settings), Ok)?;
        ensure!(!settings.coordinators.is_empty(), "no coordinator is set");

        let open_home = Box::pin(startup::open_home::<X>(sink, &schema, &outbox, &settings));
        let check_kafka = async {
            tokio::try_join!(
                Box::pin(startup::check_inputs(&*source, &topics, &settings)),
                Box::pin(startup::list_matches(&*source, pattern.as_ref(), &settings)),
                Box::pin(startup::outbox::open_outputs(&*source, &outbox, &settings)),
                Box::pin(startup::letter_topic::open(&settings)),
            )
        };
        let (home, (missing, matched, outputs, letter_topic)) = if settings.local {
            // The database comes first, because a service that it refuses must create no topic.
            startup::local::announce::<X::Home>(&settings);
            let home = open_home.await?;
            let written = outbox.topics().chain(&settings.dead_letter_topic);
            let all_topics = topics.iter().chain(written).cloned().collect();
            startup::local::request_topics(all_topics, &settings).await;
            (home, check_kafka.await?)
        } else {
            let check_coordinator = Box::pin(startup::check_coordinator(&settings));
            let (home, kafka, ()) = tokio::try_join!(open_home, check_kafka, check_coordinator)?;
            (home, kafka)
        };

        let limits = outputs.iter().map(|output| (output.topic.to_string(), output.limits));
        let outbox = outbox.with_limits(limits);
        startup::outbox::install(&home, &outbox, &settings).await?;
        Box::pin(startup::outbox::check_partitioner(&home, &outbox, &settings)).await?;
        if settings.local {
            startup::local::name_outbox(&home, &outbox, &settings).await?;
        }
        startup::keys::install(&home, routes.parallel_keys_max(), &settings).await?;
        startup::exposure::warn(&home).await;
        let read = matched.as_ref().unwrap_or(&topics);
        let sibling = Sibling::announce(&settings.group, read);
        let builder = builder(&settings, topics.clone(), Arc::clone(&source))?;
        let decide = startup::position::decide(builder, &home, &source, is_kafka, read, &settings);
        let builder = Box::pin(decide).await?;
        tracing::info!(group = %settings.group, "startup checks passed");

        let orphans = Orphans::new(source, &settings);
        let awaited = topics.iter().filter(|topic| settings.awaits(topic)).cloned().collect();
        let mut builder = builder.hand_over(true).await_topics(awaited, missing);
        for (name, selects) in routes.named_patterns() {
            builder = builder.topics_where_named(name, selects);
        }
        let call_max = routes.deadline_max(settings.deadline()).saturating_add(COMMIT_ALLOWANCE);
        builder = builder.drain_time(call_max.max(settings.shutdown_timeout));
        builder = builder.declare_types(routes.declared_types());
        if settings.second_opinion {
            builder = builder.second_opinion(routes.selection());
        }
        if !routes.has_before_step() {
            builder = builder.continue_by_default(CONTINUE_FOR);
        }
        let builder = configure.into_iter().fold(builder, |builder, change| change(builder));
        let mut consumer = home.attach(builder).build()?;
        if !settings.report_records {
            consumer.withhold_details();
        }

        let policy = PolicyInputs {
            settings: &settings,
            policy: consumer.failure_policy(),
            abilities: X::Home::ABILITIES,
            has_before_step: routes.has_before_step(),
        };
        tracing::info!(group = %settings.group, "{}", policy.describe());
        state.readiness.get_or_init(|| consumer.readiness());

        let mut worker = Worker::new(home, routes, &settings).publishing(outbox);
        worker.limit_calls(call_limits);
        if let Some(topic) = letter_topic {
            worker.send_letters_to(topic, &settings);
        }
        worker.report_to(consumer.reporter());
        let worker = Arc::new(worker);
        if let Some(store) = letters::store(&worker, &settings) {
            consumer.set_letter_store(store);
        }
        let background = Background::start(&worker, outputs, consumer.inspector(), orphans)?;
        Ok((consumer, worker, background, sibling))
    }
}

/// `None` if the home stores no fences.
fn fence_reader<X: Transaction>(worker: &Arc<Worker<X>>) -> Option<ReadFences> {
    let worker = X::Home::ABILITIES.stores_records.then(|| Arc::clone(worker))?;
    Some(Box::new(move || {
        let worker = Arc::clone(&worker);
        Box::pin(async move { startup::local::read_fences(&worker.home, &worker.group).await })
    }))
}

fn kafka_source(settings: &Settings) -> Result<Arc<dyn RecordSource>> {
    ensure!(
        !settings.kafka.bootstrap.is_empty(),
        "no Kafka brokers are set: set KAFKA_BOOTSTRAP, or KAFKA_CONFIG to a file with bootstrap.servers"
    );

    Ok(Arc::new(KafkaSource::with_budget(settings.kafka.clone(), READ_AHEAD_BYTES)?))
}

fn builder(
    settings: &Settings,
    topics: Vec<TopicName>,
    source: Arc<dyn RecordSource>,
) -> Result<Builder> {
    let mut builder =
        Consumer::builder(settings.group.clone(), topics, source, settings.coordinators.clone())
            .credentials(settings.credentials.clone())
            .lease(settings.lease)
            .lease_check(settings.lease_check)
            .reset_policy(settings.reset_policy)
            .on_error(ErrorPolicy::retry(u32::MAX, RETRIES));

    if !settings.has_lease_ttl && settings.lease == tenure_sdk::model::LeaseSettings::default() {
        builder = builder.silence_max_by_default(SILENCE_MAX);
    }
    if settings.local {
        builder = builder.topics_interval(LOCAL_TOPICS_INTERVAL);
    }
    builder = settings.consumer.clone().apply(builder);
    for (name, value) in &settings.labels {
        builder = builder.label(name.clone(), value);
    }
    if let Some(instance) = &settings.instance_id {
        builder = builder.instance_id(instance.clone());
    }
    if let Some(group) = &settings.mirror {
        builder = builder.mirror(Arc::new(KafkaMirror::new(&settings.kafka, group)?));
    }
    Ok(builder)
}

/// Serves the probes, if an address is set, until the result is dropped.
async fn serve_probes(
    settings: &Settings,
    state: &probes::SharedState,
) -> Result<JoinSet<io::Result<()>>> {
    let mut server = JoinSet::new();
    let Some(address) = settings.http_listen else { return Ok(server) };
    let router = probes::router(Arc::clone(state));

    match TcpListener::bind(address).await {
        Ok(listener) => {
            tracing::info!(address = %listener.local_addr()?, "serving probes and metrics");
            server.spawn(axum::serve(listener, router).into_future());
        }
        Err(error) if error.kind() == ErrorKind::AddrInUse && settings.shares_http_listen => {
            tracing::warn!(%address, "another process listens on TENURE_HTTP_LISTEN; waiting for it to end");
            server.spawn(serve_when_free(address, router));
        }
        Err(error) => {
            return Err(error).context(format!("cannot listen on {address} (TENURE_HTTP_LISTEN)"));
        }
    }
    Ok(server)
}

async fn serve_when_free(address: SocketAddr, router: Router) -> io::Result<()> {
    loop {
        tokio::time::sleep(LISTEN_PAUSE).await;
        if let Ok(listener) = TcpListener::bind(address).await {
            tracing::info!(%address, "serving probes and metrics");
            return axum::serve(listener, router).await;
        }
    }
}

pub(super) fn start_log() -> Result<()> {
    if tracing::dispatcher::has_been_set() {
        return Ok(());
    }

    let variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
    let given = variable("TENURE_LOG").or_else(|| variable("RUST_LOG"));
    let filter = EnvFilter::try_new(given.as_deref().unwrap_or("info"));
    let filter = filter.context("invalid filter in TENURE_LOG or RUST_LOG")?;

    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(stderr);
    // Fails only if the application has just set a logger.
    drop(log.with_ansi(stderr().is_terminal()).try_init());
    Ok(())
}

pub(super) fn termination() -> Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("shutting down");
    })
}
