//! One topic, one table, and the workers of every error policy between them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::feed::{Feed, Rate};
use tenure_harness::servers::{Kafka, Postgres};
use tenure_harness::tier::Tier;
use tenure_harness::truth::{Auditor, Subject};
use tenure_harness::wait::{assert_elapsed, happens};
use tenure_harness::zombie::payload;
use tenure_sdk::consumer::Counters;
use tokio::runtime::{Builder, Runtime};

use crate::outages::workers::{CREATE, Policy, Workers};

pub(crate) const PARTITIONS: u16 = 2;

/// Every partition must run again this soon after a fault has ended.
const RECOVERY_MAX: Duration = Duration::from_secs(15);

/// Number of rows by policy and partition.
pub(crate) type Counts = BTreeMap<String, u64>;

pub(crate) struct Pipeline {
    pub(crate) auditor: Auditor,
    runtime: Runtime,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) database: String,
    pub(crate) workers: Workers,
    counters: Vec<(Policy, Arc<Counters>)>,
}

/// Audits the database that the workers connect to.
pub(crate) fn auditor(cluster: &Cluster, kafka: &Kafka, workers: &Workers) -> Auditor {
    let groups = Policy::ALL.map(|policy| policy.group(&workers.topic));
    Subject::new(cluster, kafka, &groups, Some(&workers.database_url)).audit()
}

/// Coordinators that the running tests share. They have the default settings in the full tier.
fn shared_cluster() -> Arc<Cluster> {
    static CLUSTER: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
    let mut shared = CLUSTER.lock().unwrap_or_else(PoisonError::into_inner);
    let start = || match Tier::current() {
        Tier::Full => Cluster::start_with(3, ""),
        Tier::Ci | Tier::Fast => Cluster::start_patient(1),
    };
    let cluster = shared.upgrade().unwrap_or_else(|| Arc::new(start()));
    *shared = Arc::downgrade(&cluster);
    cluster
}

impl Pipeline {
    /// Creates the topic and the table.
    pub(crate) fn new(kafka: &Kafka, postgres: &Postgres) -> Self {
        let (cluster, database) = (shared_cluster(), postgres.new_database());
        postgres.sql(&database, CREATE);
        let workers = Workers {
            bootstrap: kafka.bootstrap().to_owned(),
            topic: kafka.new_topic("orders", PARTITIONS),
            database_url: postgres.url_of(&database, postgres.port()),
            coordinators: cluster.addresses().to_vec(),
            work: Duration::ZERO,
        };

        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let auditor = auditor(&cluster, kafka, &workers);
        Self { auditor, runtime, cluster, database, workers, counters: Vec::new() }
    }

    pub(crate) fn start_workers(&mut self) {
        let per_group = if Tier::current() == Tier::Full { 2 } else { 1 };
        for policy in Policy::ALL.repeat(per_group) {
            let counters = self.runtime.block_on(self.workers.start(policy));
            self.counters.extend(counters.map(|counters| (policy, counters)));
        }
    }

    /// Starts the workers and a producer, and waits until every partition has rows.
    pub(crate) fn start(&mut self, kafka: &Kafka, postgres: &Postgres) -> Feed {
        self.start_workers();
        let rate = Rate { pause: Duration::from_millis(400), records: 3 };
        let feed = Feed::start(kafka, &self.workers.topic, PARTITIONS.into(), rate);
        self.advances(postgres);
        feed
    }

    /// Writes the first `count` records of each partition.
    pub(crate) fn produce(&self, kafka: &Kafka, count: u64) {
        for partition in 0..PARTITIONS {
            let values: Vec<_> = (0..count).map(|at| payload(partition.into(), at)).collect();
            kafka.produce(&self.workers.topic, partition, &values);
        }
    }

    pub(crate) fn counts(&self, postgres: &Postgres) -> Counts {
        let rows = postgres
            .sql(&self.database, "SELECT policy || '/' || part, count(*) FROM copies GROUP BY 1");
        let rows = rows.lines().filter_map(|row| row.split_once('|'));
        rows.map(|(key, count)| (key.to_owned(), count.parse().unwrap())).collect()
    }

