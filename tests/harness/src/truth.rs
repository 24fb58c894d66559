//! Checks that Tenure never calls a group healthy while its records wait, and that its lags and trends are true.
//!
//! The auditor reads the end offsets from Kafka and the committed offsets from the home, on connections of its own.

mod lag;
mod views;

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use rusqlite::{Connection, OpenFlags};
use serde_json::Value;
use tokio_postgres::NoTls;

use self::lag::{History, Position};
use crate::cluster::Cluster;
use crate::cluster::block_on;
use crate::pipeline::eventually;
use crate::servers::{Kafka, MariaDb};

/// Records that have waited this long without a commit must be reported.
const WAIT_MAX: Duration = Duration::from_secs(30);

const INTERVAL: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// What to audit.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The client addresses of the nodes.
    pub coordinators: Vec<String>,
    /// The Kafka brokers.
    pub bootstrap: String,
    /// The groups, which need not exist yet.
    pub groups: Vec<String>,
    /// The URL of the database with the fence table. `None`: the coordinator is the home.
    pub database_url: Option<String>,
}

impl Subject {
    /// Groups on `cluster` that read from `kafka`.
    #[must_use]
    pub fn new(
        cluster: &Cluster,
        kafka: &Kafka,
        groups: &[String],
        database_url: Option<&str>,
    ) -> Self {
        Self {
            coordinators: cluster.addresses().to_vec(),
            bootstrap: kafka.bootstrap().to_owned(),
            groups: groups.to_vec(),
            database_url: database_url.map(str::to_owned),
        }
    }

    /// Starts an auditor that makes no request in the first seconds, so that short tests do not pay for it.
    #[must_use]
    pub fn audit(self) -> Auditor {
        Auditor::start(self, Duration::from_secs(8))
    }
}

/// Audits until it is dropped, and then fails the test if a view was wrong.
#[derive(Debug)]
pub struct Auditor {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
    findings: Arc<Mutex<Findings>>,
}

#[derive(Clone, Debug, Default)]
struct Findings {
    has_seen_waiting: bool,
    has_judged: bool,
    /// The number of samples in which a lag above zero was compared with the truth.
    lag_count: usize,
    violations: Vec<String>,
}

impl Auditor {
    /// Starts to audit after `delay`.
    #[must_use]
    pub fn start(subject: Subject, delay: Duration) -> Self {
        let ((stop, stopped), findings) = (channel(), Arc::default());
        let shared = Arc::clone(&findings);
        let thread = thread::spawn(move || run(&subject, delay, &stopped, &shared));
        Self { stop: Some(stop), thread: Some(thread), findings }
    }

    /// Waits until the auditor has seen uncommitted records.
    #[track_caller]
    pub fn until_records_wait(&self) {
        eventually(|| self.findings(), |findings| findings.has_seen_waiting);
    }

    /// Waits until records have waited long enough for the views to be judged, and requires that they were right.
    #[track_caller]
    pub fn until_judged(&self) {
        eventually(|| self.findings(), |findings| findings.has_judged).require_truth();
    }

    /// Waits until `count` lags above zero have been compared with the truth, and requires that all were right.
    #[track_caller]
    pub fn until_lags_judged(&self, count: usize) {
        let is_done =
            |findings: &Findings| findings.lag_count >= count || !findings.violations.is_empty();
        eventually(|| self.findings(), is_done).require_truth();
    }

    /// Takes no further samples.
    pub fn stop(&self) {
        if let Some(stop) = &self.stop {
            // The thread has ended already if it panicked, which `drop` reports.
            stop.send(()).ok();
        }
    }

