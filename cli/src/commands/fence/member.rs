//! This process as a member of a fenced group: it is granted partitions, registers their epochs, and gives them back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_model::{Home, NextOffset, Partition, TopicId, TopicName};
use tenure_proto::{convert, v1};
use tenure_sdk::consumer::{ConsumerBuilder, ConsumerError, Stopped};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    Capabilities, FencedSink, FencedWriter, RegisterOnly, Registered, Resolved, SinkError, Verified,
};
use tenure_sdk::source::{
    ReadAhead, RecordSource, RecordStream, ResetPolicy, SourceError, TopicInfo, async_trait,
};
use tenure_sdk::{Consumer, Stopper};
use tokio::task::JoinHandle;

use super::FenceArgs;
use crate::error::Failure;
use crate::sinks::Database;

/// How long leaving the group may take.
const LEAVE: Duration = Duration::from_secs(10);

const ONLY_REGISTERS: &str = "this process only registers for a fence, and that was lifted";

/// A member that runs until it is stopped.
pub(super) struct FencingMember {
    stopper: Stopper,
    run: JoinHandle<Result<Stopped, ConsumerError>>,
}

impl FencingMember {
    pub(super) fn start(
        args: &FenceArgs,
        group: &v1::DescribeGroupResponse,
        databases: Vec<Database>,
    ) -> Result<Self, Failure> {
        let settings = group.summary.as_ref().and_then(|summary| summary.settings.as_ref());
        let settings = convert::group_settings("settings", settings).map_err(failed)?;
        let mut sinks: Vec<_> =
            databases.into_iter().map(|sink| Arc::new(sink) as Arc<dyn RegisterOnly>).collect();
        let topics = known_topics(group)?;
        // Whoever wants one of the topics that are read together wants all.
        let mut wanted: BTreeSet<TopicName> =
            topics.iter().map(|info| info.topic.clone()).collect();
        wanted.extend(settings.co_partitioned.iter().cloned());
        let connect = args.operator.query.connect.clone();
        let mut consumer = Consumer::builder(
            convert::name("group", &args.group).map_err(failed)?,
            wanted.into_iter().collect(),
            Arc::new(KnownTopics(topics)),
            connect.coordinators,
        )
        .credentials(connect.credentials)
        .client(format!("tenure fence {}", args.group))
        .takeover(settings.takeover)
        .load(settings.load)
        .co_partitioned(settings.co_partitioned);
        let home = sinks.iter().position(|sink| sink.capabilities().home == settings.home);
        let home = home.filter(|_| settings.home != Home::Coordinator);
        let home = home.map(|place| sinks.swap_remove(place));
        for sink in sinks {
            consumer = consumer.also(sink);
        }
        match home {
            Some(home) => run(consumer.home(OnlyRegisters(home))),
            None => run(consumer),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.run.is_finished()
    }

    /// Leaves the group. An error: it was no member, or could not go on.
    pub(super) async fn stop(self) -> Result<(), Failure> {
        self.stopper.stop(LEAVE);
        self.run.await.map_err(failed)?.map_err(failed)?;
        Ok(())
    }
}

fn run<S: FencedSink>(consumer: ConsumerBuilder<S>) -> Result<FencingMember, Failure> {
    let consumer = consumer.build().map_err(failed)?;
    let stopper = consumer.stopper();
    // Nothing is read under a fence, and the source has nothing if it is lifted.
    let run = tokio::spawn(consumer.run(|_owned| async { Err(ONLY_REGISTERS.into()) }));
    Ok(FencingMember { stopper, run })
}

fn failed(error: impl ToString) -> Failure {
    let message = format!(
        "{}\nnext: the fence keeps new owners from writing, but former ones may still write: fix this and repeat the command",
        error.to_string()
    );
    Failure::unknown(message)
}

/// One life of each topic of the group; the coordinator knows the others.
fn known_topics(group: &v1::DescribeGroupResponse) -> Result<Vec<TopicInfo>, Failure> {
    let mut topics: Vec<TopicInfo> = Vec::new();
    for found in group.topics.iter().filter(|found| found.partition_count > 0) {
        let topic: TopicName = convert::name("topic", &found.topic).map_err(failed)?;
        if topics.iter().all(|known| known.topic != topic) {
            let topic_id = TopicId::parse(&found.topic_id).map_err(failed)?;
            topics.push(TopicInfo {
                topic,
                topic_id,
                partition_count: found.partition_count,
                racks: tenure_model::ReplicaRacks::default(),
            });
        }
    }
    Ok(topics)
}

/// The topics as the coordinator knows them, without records.
struct KnownTopics(Vec<TopicInfo>);

#[async_trait]
impl RecordSource for KnownTopics {
    async fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        Ok(self.0.iter().filter(|info| names.contains(&info.topic)).cloned().collect())
    }

    async fn start(
        &self,
        _topic: &TopicName,
        _partition: Partition,
        _policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        Err(SourceError::Fatal(ONLY_REGISTERS.into()))
    }

    async fn open(
        &self,
        _topic: &TopicName,
        _partition: Partition,
        _from: NextOffset,
        _read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        Err(SourceError::Fatal(ONLY_REGISTERS.into()))
    }

    async fn close(&self, _partition: Partition) {}

    async fn shutdown(&self, _deadline: Duration) {}
}

/// The home of a group's offsets, without a way to read or move them.
struct OnlyRegisters(Arc<dyn RegisterOnly>);

impl FencedSink for OnlyRegisters {
    type Writer = NoWriter;

    fn name(&self) -> &str {
        self.0.name()
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn register(&self, grant: &Grant) -> Result<Registered<NoWriter>, SinkError> {
        let displaced = self.0.register_only(grant).await?;
        Ok(Registered { writer: NoWriter, displaced })
    }
}

struct NoWriter;

fn nothing<T>() -> Result<T, SinkError> {
    Err(SinkError::Misconfigured(ONLY_REGISTERS.to_owned()))
}

impl FencedWriter for NoWriter {
    async fn resume(&mut self, _verified: &Verified) -> Result<Option<NextOffset>, SinkError> {
        nothing()
    }

    async fn initialise(&mut self, _start: NextOffset) -> Result<NextOffset, SinkError> {
        nothing()
    }

    async fn resolve(&mut self) -> Result<Resolved, SinkError> {
        nothing()
    }

    async fn retire(self) -> Result<(), SinkError> {
        Ok(())
    }
}
