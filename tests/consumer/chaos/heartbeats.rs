//! Heartbeats leave on time whatever handlers, Kafka clients and other programs do.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tenure_harness::cluster::{Cluster, LONG_DURATIONS, LONG_LEASE};
use tenure_harness::figures::tell;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Kafka, require, unique_name};
use tenure_harness::tier::Tier;
use tenure_harness::wait::{TIMEOUT, assert_elapsed, eventually, happens, until};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::LeaseSettings;
use tenure_proto::v1;
use tenure_sdk::source::RecordSource as _;

use crate::chaos::member::{Member, THREADS};

const TTL_MS: u64 = 5_000;
/// After two ttls a partition that stands still is said to.
const NOT_ADVANCING_MS: u64 = 2 * TTL_MS;
/// As many as threads.
const PARTITIONS: u16 = THREADS;
/// Head of an HTTP/2 frame: length of what follows in three bytes, type, flags, stream (RFC 9113, section 4.1).
const FRAME_HEAD_BYTES: usize = 9;
/// Head of a gRPC message, within a frame of type 0.
const MESSAGE_HEAD_BYTES: usize = 5;

/// Whether a message is among these frames, which begin with one: not what keeps a connection alive.
fn has_message(mut frames: &[u8]) -> bool {
    while let [high, middle, low, kind, ..] = *frames {
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == 0 && length > MESSAGE_HEAD_BYTES {
            return true;
        }
        frames = frames.get(FRAME_HEAD_BYTES + length..).unwrap_or_default();
    }
    false
}

/// Only the full tier lets late heartbeats cost the lease.
fn lease() -> LeaseSettings {
    let short = LeaseSettings::for_ttl(TTL_MS);
    let ttl_ms = if Tier::current() == Tier::Full { TTL_MS } else { LONG_LEASE.ttl_ms };
    LeaseSettings { ttl_ms, ..short }
}

fn interval() -> Duration {
    Duration::from_millis(lease().heartbeat_interval_ms)
}

/// A member that owns all partitions and has nothing to do; its heartbeats pass through a proxy that notes them.
struct ProxiedMember {
    cluster: Cluster,
    proxy: Proxy,
    topic: String,
    group: String,
    member: Member,
}

impl ProxiedMember {
    fn new(kafka: &Kafka, each: impl Fn() + Send + Sync + 'static) -> Self {
        // Continues the table of deadlines.
        let lengths = format!("{LONG_DURATIONS}stalled_after_ms = {NOT_ADVANCING_MS}\n");
        let cluster = Cluster::start_with(1, &lengths);
        let proxy = Proxy::start(cluster.addresses()[0].parse().unwrap());
        let topic = kafka.new_topic("beats", PARTITIONS);
        let group = unique_name("beats");
        let address = proxy.address().to_string();
        let member = Member::join(kafka.bootstrap(), &address, &group, &topic, lease(), each);
        let proxied = Self { cluster, proxy, topic, group, member };
        let owned = happens(|| {
            proxied.partitions().iter().filter(|found| found.acquired).count()
                == usize::from(PARTITIONS)
        });
        assert!(owned, "{}", proxied.cluster.output());
        proxied
    }

    fn partitions(&self) -> Vec<v1::PartitionInfo> {
        self.cluster.group(&self.group).partitions
    }

    fn epochs(&self) -> Vec<u64> {
        let held = v1::OwnershipState::Held;
        let partitions = self.partitions();
        assert!(partitions.iter().all(|found| found.state() == held), "{partitions:?}");
        partitions.iter().map(|found| found.epoch).collect()
    }

    fn heartbeats(&self, since: Instant) -> Vec<Instant> {
        let uploads = self.proxy.uploads().into_iter();
        uploads.filter(|(at, bytes)| *at >= since && has_message(bytes)).map(|(at, _)| at).collect()
    }

    /// Asserts that from `since` on heartbeats came each interval, late by less than a tenth of it.
    fn assert_punctual(&self, what: &str, since: Instant) {
        let beats = self.heartbeats(since);
        let longest =
            beats.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(since.elapsed());
        let late = longest.saturating_sub(interval());
        tell(format_args!(
            "{what}: {} heartbeats, the latest by {late:?} of {:?}",
            beats.len(),
            interval()
        ));
        assert_elapsed(what, late, interval() / 10);
        assert_elapsed(
            what,
            since.elapsed(),
            interval() * (u32::try_from(beats.len()).unwrap() + 3),
        );
    }
}

