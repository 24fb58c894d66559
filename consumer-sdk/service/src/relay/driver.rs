//! Performs the actions of a relay.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{Epoch, GroupId, MemberId, NextOffset};
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::rows::{fence_row, text};
use tenure_sink_kafka::{KafkaSink, KafkaWriter, Refusal};
use tenure_sink_postgres::sql::identifier;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::kafka::{self, Output};
use super::machine::{Action, Claim, Faults, Notice, Outcome, Relay, Selection, Step};
use super::standby::{Fence, HEARTBEAT_INTERVAL, Missing};
use super::table::{BATCH_BYTES, OutboxTable};
use crate::home::{Home, placeholder};
use crate::outbox::Outbox;
use crate::outbox::limits::Limits;
use crate::outbox::record::OutputRecord;
use crate::route::rejection::describe;

const SHARED_STATE: &str = "another database's outbox uses this relay's transactional ID, so the two fence each \
    other and can repeat records: give one of them a name with the SQL function tenure_outbox_rename";

/// How long [`SHARED_STATE`] is reported, and not logged again.
const SHARED_STATE_FOR: Duration = Duration::from_secs(60);

/// The relay of one topic in this process, active or standing by.
pub(crate) struct Driver {
    pub(crate) table: OutboxTable,
    /// Why the last action failed, until rows are sent or another process takes over.
    error: Mutex<Option<String>>,
    /// When [`SHARED_STATE`] was last logged.
    shared_at: Mutex<Option<Instant>>,
    sends_heartbeats: AtomicBool,
    output: Output,
    fence_table: String,
    holder: MemberId,
}

/// What one action leaves for the next.
struct Held {
    /// The last batch that was claimed before this epoch.
    last_claimed: Option<NextOffset>,
    /// The name of the outbox in this epoch.
    name: Option<String>,
    /// For `name` and `limits`.
    sink: Option<KafkaSink>,
    writer: Option<KafkaWriter>,
    records: Vec<(i64, OutputRecord)>,
    limits: Limits,
    /// `limits`, narrowed by what Kafka has refused since it last took a refused row.
    inferred: Limits,
    /// Kafka has taken a record without a key, so a refusal of another has a different cause.
    takes_keyless: bool,
}

impl Driver {
    pub(crate) fn new(fence_table: &str, group: &GroupId, output: Output) -> Result<Self> {
        Ok(Self {
            table: OutboxTable::new(fence_table, group, &output.topic)?,
            error: Mutex::default(),
            shared_at: Mutex::default(),
            sends_heartbeats: AtomicBool::new(false),
            output,
            fence_table: identifier(fence_table),
            // A random name.
            holder: placeholder().member,
        })
    }

    pub(crate) fn topic(&self) -> &str {
        self.table.topic.as_str()
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.is_shared().then(|| SHARED_STATE.to_owned()).or_else(|| self.error.lock().clone())
    }

    /// Runs until `stop` is set or dropped, and then hands over.
    pub(crate) async fn run(&self, home: &impl Home, outbox: &Outbox, stop: watch::Receiver<bool>) {
        tokio::select! {
            () = Box::pin(self.relay(home, outbox, stop)) => {}
            never = self.send_heartbeats(home) => match never {},
        }
    }

