//! Publishing from a transaction: a record is a row of `tenure_outbox` until a relay has sent it to Kafka.

#[cfg(feature = "postgres")]
pub(crate) mod buffer;
mod encode;
pub(crate) mod limits;
pub(crate) mod publish;
pub(crate) mod record;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::{Context, Result};
use tenure_sdk::model::{GroupId, TopicName};
#[cfg(any(feature = "postgres", feature = "postgres-sqlx"))]
use tenure_sdk::sink::SinkError;
use tokio::sync::Notify;

use self::limits::Limits;

tokio::task_local! {
    /// The outbox of the handler that the current task runs.
    static CURRENT: Arc<Outbox>;
}

/// The topics that a service publishes to.
#[allow(dead_code, reason = "some fields serve only a PostgreSQL driver")]
pub(crate) struct Outbox {
    pub(crate) group: GroupId,
    /// Each topic with the signal that wakes its relay.
    pub(crate) topics: BTreeMap<TopicName, Notify>,
    /// What each topic took at startup, if Kafka has been queried.
    limits: BTreeMap<String, Limits>,
    inserts_at_once: AtomicBool,
}

impl Outbox {
    pub(crate) fn new(group: &GroupId, topics: Vec<TopicName>) -> Self {
        let topics = topics.into_iter().map(|topic| (topic, Notify::new())).collect();
        Self {
            group: group.clone(),
            topics,
            limits: BTreeMap::new(),
            inserts_at_once: AtomicBool::new(false),
        }
    }

    pub(crate) fn parse(group: &GroupId, names: &[String]) -> Result<Self> {
        let parse =
            |name: &String| name.parse().with_context(|| format!("invalid topic name {name:?}"));
        Ok(Self::new(group, names.iter().map(parse).collect::<Result<_>>()?))
    }

    pub(crate) fn with_limits(self, limits: impl Iterator<Item = (String, Limits)>) -> Self {
        Self { limits: limits.collect(), ..self }
    }

    pub(crate) fn limits(&self, topic: &str) -> Option<Limits> {
        self.limits.get(topic).copied()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.topics.keys()
    }

    /// A transaction has committed, and may have published. Relays in other processes notice that at their next poll.
    pub(crate) fn wake(&self) {
        self.topics.values().for_each(Notify::notify_one);
    }

    /// Runs handlers so that they publish here.
    pub(crate) fn scope<F: Future>(
        self: &Arc<Self>,
        handlers: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(Arc::clone(self), handlers)
    }

    /// The outbox of the running handler, if its service publishes to `topic`.
    #[cfg(any(feature = "postgres", feature = "postgres-sqlx"))]
    pub(crate) fn current(topic: &str) -> Result<Arc<Self>, SinkError> {
        let found = CURRENT.try_with(|outbox| {
            outbox.topics().any(|known| known.as_str() == topic).then(|| Arc::clone(outbox))
        });
        found.ok().flatten().ok_or_else(|| {
            SinkError::Misconfigured(format!(
                "the service does not publish to topic {topic}: declare it with `publishes`"
            ))
        })
    }
}
