//! This process as the only member of a group. It reads and moves offsets under its own epochs, like any owner.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_model::{Epoch, GroupId, GroupSettings, NextOffset, Partition, SinkSetting, TopicName};
use tenure_proto::{convert, v1};
use tenure_sdk::consumer::{ConsumerBuilder, Lifecycle, LifecycleEvents};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    BoxError, Capabilities, Enforcement, FencedSink, RegisterOnly, Scope, SinkError, Takeover,
};
use tenure_sdk::source::{
    Fetched, ReadAhead, RecordSource, RecordStream, ResetPolicy, SourceError, TopicInfo,
    async_trait,
};
use tenure_sdk::{Consumer, Predecessor};
use tokio::sync::{mpsc, watch};

use super::home::Home;
use super::{Key, Offsets};
use crate::client::QueryArgs;
use crate::error::Failure;

const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the grants may take, in addition to `--timeout-ms`.
const GRANTS_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Member<'a> {
    pub(super) query: &'a QueryArgs,
    pub(super) client: String,
    pub(super) group: GroupId,
    pub(super) existing: Option<v1::DescribeGroupResponse>,
    pub(super) topics: &'a [TopicInfo],
    pub(super) home: Home,
}

impl Member<'_> {
    /// Fences the previous owners and returns the offsets at the home.
    pub(super) async fn read_offsets(&self) -> Result<Offsets, Failure> {
        self.advance_to(Offsets::new()).await
    }

    /// Moves the home forward to `targets` and returns its offsets.
    pub(super) async fn advance_to(&self, targets: Offsets) -> Result<Offsets, Failure> {
        let visit = Arc::new(Visit {
            topics: self.topics.to_vec(),
            targets,
            found: watch::Sender::default(),
            streams: Mutex::default(),
        });
        let (settings, connect) = (self.settings()?, &self.query.connect);
        let topics = self.topics.iter().map(|info| info.topic.clone()).collect();

        let mut consumer = Consumer::builder(
            self.group.clone(),
            topics,
            Arc::<Visit>::clone(&visit),
            connect.coordinators.clone(),
        )
        .credentials(connect.credentials.clone())
        .client(&self.client)
        .succeeds(Arc::<Visit>::clone(&visit))
        .takeover(settings.takeover)
        .load(settings.load)
        .co_partitioned(settings.co_partitioned);
        for sink in
            settings.sinks.into_iter().filter(|sink| Some(sink.name.as_str()) != self.home.name())
        {
            consumer = consumer.also(Arc::new(UnusedSink(sink)));
        }

        match &self.home {
            Home::Coordinator => self.own_all(consumer, &visit).await,
            Home::Kafka(sink) => self.own_all(consumer.home(sink.clone()), &visit).await,
            Home::Database(sink) => self.own_all(consumer.home(sink.clone()), &visit).await,
        }
    }

    /// Returns the settings that a member of the group must have, if the given home fits them.
    pub(super) fn settings(&self) -> Result<GroupSettings, Failure> {
        let summary = self.existing.as_ref().and_then(|group| group.summary.as_ref());
        let Some(summary) = summary else { return Ok(GroupSettings::default()) };
        let settings = convert::group_settings("settings", summary.settings.as_ref())
            .map_err(Failure::failed)?;

        let group = &self.group;
        let names: Vec<&str> = settings.sinks.iter().map(|sink| sink.name.as_str()).collect();
        match (settings.home == tenure_model::Home::Coordinator, self.home.name()) {
            (true, Some(_)) => {
                Err(Failure::failed(format!("the home of group {group} is the coordinator"))
                    .next("omit --home"))
            }
            (false, None) => Err(Failure::failed(format!("the home of group {group} is a sink"))
                .next("pass its URL with --home-file or --home")),
            (false, Some(name)) if !names.contains(&name) => Err(Failure::failed(format!(
                "group {group} has no sink {name}, only {}",
                names.join(", ")
            ))
            .next("pass --home-name")),
            (true, None) | (false, Some(_)) => Ok(settings),
        }
    }

    async fn own_all<S: FencedSink>(
        &self,
        consumer: ConsumerBuilder<S>,
        visit: &Visit,
    ) -> Result<Offsets, Failure> {
        let consumer = consumer.build().map_err(Failure::failed)?;
        let (stopper, events) = (consumer.stopper(), consumer.lifecycle());
        let run = tokio::spawn(consumer.run(|owned| async move {
            let (input, _writer) = owned.split();
            input.ended().await;
            Ok(())
        }));

        let timeout = GRANTS_TIMEOUT + self.query.timeout();
        let outcome = tokio::select! {
            offsets = visit.completed() => Ok(offsets),
            error = visit.follow(events) => Err(Failure::failed(error).next("fix this and repeat the command")),
            () = tokio::time::sleep(timeout) => {
                let failure = Failure::unknown(format!("not every partition was acquired within {timeout:?}"));
                Err(failure.next(format!("check `tenure why {}` and repeat the command", self.group)))
            }
        };

        stopper.stop(LEAVE_TIMEOUT);
        run.await.map_err(Failure::failed)?.map_err(Failure::failed)?;
        outcome
    }
}

