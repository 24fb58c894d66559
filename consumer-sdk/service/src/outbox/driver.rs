//! Performs the actions of a relay.

use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{Epoch, GroupId, MemberId, NextOffset};
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::fence_row;
use tenure_sink_kafka::{KafkaSink, KafkaWriter};
use tenure_sink_postgres::sql::identifier;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Outbox;
use super::kafka::{self, Output};
use super::record::OutputRecord;
use super::relay::{Action, Claim, Fence, Outcome, Relay, Step};
use super::table::{BATCH_BYTES, OutboxTable};
use crate::home::{Home, placeholder};
use crate::rejection::describe;

/// The relay of one topic in this process, active or standing by.
pub(crate) struct Driver {
    pub(crate) table: OutboxTable,
    /// Why the last action failed, until rows are sent or another process takes over.
    error: Mutex<Option<String>>,
    sink: KafkaSink,
    fence_table: String,
    holder: MemberId,
}

/// What one action leaves for the next.
#[derive(Default)]
struct Held {
    /// The last batch that was claimed before this epoch.
    last_claimed: Option<NextOffset>,
    writer: Option<KafkaWriter>,
    records: Vec<(i64, OutputRecord)>,
}

impl Driver {
    pub(crate) fn new(fence_table: &str, group: &GroupId, output: Output) -> Result<Self> {
        Ok(Self {
            table: OutboxTable::new(fence_table, group, &output.topic)?,
            error: Mutex::default(),
            sink: output.sink,
            fence_table: identifier(fence_table),
            // A random name.
            holder: placeholder().member,
        })
    }

    pub(crate) fn topic(&self) -> &str {
        self.table.topic.as_str()
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    /// Runs until `stop` is set or dropped, and then hands over.
    pub(crate) async fn run(
        &self,
        home: &impl Home,
        outbox: &Outbox,
        mut stop: watch::Receiver<bool>,
    ) {
        let (mut relay, mut held) = (Relay::new(self.holder.to_string()), Held::default());
        let (origin, mut next) = (Instant::now(), Action::Inspect);

        while next != Action::Exit {
            if *stop.borrow() {
                relay.stop(origin.elapsed());
            }

            let started = Instant::now();
            let performed = Box::pin(self.perform(home, &next, &mut held)).await;
            let outcome = performed.unwrap_or_else(|error| self.failed(&error));
            let Step { action, pause, wait } =
                relay.next(outcome, started.elapsed(), origin.elapsed());
            if !relay.is_active() {
                (held.writer, held.records) = (None, Vec::new());
            }

            let rest = async {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                if wait > Duration::ZERO {
                    drop(timeout(wait, outbox.topics[&self.table.topic].notified()).await);
                }
            };
            tokio::select! {
                biased;
                () = rest => {}
                _ = stop.wait_for(|is_set| *is_set) => {}
            }
            next = action;
        }
    }

    async fn perform(&self, home: &impl Home, action: &Action, held: &mut Held) -> Result<Outcome> {
        match action {
            Action::Inspect => self.inspect(home).await,
            Action::Take(epoch) => self.take(home, Epoch::new(*epoch)?, held).await,
            Action::Register(epoch) => self.register(Epoch::new(*epoch)?, held).await,
            Action::Claim(claim) => self.claim(home, claim, held).await,
            Action::Send(batch) => self.send(NextOffset::new(*batch)?, held).await,
            Action::Exit => unreachable!("it ends the loop"),
        }
    }

    async fn inspect(&self, home: &impl Home) -> Result<Outcome> {
        let rows = home.query(&self.table.inspect()).await?;
        let ready = rows.first().and_then(|row| row.first()?.as_deref());
        let fence = rows.get(1).map(fence_row).transpose()?.flatten();
        let fence = fence.map(|row| Fence {
            epoch: row.epoch.get(),
            holder: row.holder,
            sequence: row.sequence,
        });

        let has_rows = ready == Some("t");
        if !has_rows || fence.as_ref().is_some_and(|fence| fence.holder != self.holder.as_str()) {
            *self.error.lock() = None;
        }
        Ok(Outcome::Inspected { fence, has_rows })
    }

    async fn take(&self, home: &impl Home, epoch: Epoch, held: &mut Held) -> Result<Outcome> {
        let rows = home.query(&self.table.take(epoch, self.holder.as_str())).await?;
        let row = rows.last().map(fence_row).transpose()?.flatten();
        held.last_claimed = row.context("the registration returned no row")?.next_offset;
        Ok(Outcome::Taken)
    }

    async fn register(&self, epoch: Epoch, held: &mut Held) -> Result<Outcome> {
        let grant = Grant::external(self.table.resource.clone(), epoch);
        let (writer, sent) = match kafka::register(&self.sink, &grant).await {
            Err(SinkError::Fenced { seen: Some(seen), .. }) => {
                return Ok(Outcome::Superseded(seen.get()));
            }
            registered => registered?,
        };

        let topic = self.topic();
        if sent.is_none() && held.last_claimed.is_some() {
            tracing::warn!(
                topic,
                "Kafka no longer knows the outbox's last batch, so its records may repeat"
            );
        } else if sent > held.last_claimed.or(Some(NextOffset::ZERO)) {
            tracing::warn!(
                topic,
                "Kafka is ahead of the outbox: the database was restored, recreated or failed over to a lagging \
                 replica, so records may repeat, and Kafka may have records whose rows are lost"
            );
        }

        tracing::info!(topic, %epoch, "this process relays the outbox");
        held.writer = Some(writer);
        Ok(Outcome::Registered { sent: sent.map_or(0, NextOffset::get) })
    }

    async fn claim(&self, home: &impl Home, claim: &Claim, held: &mut Held) -> Result<Outcome> {
        let rows = home.query(&self.table.claim(claim, &self.fence_table)?).await?;
        held.records = self.table.decode(&rows)?;
        if let Some((batch, error)) = &claim.refused {
            tracing::error!(
                topic = self.topic(),
                id = batch.last_id,
                error,
                "Kafka refuses a record, which holds back its key: delete its row of tenure_outbox, or fix the cause \
                 and set its error to NULL"
            );
        }

        let parts = held.records.iter().flat_map(|(_, record)| [&record.key, &record.value]);
        let size_bytes: usize = parts.flatten().map(Vec::len).sum();
        let count = u32::try_from(held.records.len())?;
        let is_full = count == claim.limit || size_bytes >= BATCH_BYTES;
        Ok(Outcome::Claimed { count, last_id: held.records.last().map(|(id, _)| *id), is_full })
    }

    async fn send(&self, batch: NextOffset, held: &mut Held) -> Result<Outcome> {
        let writer = held.writer.as_mut().expect("an active relay is registered");
        match kafka::send(writer, &std::mem::take(&mut held.records), batch).await {
            Err(SinkError::Rejected(cause)) => Ok(Outcome::Refused(describe(&*cause))),
            sent => {
                sent?;
                *self.error.lock() = None;
                Ok(Outcome::Sent)
            }
        }
    }

    fn failed(&self, error: &anyhow::Error) -> Outcome {
        let (topic, text) = (self.topic(), describe(&**error));
        if let Some(SinkError::Fenced { .. }) = error.downcast_ref() {
            tracing::info!(topic, "another process relays the outbox");
        } else if self.error.lock().replace(text.clone()).as_ref() != Some(&text) {
            tracing::warn!(topic, error = text, "cannot relay the outbox; retrying");
        }
        Outcome::Failed
    }
}