#[test]
fn handler_that_blocks_every_thread_of_the_runtime_for_five_ttls_delays_no_heartbeat_and_keeps_its_partition()
 {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let threads = usize::from(THREADS);
    let blocked = Arc::new(AtomicUsize::new(0));
    let told = Arc::clone(&blocked);
    let is_released = Arc::new(AtomicBool::new(false));
    let release = Arc::clone(&is_released);
    // As many partitions as threads: each handler blocks one of them with its first record.
    let proxied = ProxiedMember::new(kafka, move || {
        if told.fetch_add(1, Ordering::SeqCst) < threads {
            until("the release", || is_released.load(Ordering::SeqCst));
        }
    });
    let epochs = proxied.epochs();
    assert!(
        proxied.partitions().iter().all(|found| found.not_advancing != Some(true)),
        "an idle one advances"
    );
    (0..PARTITIONS).for_each(|partition| kafka.produce(&proxied.topic, partition, &["first"]));
    let all_blocked = happens(|| blocked.load(Ordering::SeqCst) == threads);
    assert!(all_blocked, "a handler got no record");
    let since = Instant::now();
    kafka.produce(&proxied.topic, 0, &["second"]);
    if Tier::current() == Tier::Full {
        thread::sleep(Duration::from_millis(TTL_MS * 5));
    }
    until("three heartbeats", || proxied.heartbeats(since).len() >= 3);

    // Owned and not advancing, all of them; not expired.
    let has_stalled = |found: &v1::PartitionInfo| found.not_advancing == Some(true);
    for found in eventually(|| proxied.partitions(), |all| all.iter().all(has_stalled)) {
        assert!(found.still_ms.unwrap_or(0) >= NOT_ADVANCING_MS, "{found:?}");
        assert!(found.position.unwrap_or(0) < 2, "a blocked handler goes on: {found:?}");
    }
    assert_eq!(proxied.epochs(), epochs);
    proxied
        .cluster
        .node(1)
        .wait_for_line(|line| line.contains("partition has stalled"), TIMEOUT)
        .unwrap();
    assert_eq!(proxied.member.count(), threads, "a record was delivered by a blocked runtime");
    proxied.assert_punctual("every thread of the runtime blocked", since);
    release.store(true, Ordering::SeqCst);
    // It goes on as if nothing had been.
    let goes_on = happens(|| proxied.member.count() == threads + 1);
    assert!(goes_on, "the partition did not go on");
    let advance =
        happens(|| proxied.partitions().iter().all(|found| found.not_advancing != Some(true)));
    assert!(advance, "{:?}", proxied.partitions());
    assert_eq!(proxied.epochs(), epochs);
}

#[test]
#[ignore = "full tier"]
fn kafka_client_that_is_dropped_while_its_broker_hangs_delays_no_heartbeat() {
    let Some(kafka) = require(Kafka::start()) else { return };
    let proxied = ProxiedMember::new(&kafka, || {});
    let epochs = proxied.epochs();
    let other = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
    let topics = [proxied.topic.parse().unwrap()];
    proxied.member.runtime.block_on(other.topics(&topics)).unwrap();
    kafka.pause();
    let since = Instant::now();
    // Inside the runtime of the member, as an application would.
    proxied.member.runtime.block_on(async move { drop(other) });
    thread::sleep(Duration::from_millis(TTL_MS * 3));
    proxied.assert_punctual("a kafka client dropped, its broker hung", since);
    assert_eq!(proxied.epochs(), epochs);
    kafka.resume();
}

#[test]
#[ignore = "full tier"]
fn busy_processors_delay_no_heartbeat() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let proxied = ProxiedMember::new(kafka, || {});
    let epochs = proxied.epochs();
    let ending = AtomicBool::new(false);
    let threads = thread::available_parallelism().map_or(2, std::num::NonZeroUsize::get) * 2;
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !ending.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let since = Instant::now();
        thread::sleep(Duration::from_millis(TTL_MS * 3));
        // Before any panic: the scope waits for its threads.
        ending.store(true, Ordering::Relaxed);
        proxied.assert_punctual("twice as many busy threads as processors", since);
    });
    assert_eq!(proxied.epochs(), epochs);
}
