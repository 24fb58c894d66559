//! One bad worker or record harms only itself, on a real node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::figures::tell;
use tenure_harness::proxy::Proxy;
use tenure_harness::wait::{assert_elapsed, happens};
use tenure_sdk::consumer::{Backoff, ErrorPolicy, Then};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::BoxError;
use tenure_sdk::{Consumer, Limits, Owned};
use tokio::runtime::Runtime;

use crate::operate::group::{OperatedGroup, orders, read_on, runtime};

const PARTITIONS: u32 = 12;

/// When each partition was last committed.
type Commits = Arc<Mutex<Vec<Instant>>>;

fn why(operated: &OperatedGroup) -> String {
    String::from_utf8(operated.tenure(&["why", operated.fault]).stdout).unwrap()
}

fn until_why_has(operated: &OperatedGroup, text: &str) -> String {
    let mut last = String::new();
    let found = happens(|| {
        last = why(operated);
        last.contains(text)
    });
    assert!(found, "{last}");
    last
}

/// A worker that hangs at its first batch. Dropping it closes its connection without a leave, as a crash does.
struct Doomed {
    _connection: Proxy,
    _runtime: Runtime,
    has_batch: Arc<AtomicBool>,
}

impl Doomed {
    fn start(operated: &OperatedGroup, name: &str) -> Self {
        let connection = Proxy::start(operated.node.client_address(1).parse().unwrap());
        let (runtime, has_batch) = (runtime(), Arc::new(AtomicBool::new(false)));
        let group = operated.fault.parse().unwrap();
        let source = Arc::new(operated.source.reader());
        let consumer = Consumer::builder(
            group,
            vec![orders()],
            source,
            vec![connection.address().to_string()],
        )
        .member(name.parse().unwrap());

        let flag = Arc::clone(&has_batch);
        drop(runtime.spawn(async move {
            consumer.build().unwrap().run(move |owned| hang(owned, Arc::clone(&flag))).await
        }));
        Self { _connection: connection, _runtime: runtime, has_batch }
    }

    fn has_batch(&self) -> bool {
        self.has_batch.load(Ordering::Relaxed)
    }
}

async fn hang(
    owned: Owned<CoordinatorOffsets>,
    has_batch: Arc<AtomicBool>,
) -> Result<(), BoxError> {
    let (mut input, _offsets) = owned.split();
    input.next_record().await;
    has_batch.store(true, Ordering::Relaxed);
    std::future::pending().await
}

async fn commit_all(owned: Owned<CoordinatorOffsets>, commits: Commits) -> Result<(), BoxError> {
    let index = owned.grant().partition.index.get() as usize;
    let (mut input, mut offsets) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        offsets.commit(batch.next()).await?;
        commits.lock().unwrap()[index] = Instant::now();
    }
    Ok(())
}

/// Appends one record to each partition, at most five times a second.
fn produce(operated: &OperatedGroup) {
    for index in 0..PARTITIONS {
        operated.source.append(&orders(), index, "order".to_owned()).unwrap();
    }
    std::thread::sleep(Duration::from_millis(200));
}

/// Runs two healthy workers with the default settings, until a third has crashed twice and its leases have expired.
fn crash_loop() -> (OperatedGroup, Commits, Doomed) {
    let operated =
        OperatedGroup::on(Arc::new(Cluster::start_with(1, "")), "crash-loop", PARTITIONS);
    let commits = Arc::new(Mutex::new(vec![Instant::now(); PARTITIONS as usize]));
    for name in ["ann", "bob"] {
        let commits = Arc::clone(&commits);
        operated.run(operated.consumer(name), move |owned| commit_all(owned, Arc::clone(&commits)));
    }
    operated.until_runs("ann", 6);

    for name in ["bad-1", "bad-2"] {
        let worker = Doomed::start(&operated, name);
        assert!(happens(|| {
            produce(&operated);
            worker.has_batch()
        }));
    }

    let restarted = Doomed::start(&operated, "bad-3");
    until_why_has(&operated, "bad-3 takes no partitions from healthy members");
    operated.until_runs("ann", 6);
    operated.until_runs("bob", 6);
    (operated, commits, restarted)
}

#[test]
#[ignore = "full tier"]
fn worker_in_a_crash_loop_gets_no_partitions_until_a_rebalance() {
    let (operated, _, restarted) = crash_loop();
    assert!(!restarted.has_batch());

    operated.operate("rebalance", &[]);
    operated.until_runs("bad-3", 4);
}

#[test]
#[ignore = "full tier"]
fn worker_in_a_crash_loop_stalls_no_partition_for_100_seconds() {
    let end = Instant::now() + Duration::from_secs(100);
    let (operated, commits, restarted) = crash_loop();
    commits.lock().unwrap().fill(Instant::now());

    let mut longest = Duration::ZERO;
    while Instant::now() < end {
        produce(&operated);
        longest = longest.max(commits.lock().unwrap().iter().min().unwrap().elapsed());
        assert!(!restarted.has_batch(), "the worker would crash a third time");
    }

    tell(format_args!("longest stall: {longest:?}"));
    assert!(longest > Duration::ZERO);
    assert_elapsed("the longest stall", longest, Duration::from_secs(2));
}

async fn fail_until(
    is_fixed: Arc<AtomicBool>,
    owned: Owned<CoordinatorOffsets>,
) -> Result<(), BoxError> {
    if is_fixed.load(Ordering::Relaxed) {
        return read_on(owned).await;
    }
    let (mut input, _offsets) = owned.split();
    input.next_record().await;
    Err("price is not a number".into())
}

#[test]
fn resume_retries_a_parked_partition() {
    for (group, scope) in [("unpark-group", &[][..]), ("unpark-partition", &["orders/0"])] {
        let operated = OperatedGroup::new(group, 1);
        operated.append(3);
        let pause = Duration::from_millis(10);
        let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
        let is_fixed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_fixed);
        operated.run(operated.consumer("ann").on_error(policy), move |owned| {
            fail_until(Arc::clone(&flag), owned)
        });
        until_why_has(&operated, "is parked");

        is_fixed.store(true, Ordering::Relaxed);
        operated.operate("resume", scope);
        assert!(happens(|| operated.described()["partitions"][0]["committed"] == 3));
    }
}
