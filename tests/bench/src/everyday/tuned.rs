//! A member of a Kafka group with the shortest timeouts that a default broker allows, and with the SQL fence.
//!
//! It uses the classic protocol, because such a broker gives a group of KIP-848 a session of at least 45 s and a heartbeat
//! every 5 s. The steps are those of `docs/develop/other-languages.md`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::consumer::{
    BaseConsumer, CommitMode, Consumer as _, ConsumerContext, Rebalance, StreamConsumer,
};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientContext, Message as _, Offset, TopicPartitionList};
use tenure_sink_postgres::sql::{FENCED, Fence};
use tokio::signal::unix::{SignalKind, signal};
use tokio_postgres::Client;

use super::workers::{INSERT, connect, member_config};
use crate::BenchError;

/// The broker's `group.min.session.timeout.ms`.
const SESSION_MS: &str = "6000";

/// The broker sets no minimum. A member learns of a rebalance from its next heartbeat.
const HEARTBEAT_MS: &str = "50";

const SEEK_MAX: Duration = Duration::from_secs(10);

/// The fences that this member has taken since their partitions were assigned.
#[derive(Default)]
struct TakenFences(Mutex<BTreeMap<i32, TakenFence>>);

#[derive(Clone, Copy)]
struct TakenFence {
    epoch: i64,
    /// Earlier owners have stored the records before it.
    first_offset: i64,
}

impl TakenFences {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<i32, TakenFence>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientContext for TakenFences {}

impl ConsumerContext for TakenFences {
    fn pre_rebalance(&self, _consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(partitions) = rebalance {
            for assigned in partitions.elements() {
                self.lock().remove(&assigned.partition());
            }
        }
    }
}

/// Stores each record and its offset in one fenced statement, until SIGTERM.
pub(super) async fn run(topic: &str, strategy: &str) -> Result<(), BenchError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let client = connect().await?;
    client.batch_execute(&Fence::new("tenure_fence").migrate()).await?;
    let write =
        format!("WITH data AS ({INSERT}) SELECT FROM tenure_fence_write($1::text, $5, $2 + 1)");
    let write = client.prepare(&write).await?;
    let pid = i64::from(std::process::id());

    let consumer: StreamConsumer<TakenFences> = member_config(topic)?
        .set("partition.assignment.strategy", strategy)
        .set("session.timeout.ms", SESSION_MS)
        .set("heartbeat.interval.ms", HEARTBEAT_MS)
        .set("auto.commit.interval.ms", "1000")
        .create_with_context(TakenFences::default())?;
    consumer.subscribe(&[topic])?;

    loop {
        let message = tokio::select! {
            biased;
            _ = terminate.recv() => return Ok(()),
            message = consumer.recv() => message?,
        };
        let Some(fence) = take(&consumer, &client, &message).await? else {
            consumer.seek(
                topic,
                message.partition(),
                Offset::Offset(message.offset()),
                SEEK_MAX,
            )?;
            continue;
        };

        if message.offset() >= fence.first_offset {
            let sent_at: f64 = serde_json::from_slice(message.payload().unwrap_or_default())?;
            let partition = i64::from(message.partition());
            match client
                .execute(&write, &[&partition, &message.offset(), &sent_at, &pid, &fence.epoch])
                .await
            {
                // A member that was suspended has records of partitions that it has lost.
                Err(error) if error.code().is_some_and(|code| code.code() == FENCED) => continue,
                written => written?,
            };
        }
        // Fails for a partition that was revoked meanwhile, whose next owner skips the record.
        drop(consumer.store_offset_from_message(&message));
    }
}

/// Returns the fence of the message's partition; `None` if Kafka does not confirm the assignment.
async fn take(
    consumer: &StreamConsumer<TakenFences>,
    client: &Client,
    message: &BorrowedMessage<'_>,
) -> Result<Option<TakenFence>, BenchError> {
    let partition = message.partition();
    if let Some(fence) = consumer.context().lock().get(&partition) {
        return Ok(Some(*fence));
    }

    let mut position = TopicPartitionList::new();
    position.add_partition_offset(message.topic(), partition, Offset::Offset(message.offset()))?;
    if consumer.commit(&position, CommitMode::Sync).is_err() {
        return Ok(None);
    }

    let take = "SELECT epoch, coalesce(next_offset, 0) FROM tenure_fence_take($1, 'member')";
    let row = client.query_one(take, &[&partition.to_string()]).await?;
    let fence = TakenFence { epoch: row.get(0), first_offset: row.get(1) };
    consumer.context().lock().insert(partition, fence);
    Ok(Some(fence))
}
