//! The log on standard error: what is in it, and how a running node is made to tell more.

mod queue;

use std::io::IsTerminal as _;

use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::{EnvFilter, reload};

use self::queue::Queue;
use crate::commands::Command;

/// What a node tells after SIGUSR1.
const MORE: &str = "info,openraft=error,tenure_coordinator=debug";

/// The log of this process, once it is started.
pub(crate) struct Log {
    usual: String,
    set: Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>,
}

/// Starts the log; `TENURE_LOG` chooses what is in it (default: `info` for processes that run on, else `warn`).
pub(crate) fn start(command: &Command) -> (Log, Option<Queue>) {
    let (default, json) = if let Command::Serve(args) = command {
        ("info,openraft=error", args.log_json)
    } else if matches!(command, Command::DemoWorker(_)) {
        ("info", false)
    } else if matches!(command, Command::Demo(_)) {
        // A demo that times out also stops its broker, whose clients would bury the cause under their errors.
        ("warn,librdkafka=off,rdkafka=off,tenure_kafka=off,tenure_sdk=error", false)
    } else if matches!(command, Command::Playground(_)) {
        // The archiver runs in this process, and is meant to lose its coordinators.
        ("warn,librdkafka=off,tenure_sdk=error", false)
    } else if matches!(command, Command::ReportLag(_)) {
        // What the Kafka client says of brokers that are away would be all that is left in it.
        ("warn,tenure::commands::report_lag=info,librdkafka=off", false)
    } else {
        // What Kafka's client meets is in the error of the command.
        ("warn,librdkafka=off", false)
    };
    let given = std::env::var("TENURE_LOG").ok();
    let given = given.filter(|given| EnvFilter::try_new(given).is_ok());
    let usual = given.unwrap_or_else(|| default.to_owned());
    let queue = matches!(command, Command::Serve(_)).then(Queue::start);
    let writer = queue.as_ref().map_or_else(|| BoxMakeWriter::new(std::io::stderr), Queue::writer);
    let log = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(&usual))
        .with_writer(writer)
        .with_ansi(std::io::stderr().is_terminal());
    if json {
        let log = log.json().with_filter_reloading();
        let handle = log.reload_handle();
        log.init();
        (Log { usual, set: Box::new(move |filter| handle.reload(filter)) }, queue)
    } else {
        let log = log.with_filter_reloading();
        let handle = log.reload_handle();
        log.init();
        (Log { usual, set: Box::new(move |filter| handle.reload(filter)) }, queue)
    }
}

impl Log {
    /// Each SIGUSR1 switches between the usual log and one with the coordinator's debug lines.
    pub(crate) async fn switch_when_asked(self) {
        let Ok(mut asked) = signal(SignalKind::user_defined1()) else { return };
        let mut has_more = false;
        while asked.recv().await.is_some() {
            has_more = !has_more;
            let level = if has_more { MORE } else { &self.usual };
            match (self.set)(EnvFilter::new(level)) {
                Ok(()) => tracing::info!(level, "the log was switched by SIGUSR1"),
                Err(error) => tracing::warn!(%error, "the log cannot be switched"),
            }
        }
    }
}