    fn findings(&self) -> Findings {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Findings {
    #[track_caller]
    fn require_truth(&self) {
        assert!(
            self.violations.is_empty(),
            "the truth audit failed:\n{}",
            self.violations.join("\n")
        );
    }
}

impl Drop for Auditor {
    fn drop(&mut self) {
        self.stop = None;
        let ended = self.thread.take().map(JoinHandle::join);
        if !thread::panicking() {
            assert!(matches!(ended, Some(Ok(()))), "the truth auditor panicked");
            self.findings().require_truth();
        }
    }
}

/// A group, a topic and an index.
type Key = (String, String, i32);

/// The committed offset of each partition that no operator has stopped.
type Offsets = BTreeMap<Key, i64>;

fn run(subject: &Subject, delay: Duration, stopped: &Receiver<()>, findings: &Mutex<Findings>) {
    let pause = |duration| stopped.recv_timeout(duration) == Err(RecvTimeoutError::Timeout);
    if !pause(delay) {
        return;
    }

    let update = |change: &dyn Fn(&mut Findings)| {
        change(&mut findings.lock().unwrap_or_else(PoisonError::into_inner))
    };
    let (mut ends, mut waits) =
        (Ends::new(&subject.bootstrap), BTreeMap::<Key, (i64, Instant)>::new());
    let mut histories = BTreeMap::<&String, History>::new();
    while pause(INTERVAL) {
        let Some(offsets) = committed(subject) else {
            histories.clear();
            continue;
        };
        let fresh = ends.refresh(offsets.keys());

        for group in &subject.groups {
            let own = offsets.iter().filter(|(key, _)| key.0 == *group);
            let positions = own.filter_map(|((_, topic, index), committed)| {
                let partition = (topic.clone(), *index);
                let end = *fresh.get(&partition)?;
                Some((partition, Position { committed: *committed, end }))
            });

            let history = histories.entry(group).or_default();
            let judged =
                history.add(positions.collect(), || views::describe(&subject.coordinators, group));
            update(&|findings| {
                findings.lag_count += usize::from(judged.has_lag);
                findings
                    .violations
                    .extend(judged.violations.iter().map(|what| format!("{group}: {what}")));
            });
        }

        waits.retain(|key, (offset, _)| offsets.get(key) == Some(offset));
        for (key, offset) in offsets.into_iter().filter(|(key, offset)| ends.of(key) > *offset) {
            waits.entry(key).or_insert((offset, Instant::now()));
            update(&|findings| findings.has_seen_waiting = true);
        }

        // One partition of each group is judged.
        let overdue = waits.iter().filter(|(_, (_, since))| since.elapsed() >= WAIT_MAX);
        for (key, (offset, since)) in
            overdue.map(|wait| (&wait.0.0, wait)).collect::<BTreeMap<_, _>>().into_values()
        {
            let (waited, claims) = (since.elapsed(), views::claims(&subject.coordinators, key));
            // The views are right if the partition has committed meanwhile.
            if committed(subject).is_some_and(|now| now.get(key) == Some(offset)) {
                let end = ends.of(key);
                let violation =
                    format!("{key:?} waited {waited:.0?} at {offset} of {end}, but {claims:?}");
                update(&|findings| {
                    findings.has_judged = true;
                    findings.violations.extend((!claims.is_empty()).then(|| violation.clone()));
                });
            }
        }
    }
}

/// `None` if the home cannot be read. The coordinator supplies only the names, unless it is the home.
fn committed(subject: &Subject) -> Option<Offsets> {
    let fences = match &subject.database_url {
        Some(url) => Some(fences(url)?),
        None => None,
    };

    let mut offsets = Offsets::new();
    for group in &subject.groups {
        let described = views::describe(&subject.coordinators, group);
        for info in described["partitions"].as_array().into_iter().flatten() {
            let Value::String(topic_id) = &info["partition"]["topic_id"] else { continue };
            let index = i32::try_from(info["partition"]["index"].as_i64()?).ok()?;
            let offset = match &fences {
                Some(fences) => match fences.get(&format!("{group}/{topic_id}/{index}")) {
                    Some(offset) => *offset,
                    // No owner has registered in this database.
                    None => continue,
                },
                None => info["committed"].as_i64(),
            };

            if info["paused"] != true && info["replaced"] != true {
                offsets.insert(
                    (group.clone(), info["topic"].as_str()?.to_owned(), index),
                    offset.unwrap_or(0),
                );
            }
        }
    }
    Some(offsets)
}

/// The offset of each resource.
type Fences = BTreeMap<String, Option<i64>>;

const FENCES: &str = "SELECT resource, next_offset FROM tenure_fence";

fn fences(url: &str) -> Option<Fences> {
    match url.split_once(':')? {
        ("sqlite", path) => sqlite_fences(path).ok(),
        ("mysql", rest) => mysql_fences(rest.rsplit('/').next()?),
        _ => postgres_fences(url),
    }
}

fn sqlite_fences(path: &str) -> rusqlite::Result<Fences> {
    let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    connection.busy_timeout(CALL_TIMEOUT)?;
    connection.prepare(FENCES)?.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
}

fn mysql_fences(database: &str) -> Option<Fences> {
    let query = format!("SET lock_wait_timeout = 1; {FENCES}");
    let rows = MariaDb::shared().ok()?.try_sql(database, &query).ok()?;
    let rows = rows.lines().filter_map(|row| row.split_once('\t'));
    Some(rows.map(|(resource, offset)| (resource.to_owned(), offset.parse().ok())).collect())
}

fn postgres_fences(url: &str) -> Option<Fences> {
    let read = async {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.ok()?;
        tokio::spawn(connection);
        client.batch_execute("SET statement_timeout = 1000").await.ok()?;
        let rows = client.query(FENCES, &[]).await.ok()?;
        Some(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    };
    block_on(async { tokio::time::timeout(CALL_TIMEOUT, read).await.ok()? })
}

/// The last known high watermarks. They stay valid while Kafka does not respond.
struct Ends {
    client: BaseConsumer,
    known: BTreeMap<(String, i32), i64>,
}

impl Ends {
    fn new(bootstrap: &str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("isolation.level", "read_uncommitted");
        Self { client: config.create().expect("the settings are valid"), known: BTreeMap::new() }
    }

    /// Returns the ends that Kafka has just reported.
    fn refresh<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) -> BTreeMap<(String, i32), i64> {
        let mut fresh = BTreeMap::new();
        let wanted = BTreeMap::from_iter(
            keys.map(|(_, topic, index)| ((topic.clone(), *index), Offset::End)),
        );
        if wanted.is_empty() {
            return fresh;
        }

        let list = TopicPartitionList::from_topic_map(&wanted.into_iter().collect())
            .expect("the offsets are valid");
        let Ok(found) = self.client.offsets_for_times(list, CALL_TIMEOUT) else { return fresh };
        for end in found.elements() {
            if let (Ok(()), Offset::Offset(offset)) = (end.error(), end.offset()) {
                fresh.insert((end.topic().to_owned(), end.partition()), offset);
            }
        }
        self.known.extend(fresh.clone());
        fresh
    }

    fn of(&self, (_, topic, index): &Key) -> i64 {
        self.known.get(&(topic.clone(), *index)).copied().unwrap_or(0)
    }
}
