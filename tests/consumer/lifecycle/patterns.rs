//! Topics that appear and disappear under a pattern, across processes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use tenure_core::level::NEWEST;
use tenure_sdk::source::{ReadAhead, RecordSource, RecordStream, SourceError, TopicInfo};

use super::*;

/// Why a listing lacks a topic.
#[derive(Clone, Copy, Debug)]
enum Absence {
    Deleted,
    Denied,
    Outage,
}

/// The brokers' view of the topics, for all processes of a test.
#[derive(Default)]
struct Brokers {
    absent: Mutex<BTreeMap<TopicName, Absence>>,
    listings: AtomicUsize,
}

struct Source(MemorySource, Arc<Brokers>);

#[async_trait]
impl RecordSource for Source {
    /// As with Kafka, a topic that cannot be described is an error only if no other is found.
    async fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        let mut found = self.0.topics(names).await?;
        let absent = self.1.absent.lock().unwrap();
        found.retain(|info| !absent.contains_key(&info.topic));

        match names.iter().find_map(|name| absent.get(name)).filter(|_| found.is_empty()) {
            Some(Absence::Denied) => Err(SourceError::Fatal("denied".into())),
            Some(Absence::Outage) => Err(SourceError::Transient("timeout".into())),
            Some(Absence::Deleted) | None => Ok(found),
        }
    }

    async fn topic_names(&self) -> Result<Vec<TopicName>, SourceError> {
        let mut names = self.0.topic_names().await?;
        names.retain(|name| !self.1.absent.lock().unwrap().contains_key(name));
        self.1.listings.fetch_add(1, Ordering::Relaxed);
        Ok(names)
    }

    async fn start(
        &self,
        topic: &TopicName,
        partition: Partition,
        policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        self.0.start(topic, partition, policy).await
    }

    async fn open(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        self.0.open(topic, partition, from, read_ahead).await
    }

    async fn close(&self, partition: Partition) {
        self.0.close(partition).await;
    }

    async fn shutdown(&self, deadline: Duration) {
        self.0.shutdown(deadline).await;
    }
}

struct Patterns {
    pipeline: MemoryPipeline,
    brokers: Arc<Brokers>,
}

impl Patterns {
    async fn new() -> Self {
        let pipeline = MemoryPipeline::new().await;
        let level = || pipeline.node.raft().with_machine(|machine| machine.state().level);
        until("the newest feature level", || level() == NEWEST).await;
        Self { pipeline, brokers: Arc::default() }
    }

    fn start(&self, pattern: &str, policy: ResetPolicy) -> Running {
        let MemoryPipeline { node, group, source, .. } = &self.pipeline;
        let source = Arc::new(Source(source.reader(), Arc::clone(&self.brokers)));
        let consumer = Consumer::builder(
            group.clone(),
            vec![],
            source,
            vec![node.client_address().to_string()],
        )
        .topics_matching(pattern)
        .topics_interval(Duration::from_millis(100))
        .reset_policy(policy)
        .lease(LeaseSettings { heartbeat_interval_ms: 200, ..LONG_LEASE })
        .build()
        .unwrap();

        let stopper = consumer.stopper();
        let counters = consumer.counters();
        Running { run: tokio::spawn(consumer.run(do_all)), stopper, counters }
    }

    /// Creates a topic with two partitions and two records.
    fn create(&self, name: &str) {
        let topic = TopicName::new(name).unwrap();
        self.pipeline.source.create_topic(&topic, 2);
        for index in 0..2 {
            self.pipeline.source.append(&topic, index, "x").unwrap();
        }
    }

    fn set_absent(&self, name: &str, absence: Absence) {
        self.brokers.absent.lock().unwrap().insert(TopicName::new(name).unwrap(), absence);
    }

