//! Queues the process's `tracing` events for the other language's logging.

use std::fmt::{self, Write};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use parking_lot::Mutex;
pub use tracing::Level;
use tracing::field::{Field, Visit};
use tracing::{Subscriber, span};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Layer, Registry, reload};

/// Further events are dropped, because logging must never block a heartbeat.
const QUEUED_MAX: usize = 10_000;

const NUMBERS: [&str; 3] = ["partition", "offset", "epoch"];

static LOG: LazyLock<Log> = LazyLock::new(install);

struct Log {
    filter: reload::Handle<Targets, Registry>,
    events: Mutex<Receiver<Event>>,
}

/// A log event. Its text is not escaped.
pub struct Event {
    /// Its severity.
    pub level: Level,
    /// The message, followed by the fields.
    pub line: String,
    /// Its own fields and those of its spans.
    pub fields: Vec<(&'static str, Value)>,
}

/// The value of a field. Exhaustive, because a binding must convert all of it.
#[derive(Clone)]
pub enum Value {
    /// An integer.
    Integer(i128),
    /// A Boolean.
    Boolean(bool),
    /// Anything else.
    Text(String),
}

/// Sets the most verbose level that is queued. Libraries other than Tenure and librdkafka only report problems.
pub fn set_level(level: Level) {
    let targets = Targets::new().with_targets([("tenure", level), ("librdkafka", level)]);
    drop(LOG.filter.reload(targets.with_default(Level::WARN)));
}

/// Returns the queued events without blocking.
pub fn take() -> Vec<Event> {
    LOG.events.lock().try_iter().collect()
}

fn install() -> Log {
    let (sender, events) = sync_channel(QUEUED_MAX);
    let (layer, filter) = reload::Layer::new(Targets::new());

    tracing_subscriber::registry().with(layer).with(Queue(sender)).init();
    Log { filter, events: Mutex::new(events) }
}

struct Queue(SyncSender<Event>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Queue {
    fn on_new_span(
        &self,
        attributes: &span::Attributes<'_>,
        id: &span::Id,
        context: Context<'_, S>,
    ) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_event(&self, event: &tracing::Event<'_>, context: Context<'_, S>) {
        let mut all = Fields::default();
        event.record(&mut all);
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(fields) = span.extensions().get::<Fields>() {
                fields.list.iter().for_each(|field| all.add(field.clone()));
            }
        }

        let (mut line, mut fields) = (all.message, Vec::new());
        for Recorded { name, value, printed } in all.list {
            write!(line, " {name}={printed}").expect("a string accepts every write");
            fields.push((name, value));
        }
        drop(self.0.try_send(Event { level: *event.metadata().level(), line, fields }));
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    list: Vec<Recorded>,
}

#[derive(Clone)]
struct Recorded {
    name: &'static str,
    value: Value,
    printed: String,
}

impl Fields {
    /// Keeps the innermost field of each name, and omits those that describe a call of the `log` crate.
    fn add(&mut self, field: Recorded) {
        let is_known = self.list.iter().any(|known| known.name == field.name);
        if !is_known && !field.name.starts_with("log.") {
            self.list.push(field);
        }
    }

    fn record(&mut self, field: &Field, value: Value, printed: String) {
        match (field.name(), value) {
            ("message", Value::Text(text)) => self.message = text,
            (name, value) => self.add(Recorded { name, value, printed }),
        }
    }
}

impl Visit for Fields {
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.record(field, Value::Integer(value.into()), value.to_string());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record(field, Value::Integer(value.into()), value.to_string());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.record(field, Value::Boolean(value), value.to_string());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record(field, Value::Text(value.to_owned()), format!("{value:?}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let printed = format!("{value:?}");
        // These are newtypes, which are recorded as text.
        let number = printed.parse().ok().filter(|_| NUMBERS.contains(&field.name()));
        self.record(
            field,
            number.map_or_else(|| Value::Text(printed.clone()), Value::Integer),
            printed,
        );
    }
}
