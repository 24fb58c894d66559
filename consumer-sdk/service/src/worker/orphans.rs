//! Turns the due records that no partition's owner will ever take into dead letters.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tenure_sdk::model::{NextOffset, TopicName};
use tenure_sdk::session::{CoordinatorClient, Subscriptions};
use tenure_sdk::sink::rows::text;
use tenure_sdk::source::{RecordSource, SourceError};
use tenure_stored::queue::Queue;
use tenure_stored::{OVERDUE_MS, Tables};

use crate::home::{Home, Transaction};
use crate::settings::Settings;
use crate::worker::Worker;
use crate::worker::backlog;

const PARTITION_GONE: &str = "the partition no longer exists";
const TOPIC_UNREAD: &str = "no member reads the topic";

const COORDINATOR_CALL_MAX: Duration = Duration::from_secs(3);

/// Knows which partitions exist, and which topics the other members read.
pub(crate) struct Orphans {
    source: Arc<dyn RecordSource>,
    /// `None` in the local mode, which has no other members.
    coordinator: Option<CoordinatorClient>,
}

impl Orphans {
    pub(crate) fn new(source: Arc<dyn RecordSource>, settings: &Settings) -> Self {
        let connect = || {
            CoordinatorClient::identified(
                settings.coordinators.clone(),
                settings.credentials.clone(),
            )
        };
        Self { source, coordinator: (!settings.local).then(connect) }
    }

    /// Never returns. Every process of a group does the same.
    pub(crate) async fn run<X: Transaction>(&self, worker: &Worker<X>) {
        backlog::repeat_scan("move the records of lost partitions", || self.sweep(worker)).await;
    }

    async fn sweep<X: Transaction>(&self, worker: &Worker<X>) -> Result<()> {
        let deferred = worker.deferred.as_ref().filter(|_| worker.keeps_letters());
        let Some(deferred) = deferred else { return Ok(()) };
        if !deferred.check(&worker.home).await? {
            return Ok(());
        }

        let mut due = deferred.queues(&worker.home).await?;
        due.retain(|queue| queue.due_for.is_some());
        let mut orphans = Vec::new();
        for of_topic in due.chunk_by(|one, next| one.topic == next.topic) {
            let topic = &of_topic[0].topic;
            if worker.topic(topic).is_ok() {
                let count = self.partition_count(topic).await?;
                let gone = of_topic.iter().filter(|due| due.index.get() >= count);
                orphans.extend(gone.map(|due| (due, PARTITION_GONE)));
            } else {
                let overdue = of_topic.iter().filter(|due| is_overdue(due));
                orphans.extend(overdue.map(|due| (due, TOPIC_UNREAD)));
            }
        }
        if orphans.is_empty() {
            return Ok(());
        }

        // During a deployment, another member may read a topic that this one does not know.
        if let Some(coordinator) = &self.coordinator {
            let Subscriptions { topics, is_fenced, .. } =
                coordinator.subscriptions(&worker.group, COORDINATOR_CALL_MAX).await?;
            orphans.retain(|(due, reason)| {
                !is_fenced && (*reason == PARTITION_GONE || !topics.contains(due.topic.as_str()))
            });
        }

        for (due, reason) in orphans {
            make_letters(worker, due, reason).await?;
        }
        Ok(())
    }

    /// 0 if the topic does not exist. A request for several topics would omit those that fail.
    async fn partition_count(&self, topic: &TopicName) -> Result<u32, SourceError> {
        let found = self.source.topics(std::slice::from_ref(topic)).await?;
        Ok(found.first().map_or(0, |info| info.partition_count))
    }
}

/// Whether a record has waited for longer than a member takes to restart, or is a retried letter.
fn is_overdue(queue: &Queue) -> bool {
    queue.retried_count > 0 || queue.due_for > Some(Duration::from_millis(OVERDUE_MS.into()))
}

async fn make_letters<X: Transaction>(
    worker: &Worker<X>,
    Queue { topic, index, .. }: &Queue,
    reason: &str,
) -> Result<()> {
    let Tables { letters, deferred, .. } = worker.stored_tables();
    loop {
        let rows = worker.home.query(&deferred.select_due_ids(topic, *index)).await?;
        let ids: Vec<_> = rows.iter().filter_map(|row| Some(text(row, 0)?.to_owned())).collect();
        if ids.is_empty() {
            return Ok(());
        }
        worker.home.execute(&deferred.make_letters(letters, &ids, Some(reason)).join("; ")).await?;

        let count = ids.len() as u64;
        tracing::warn!(%topic, partition = %index, count, reason, "deferred records became dead letters");
        metrics::counter!("tenure_consumer_dead_letters_total", "group" => worker.group.to_string())
            .increment(count);
        for row in &rows {
            let offset = NextOffset::new(text(row, 1).context("no offset")?.parse()?)?;
            worker.monitor.reporter.dead_letter(topic, *index, offset, reason);
        }
    }
}