    fn all_counts(&self, postgres: &Postgres, holds: impl Fn(&str, u64) -> bool) -> bool {
        let counts = self.counts(postgres);
        counts.len() == Policy::ALL.len() * usize::from(PARTITIONS)
            && counts.iter().all(|(key, count)| holds(key, *count))
    }

    fn is_beyond(&self, postgres: &Postgres, before: &Counts) -> bool {
        self.all_counts(postgres, |key, count| Some(&count) > before.get(key))
    }

    /// Waits until every partition has more rows than at present.
    pub(crate) fn advances(&self, postgres: &Postgres) {
        let before = self.counts(postgres);
        self.wait("new rows", || self.is_beyond(postgres, &before));
    }

    /// Asserts that every partition gets beyond `before` in time. Call it when the fault has ended.
    pub(crate) fn recovers_from(&self, postgres: &Postgres, before: &Counts) {
        let started = Instant::now();
        self.wait("recovery", || self.is_beyond(postgres, before));
        assert_elapsed("the recovery", started.elapsed(), RECOVERY_MAX);
    }

    pub(crate) fn recovers(&self, postgres: &Postgres) {
        self.recovers_from(postgres, &self.counts(postgres));
    }

    fn total(&self, policy: Policy, count: fn(&Counters) -> u64) -> u64 {
        self.counters
            .iter()
            .filter(|(of, _)| *of == policy)
            .map(|(_, counters)| count(counters))
            .sum()
    }

    /// Waits until the fault has ended a run of a handler in every group that has counters.
    pub(crate) fn is_hit(&self) {
        let is_hit = |policy| self.total(policy, Counters::sink_outages) > 0;
        self.wait("an outage in every group", || {
            self.counters.iter().all(|(policy, _)| is_hit(*policy))
        });
    }

    pub(crate) fn why(&self, policy: Policy) -> String {
        let output = self.cluster.tenure(&["why", &policy.group(&self.workers.topic)]);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Waits until `tenure why` reports a problem with one of `texts`, and returns its output.
    pub(crate) fn why_shows(&self, policy: Policy, texts: &[&str]) -> String {
        let has_text = |found: &str| texts.iter().any(|text| found.contains(text));
        let group = policy.group(&self.workers.topic);
        let wanted = texts.join(" or ");
        self.wait(&wanted, || has_text(&self.cluster.diagnoses(&group)));

        let mut why = String::new();
        self.wait(&wanted, || {
            why = self.why(policy);
            has_text(&why) && !why.contains("nothing is wrong")
        });
        why
    }

    /// Asserts that the table has the first `count` records of each partition once per group, without any policy's help.
    pub(crate) fn audit(&self, postgres: &Postgres, count: u64) {
        self.has_exactly(postgres, &Vec::from_iter(0..count));
        for policy in Policy::ALL {
            assert_eq!(self.total(policy, Counters::dead_letters), 0, "{policy:?}");
            assert_eq!(self.total(policy, Counters::handler_failures), 0, "{policy:?}");
        }
    }

    pub(crate) fn has_exactly(&self, postgres: &Postgres, offsets: &[u64]) {
        let count = offsets.len() as u64;
        self.wait("all rows", || self.all_counts(postgres, |_, found| found >= count));

        let mut expected = Vec::new();
        for partition in 0..u32::from(PARTITIONS) {
            expected.extend(
                offsets.iter().map(|at| format!("{partition}|{at}|{}", payload(partition, *at))),
            );
        }
        for policy in Policy::ALL {
            let query = format!(
                "SELECT part, at, value FROM copies WHERE policy = '{policy:?}' ORDER BY 1, 2"
            );
            let rows = postgres.sql(&self.database, &query);
            assert_eq!(Vec::from_iter(rows.lines()), expected, "{policy:?}");
        }
    }

    fn wait(&self, what: &str, condition: impl FnMut() -> bool) {
        let why = || Policy::ALL.map(|policy| self.why(policy)).concat();
        assert!(happens(condition), "timed out waiting for {what}:\n{}{:?}", why(), self.counters);
    }
}
