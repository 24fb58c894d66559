//! A group of its own on a node that all tests share.

use std::process::Output;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde_json::Value;
use tenure_harness::cluster::{Cluster, LONG_LEASE};
use tenure_harness::wait::{eventually, happens};
use tenure_model::{LeaseSettings, MemberId, TopicName};
use tenure_proto::v1;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{BoxError, FencedSink};
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, ConsumerBuilder, Limits, Owned, Stopper};
use tokio::runtime::{Builder, Runtime};

use crate::operate::page;

pub(crate) const LEASE: LeaseSettings =
    LeaseSettings { heartbeat_interval_ms: 2_000, ..LONG_LEASE };

/// Lengths that show faults soon, and outlast a busy machine.
const LENGTHS: &str = "
[cluster_settings]
clock_drift_max_ms = 100
acquire_deadline_ms = 600000
prepare_deadline_ms = 600000
rebalance_delay_ms = 100
silence_slack_ms = 200
stalled_after_ms = 5000
backoff_ms = 500
backoff_max_ms = 2000
# Tests of several groups lose members at the same time.
vanished_share_percent = 100
";

/// The node of all tests that run at this moment; it ends with the last of them.
fn shared_node() -> Arc<Cluster> {
    static NODE: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
    let mut node = NODE.lock().unwrap_or_else(PoisonError::into_inner);
    node.upgrade().unwrap_or_else(|| {
        let started = Arc::new(Cluster::start_with(1, LENGTHS));
        *node = Arc::downgrade(&started);
        started
    })
}

pub(crate) fn orders() -> TopicName {
    TopicName::new("orders").unwrap()
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// One fault in a group of its own.
pub(crate) struct OperatedGroup {
    pub(crate) fault: &'static str,
    pub(crate) node: Arc<Cluster>,
    /// Has the topic `orders`.
    pub(crate) source: MemorySource,
    /// Where the members are.
    pub(crate) runtime: Runtime,
}

impl OperatedGroup {
    pub(crate) fn new(fault: &'static str, partition_count: u32) -> Self {
        Self::on(shared_node(), fault, partition_count)
    }

    /// On a node of its own, for a test that affects the whole cluster.
    pub(crate) fn on_own_node(fault: &'static str, partition_count: u32) -> Self {
        Self::on(Arc::new(Cluster::start_with(1, LENGTHS)), fault, partition_count)
    }

    pub(crate) fn on(node: Arc<Cluster>, fault: &'static str, partition_count: u32) -> Self {
        let source = MemorySource::new();
        source.create_topic(&orders(), partition_count);
        Self { fault, node, source, runtime: runtime() }
    }

    pub(crate) fn append(&self, count: u32) {
        (0..count).for_each(|number| {
            self.source.append(&orders(), 0, number.to_string()).unwrap();
        });
    }

    pub(crate) fn consumer(&self, member: &str) -> ConsumerBuilder<CoordinatorOffsets> {
        let source = Arc::new(self.source.reader());
        let (group, addresses) = (self.fault.parse().unwrap(), self.node.addresses().to_vec());
        Consumer::builder(group, vec![orders()], source, addresses)
            .member(MemberId::new(member).unwrap())
            .lease(LEASE)
    }

    /// Starts a member, which ends with the runtime of this group.
    pub(crate) fn run<S, F, R>(&self, consumer: ConsumerBuilder<S>, handler: F) -> Stopper
    where
        S: FencedSink,
        F: Fn(Owned<S>) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let _guard = self.runtime.enter();
        let consumer = consumer.build().unwrap();
        let stopper = consumer.stopper();
        drop(self.runtime.spawn(consumer.run(handler)));
        stopper
    }

    /// A member that works.
    pub(crate) fn member(&self, name: &str) -> Stopper {
        self.run(self.consumer(name), read_on)
    }

    /// Runs the program `tenure`.
    pub(crate) fn tenure(&self, arguments: &[&str]) -> Output {
        self.node.tenure(arguments)
    }

    /// What an operator does to the group; it has to succeed. `rest` follows the name of the group.
    pub(crate) fn operate(&self, command: &str, rest: &[&str]) {
        let words = [command, self.fault];
        let output = self.tenure(&[&words[..], rest, &["--reason", "old host"]].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command} {rest:?}: {error}");
    }

    pub(crate) fn described(&self) -> Value {
        let output = self.tenure(&["describe", self.fault, "--output", "json"]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Waits until the description of the group satisfies `holds`.
    #[track_caller]
    pub(crate) fn until(&self, holds: impl Fn(&v1::DescribeGroupResponse) -> bool) {
        eventually(|| self.node.group(self.fault), holds);
    }

    /// Waits until `member` runs as many partitions.
    #[track_caller]
    pub(crate) fn until_runs(&self, member: &str, count: usize) {
        let runs = |info: &&v1::PartitionInfo| info.member == member && is_running(info);
        self.until(|group| group.partitions.iter().filter(runs).count() == count);
    }

    /// Waits until every partition has an owner that runs it.
    #[track_caller]
    pub(crate) fn until_all_run(&self) {
        self.until(|group| !group.partitions.is_empty() && group.partitions.iter().all(is_running));
    }

    /// Waits until `tenure why` says of the group, or of a member or a partition of it, what the page has.
    pub(crate) fn says(&self, subject: &[&str]) {
        page::says(self.fault, || self.tenure(&[&["why", self.fault], subject].concat()));

        // The suggested commands must work as printed.
        let mut failing = None;
        happens(|| {
            failing = self.failing_next_command(&subject.join(" "));
            failing.is_none()
        });
        assert_eq!(failing, None);
    }
}

fn is_running(info: &v1::PartitionInfo) -> bool {
    info.state() == v1::OwnershipState::Held && info.acquired
}

/// Commits whatever comes.
pub(crate) async fn read_on(owned: Owned<CoordinatorOffsets>) -> Result<(), BoxError> {
    let (mut input, mut offsets) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        offsets.commit(batch.next()).await?;
    }
    Ok(())
}