    async fn until(
        &self,
        holds: impl Fn(&v1::DescribeGroupResponse) -> bool,
    ) -> v1::DescribeGroupResponse {
        let address = format!("http://{}", self.pipeline.node.client_address());
        let client = OwnershipClient::connect(address).await.unwrap();
        let describe = async || {
            let request = v1::DescribeGroupRequest { group: self.pipeline.group.to_string() };
            client
                .clone()
                .describe_group(request)
                .await
                .map(tonic::Response::into_inner)
                .unwrap_or_default()
        };
        eventually_async(describe, holds).await
    }

    /// Waits until the only member reads `topics`, and the group knows the `deleted` ones.
    async fn until_topics(&self, topics: &[&str], deleted: &[&str]) -> v1::GroupSummary {
        let holds = |group: &v1::DescribeGroupResponse| {
            let gone = group.topics.iter().filter(|info| info.deleted).map(|info| &*info.topic);
            let is_settled =
                |info: &v1::PartitionInfo| info.acquired == topics.contains(&&*info.topic);
            matches!(&group.members[..], [member] if member.topics == topics)
                && BTreeSet::from_iter(gone) == deleted.iter().copied().collect()
                && group.topics.len() == topics.len() + deleted.len()
                && group.partitions.iter().all(is_settled)
        };
        self.until(holds).await.summary.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_that_appears_between_two_processes_is_read_from_its_start_unless_the_pattern_changed()
 {
    let patterns = Patterns::new().await;
    patterns.create("bills-a");
    let first = patterns.start("bills-.*", ResetPolicy::Latest);
    patterns.until_topics(&["bills-a"], &[]).await;
    assert!(first.stop().await.clean);

    for (topic, pattern, policy, expected) in [
        ("bills-b", "bills-.*", ResetPolicy::Latest, 2),
        ("bills-c", "bills-.*", ResetPolicy::Fail, 2),
        ("bills-d", "bills-[a-z]", ResetPolicy::Latest, 0),
    ] {
        patterns.create(topic);
        let process = patterns.start(pattern, policy);
        let is_read = |info: &&v1::PartitionInfo| info.topic == topic && info.committed == Some(1);
        patterns.until(|group| group.partitions.iter().filter(is_read).count() == 2).await;

        assert_eq!(process.counters.records_delivered(), expected, "{topic}");
        assert!(process.stop().await.clean);
    }
    patterns.pipeline.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_topic_is_dropped_and_one_that_is_denied_or_unreachable_is_not() {
    let patterns = Patterns::new().await;
    let all = ["bills-a", "bills-b", "bills-c", "bills-d"];
    all.iter().for_each(|name| patterns.create(name));
    let first = patterns.start("bills-.*", ResetPolicy::Earliest);
    patterns.until_topics(&all, &[]).await;

    patterns.set_absent("bills-a", Absence::Denied);
    patterns.set_absent("bills-c", Absence::Outage);
    patterns.set_absent("bills-b", Absence::Deleted);
    patterns.until_topics(&["bills-a", "bills-c", "bills-d"], &["bills-b"]).await;
    let listings = || patterns.brokers.listings.load(Ordering::Relaxed);
    let before = listings();
    until("further listings", || listings() > before + 2).await;
    let summary = patterns.until_topics(&["bills-a", "bills-c", "bills-d"], &["bills-b"]).await;
    assert_eq!(summary.unowned, 0);
    patterns.until(|group| group.diagnosis.is_none()).await;

    // The next process has never seen these.
    assert!(first.stop().await.clean);
    patterns.set_absent("bills-a", Absence::Deleted);
    patterns.set_absent("bills-c", Absence::Deleted);
    let second = patterns.start("bills-.*", ResetPolicy::Earliest);
    patterns.until_topics(&["bills-d"], &all[..3]).await;

    patterns.set_absent("bills-d", Absence::Deleted);
    patterns.until_topics(&[], &all).await;

    patterns.brokers.absent.lock().unwrap().clear();
    patterns.until_topics(&all, &[]).await;
    assert_eq!(second.counters.records_delivered(), 0, "the offsets were kept");
    assert!(second.stop().await.clean);
    patterns.pipeline.node.shutdown().await;
}
