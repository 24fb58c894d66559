//! Queues the process's `tracing` events for the other language's logging.

use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use parking_lot::Mutex;
pub use tracing::Level;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Registry, reload};

/// Further events are dropped, because logging must never block a heartbeat.
const QUEUED_MAX: usize = 10_000;

static LOG: LazyLock<Log> = LazyLock::new(install);

struct Log {
    filter: reload::Handle<Targets, Registry>,
    lines: Mutex<Receiver<(Level, String)>>,
}

/// Sets the most verbose level that is queued. Libraries other than Tenure and librdkafka only report problems.
pub fn set_level(level: Level) {
    let targets = Targets::new().with_targets([("tenure", level), ("librdkafka", level)]);
    drop(LOG.filter.reload(targets.with_default(Level::WARN)));
}

/// Returns the queued events without blocking.
pub fn take() -> Vec<(Level, String)> {
    LOG.lines.lock().try_iter().collect()
}

fn install() -> Log {
    let (sender, lines) = sync_channel(QUEUED_MAX);
    let (layer, filter) = reload::Layer::new(Targets::new());
    let queue = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_writer(std::io::sink)
        .event_format(Queue(sender));

    tracing_subscriber::registry().with(layer).with(queue).init();
    Log { filter, lines: Mutex::new(lines) }
}

struct Queue(SyncSender<(Level, String)>);

impl<S, N> FormatEvent<S, N> for Queue
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        _writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let mut line = String::new();
        context.format_fields(Writer::new(&mut line), event)?;

        for span in context.event_scope().into_iter().flatten() {
            if let Some(fields) = span.extensions().get::<FormattedFields<N>>()
                && !line.contains(fields.as_str())
            {
                line = format!("{line} {fields}");
            }
        }

        drop(self.0.try_send((*event.metadata().level(), line)));
        Ok(())
    }
}