    async fn relay(&self, home: &impl Home, outbox: &Outbox, mut stop: watch::Receiver<bool>) {
        let mut relay = Relay::new(self.holder.to_string());
        let mut held = Held::new(self.output.limits);
        let (origin, mut next) = (Instant::now(), Action::Inspect);

        while next != Action::Exit {
            if *stop.borrow() {
                relay.stop(origin.elapsed());
            }

            let started = Instant::now();
            let performed = Box::pin(self.perform(home, &next, &mut held)).await;
            let outcome = performed.unwrap_or_else(|error| self.failed(&error));
            let Step { action, pause, wait, notice } =
                relay.next(outcome, started.elapsed(), origin.elapsed());
            self.sends_heartbeats.store(relay.sends_heartbeats(), Ordering::Relaxed);
            if let Some(notice) = notice {
                self.report(notice);
            }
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

    async fn send_heartbeats(&self, home: &impl Home) -> Infallible {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            if self.sends_heartbeats.load(Ordering::Relaxed) {
                self.heartbeat(home).await;
            }
        }
    }

    async fn heartbeat(&self, home: &impl Home) {
        let statement = self.table.heartbeat(self.holder.as_str(), &self.fence_table);
        // The actions report an outage.
        if let Err(error) = home.query(&statement).await {
            tracing::debug!(topic = self.topic(), %error, "cannot store the relay's heartbeat");
        }
    }

    async fn perform(&self, home: &impl Home, action: &Action, held: &mut Held) -> Result<Outcome> {
        match action {
            Action::Inspect => self.inspect(home).await,
            Action::Take(epoch) => self.take(home, Epoch::new(*epoch)?, held).await,
            Action::Register(epoch) => self.register(home, Epoch::new(*epoch)?, held).await,
            Action::Describe => self.describe(home, held).await,
            Action::Claim(claim) => self.claim(home, claim, held).await,
            Action::Send(batch) => self.send(NextOffset::new(*batch)?, held).await,
            Action::Exit => unreachable!("it ends the loop"),
        }
    }

    async fn inspect(&self, home: &impl Home) -> Result<Outcome> {
        let rows = home.query(&self.table.inspect(&self.fence_table)).await?;
        let column = |at| text(rows.first()?, at);
        let fence = rows.get(1).map(fence_row).transpose()?.flatten();
        let fence = fence.map(|row| Fence {
            epoch: row.epoch.get(),
            holder: row.holder,
            sequence: row.sequence,
            heartbeats: column(2).and_then(|count| count.parse().ok()),
        });

        let (has_rows, has_refused) = (column(0) == Some("t"), column(1) == Some("t"));
        if !has_rows || fence.as_ref().is_some_and(|fence| fence.holder != self.holder.as_str()) {
            *self.error.lock() = None;
        }
        Ok(Outcome::Inspected { fence, has_rows, has_refused })
    }

    async fn take(&self, home: &impl Home, epoch: Epoch, held: &mut Held) -> Result<Outcome> {
        let mut rows = home.query(&self.table.take(epoch, self.holder.as_str())).await?;
        let name = rows.pop().and_then(|mut row| row.pop()?);
        let row = rows.last().map(fence_row).transpose()?.flatten();
        held.last_claimed = row.context("the registration returned no row")?.next_offset;
        if name != held.name {
            (held.name, held.sink) = (name, None);
        }

        Ok(Outcome::Taken)
    }

    async fn register(&self, home: &impl Home, epoch: Epoch, held: &mut Held) -> Result<Outcome> {
        let sink = match &held.sink {
            Some(sink) => sink.clone(),
            None => held.sink.insert(self.output.sink(held.limits, held.name.as_deref())?).clone(),
        };
        let grant = Grant::external(self.table.resource.clone(), epoch);
        let is_new = held.last_claimed.is_none() && held.name.is_none();
        let (writer, sent) = match kafka::register(&sink, &grant).await {
            // A second database starts with the group and the topic of another, whose relay must keep its state.
            Err(SinkError::Fenced { .. }) if is_new => return self.choose_name(home, epoch).await,
            Ok((_, Some(sent))) if is_new && sent > NextOffset::ZERO => {
                return self.choose_name(home, epoch).await;
            }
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
        } else if sent > held.last_claimed.or(Some(NextOffset::ZERO)) && !self.is_shared() {
            tracing::warn!(
                topic,
                "Kafka is ahead of the outbox: the database was restored, recreated or failed over to a lagging \
                 replica, so records may repeat, and Kafka may have records whose rows are lost; if a service with \
                 this group also runs on a second database, separate them with the SQL function tenure_outbox_rename"
            );
        }

        let kafka_group = sink.transactional_id(&grant);
        tracing::info!(topic, %epoch, kafka_group, "this process relays the outbox");
        held.writer = Some(writer);
        Ok(Outcome::Registered { sent: sent.map_or(0, NextOffset::get) })
    }

    /// Separates an outbox that has claimed nothing from the state that Kafka has. The next epoch reads the name.
    async fn choose_name(&self, home: &impl Home, epoch: Epoch) -> Result<Outcome> {
        home.query(&self.table.choose_name(epoch)).await?;

        tracing::warn!(
            topic = self.topic(),
            "Kafka is ahead of the outbox, which is new and therefore takes its own name: another database has \
             this group, or this one was recreated, so records may repeat"
        );
        Ok(Outcome::Superseded(epoch.get()))
    }

    /// Also stores the limits for `publish`. If they are unreadable, the last ones stay.
    async fn describe(&self, home: &impl Home, held: &mut Held) -> Result<Outcome> {
        let described = self.output.describe().await.inspect_err(|error| {
            tracing::debug!(topic = self.topic(), %error, "cannot read the limits of the topic");
        });
        let Ok(Some(limits)) = described else {
            return Ok(Outcome::Described { has_changed: false });
        };
        home.query(&self.table.declare(Some(limits))).await?;

        let has_changed = limits != held.limits;
        if has_changed {
            let (topic, Limits { bytes_max, needs_key, .. }) = (self.topic(), limits);
            tracing::info!(topic, bytes_max, needs_key, "the limits of the topic have changed");
            (held.limits, held.inferred, held.sink) = (limits, limits, None);
        }
        Ok(Outcome::Described { has_changed })
    }

    async fn claim(&self, home: &impl Home, claim: &Claim, held: &mut Held) -> Result<Outcome> {
        let rows = home.query(&self.table.claim(claim, held.limits, &self.fence_table)?).await?;
        held.records = self.table.decode(&rows)?;
        for (error, ids) in claim.refused.iter().flat_map(|(_, faults)| faults) {
            tracing::error!(
                topic = self.topic(),
                id = ids.first(),
                count = ids.len(),
                error,
                "Kafka refuses a record, which holds back its key until a retry succeeds: fix the cause, or delete \
                 its row of tenure_outbox"
            );
        }

        if claim.clears_errors {
            held.inferred = held.limits;
        }
        let (limits, limit) = match claim.selection {
            Selection::Ready { limit } => (held.inferred, Some(limit)),
            Selection::Refused { .. } | Selection::Release => (held.limits, None),
        };
        let mut faults = Faults::new();
        for (id, record) in &held.records {
            if let Some(fault) = limits.fault(record) {
                faults.entry(fault).or_default().push(*id);
            }
        }

        let parts = held.records.iter().flat_map(|(_, record)| [&record.key, &record.value]);
        let size_bytes: usize = parts.flatten().map(Vec::len).sum();
        let (count, last_id) =
            (u32::try_from(held.records.len())?, held.records.last().map(|(id, _)| *id));
        let is_full = Some(count) == limit || size_bytes >= BATCH_BYTES;
        Ok(Outcome::Claimed { count, last_id, is_full, faults })
    }

    async fn send(&self, batch: NextOffset, held: &mut Held) -> Result<Outcome> {
        let writer = held.writer.as_mut().expect("an active relay is registered");
        let records = std::mem::take(&mut held.records);
        match kafka::send(writer, &records, batch).await {
            Err(SinkError::Rejected(cause)) => {
                if let ([(_, record)], Some(Refusal { code, .. })) =
                    (&*records, cause.downcast_ref())
                {
                    held.inferred = held.inferred.infer(record, *code);
                    held.inferred.needs_key &= held.limits.needs_key || !held.takes_keyless;
                }
                Ok(Outcome::Refused(describe(&*cause)))
            }
            sent => {
                sent?;
                held.takes_keyless |= records.iter().any(|(_, record)| record.key.is_none());
                *self.error.lock() = None;
                Ok(Outcome::Sent)
            }
        }
    }

    fn report(&self, notice: Notice) {
        let topic = self.topic();
        match notice {
            Notice::TakingOver(Missing::Heartbeat) => {
                tracing::info!(topic, "the relay's heartbeats have stopped; taking over");
            }
            Notice::TakingOver(Missing::Claim) => {
                tracing::info!(topic, "the relay has stalled; taking over");
            }
            Notice::SharedState if self.is_shared() => {}
            Notice::SharedState => {
                *self.shared_at.lock() = Some(Instant::now());
                tracing::error!(topic, "{SHARED_STATE}");
            }
        }
    }

    fn is_shared(&self) -> bool {
        self.shared_at.lock().is_some_and(|at| at.elapsed() < SHARED_STATE_FOR)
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

impl Held {
    const fn new(limits: Limits) -> Self {
        Self {
            last_claimed: None,
            name: None,
            sink: None,
            writer: None,
            records: Vec::new(),
            limits,
            inferred: limits,
            takes_keyless: false,
        }
    }
}