/// One pass over all partitions: a source without records, and a predecessor that stopped at `targets`.
struct Visit {
    topics: Vec<TopicInfo>,
    targets: Offsets,
    /// The partitions that are done, with their offsets.
    found: watch::Sender<BTreeMap<Key, Option<NextOffset>>>,
    streams: Mutex<Vec<mpsc::Sender<Fetched>>>,
}

impl Visit {
    fn record(&self, topic: &TopicName, partition: Partition, offset: Option<NextOffset>) {
        self.found.send_modify(|found| {
            found.insert((topic.clone(), partition.index.get()), offset);
        });
    }

    async fn completed(&self) -> Offsets {
        let count: usize = self.topics.iter().map(|info| info.partition_count as usize).sum();
        let mut changes = self.found.subscribe();
        let found =
            changes.wait_for(|found| found.len() >= count).await.expect("self holds the sender");
        found.iter().filter_map(|(key, offset)| Some((key.clone(), (*offset)?))).collect()
    }

    /// Records acquired partitions, and returns the first error that makes the consumer release a partition.
    async fn follow(&self, mut events: LifecycleEvents) -> String {
        while let Some(event) = events.next().await {
            if let Lifecycle::Acquired { topic, partition, resume, .. } = event {
                self.record(&topic, partition, Some(resume));
            } else if let Lifecycle::Released { error, .. } = event
                && !error.is_empty()
            {
                return error;
            }
        }
        "the membership has ended".into()
    }
}

#[async_trait]
impl Predecessor for Visit {
    async fn final_offset(
        &self,
        grant: &Grant,
        _home: Option<NextOffset>,
    ) -> Result<Option<NextOffset>, BoxError> {
        Ok(self.targets.get(&(grant.topic.clone(), grant.partition.index.get())).copied())
    }
}

#[async_trait]
impl RecordSource for Visit {
    async fn topics(&self, _names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        Ok(self.topics.clone())
    }

    /// Leaves a partition without an offset to the reset policy of the group's own consumers.
    async fn start(
        &self,
        topic: &TopicName,
        partition: Partition,
        _policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        self.record(topic, partition, None);
        std::future::pending().await
    }

    async fn open(
        &self,
        _topic: &TopicName,
        _partition: Partition,
        _from: NextOffset,
        _read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        let (sender, stream) = mpsc::channel(1);
        self.streams.lock().unwrap_or_else(PoisonError::into_inner).push(sender);
        Ok(stream)
    }

    async fn close(&self, _partition: Partition) {}

    async fn shutdown(&self, _deadline: Duration) {}
}

/// A secondary sink of the group. Every member must declare it, but this one writes no records.
struct UnusedSink(SinkSetting);

impl RegisterOnly for UnusedSink {
    fn name(&self) -> &str {
        &self.0.name
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            scope: Scope::Partition,
            home: tenure_model::Home::Coordinator,
            enforcement: if self.0.enforces_epoch {
                Enforcement::Resource
            } else {
                Enforcement::BestEffort("as the group declares")
            },
            takeover: Takeover::Bounded(Duration::ZERO),
        }
    }

    fn register_only<'a>(
        &'a self,
        _grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<Epoch>, SinkError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}
