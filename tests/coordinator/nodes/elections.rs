//! Leadership that is handed on all the time: deadlines go on, whoever leads.

use std::time::{Duration, Instant};

use tenure_harness::cluster::{Cluster, SHORT_LENGTHS, block_on};
use tenure_harness::figures::tell;
use tenure_harness::wait::{TIMEOUT, assert_elapsed, eventually};
use tenure_model::{LeaseSettings, TopicId, TopicName};
use tenure_sdk::session::machine::Act;
use tenure_sdk::session::{Session, SessionConfig, SessionEvent, SessionHandle};
use tenure_sdk::source::TopicInfo;
use tokio::sync::mpsc::UnboundedReceiver;

use super::beside_others;

/// What two busy cores add.
const ROOM: Duration = Duration::from_secs(2);

const PARTITIONS: u32 = 2;

/// Shorter than the deadlines, so that none ends under one Raft leader.
const TRANSFER_EVERY: Duration = Duration::from_secs(5);
const DRAIN: Duration = Duration::from_secs(30);
const DRAIN_MAX: Duration = Duration::from_secs(45);
const ABSENCE: Duration = Duration::from_secs(15);
const ABSENCE_MAX: Duration = Duration::from_secs(25);

#[test]
#[ignore = "full tier"]
fn deadlines_end_in_time_though_leadership_is_handed_on_all_the_time() {
    let _machine = beside_others();
    let drain = format!("[cluster_settings]\ndrain_deadline_ms = {}", DRAIN.as_millis());
    let settings = SHORT_LENGTHS.replace("[cluster_settings]", &drain);
    let cluster = Cluster::start_with(3, &settings);

    let (gone, mut events) = join(&cluster, "absent", "gone", |config| {
        config.instance = Some("one".parse().unwrap());
        config.returning_within = Some(ABSENCE);
    });
    acquire(&gone, &mut events);
    let (stuck, mut events) = join(&cluster, "stuck", "stuck", |_| {});
    acquire(&stuck, &mut events);
    let earliest = Instant::now();
    // It is asked for a partition, and never gives it back.
    let (_next, _events) = join(&cluster, "stuck", "next", |_| {});
    block_on(gone.leave(TIMEOUT));

    let begin = Instant::now();
    let (mut absence, mut drain, mut transfers) = (None, None, 0);
    let observe = || {
        if begin.elapsed() >= TRANSFER_EVERY * (transfers + 1) {
            cluster.change(&["transfer"]);
            transfers += 1;
        }
        if cluster.describe("absent").is_ok_and(|group| group.members.is_empty()) {
            absence.get_or_insert_with(|| begin.elapsed());
        }
        let has_moved = |group: tenure_proto::v1::DescribeGroupResponse| {
            group.partitions.iter().any(|partition| partition.member == "next")
        };
        if cluster.describe("stuck").is_ok_and(has_moved) {
            drain.get_or_insert_with(|| begin.elapsed());
        }
        (absence, drain)
    };
    eventually(observe, |(absence, drain)| absence.is_some() && drain.is_some());
    tell(format_args!("{transfers} transfers: absence {absence:?}, drain {drain:?}"));
    let (absence, drain) = (absence.unwrap(), drain.unwrap());
    assert_elapsed("the absence", absence, ABSENCE_MAX + ROOM);
    assert_elapsed("the drain", drain, DRAIN_MAX + ROOM);
    let slack = begin - earliest + ROOM;
    assert!(absence + slack >= ABSENCE, "the place was kept for {absence:?} only");
    assert!(drain + slack >= DRAIN, "the partition was taken back after {drain:?} already");
    assert!(transfers >= 1, "no transfer is no test");
}

fn join(
    cluster: &Cluster,
    group: &str,
    member: &str,
    change: impl FnOnce(&mut SessionConfig),
) -> (SessionHandle, UnboundedReceiver<SessionEvent>) {
    let topic: TopicName = "orders".parse().unwrap();
    let addresses = cluster.addresses().to_vec();
    let mut config = SessionConfig::new(addresses, group.parse().unwrap(), vec![topic.clone()]);
    config.member = Some(member.parse().unwrap());
    config.lease = LeaseSettings::for_ttl(2_000);
    change(&mut config);
    let (handle, events) = Session::start(config);
    let topics = vec![TopicInfo {
        topic_id: TopicId::of_name(&topic),
        topic,
        partition_count: PARTITIONS,
        racks: tenure_model::ReplicaRacks::default(),
    }];
    handle.act(Act::ReportTopics { topics });
    (handle, events)
}

/// Waits until the member holds every partition, and says that it runs them.
fn acquire(handle: &SessionHandle, events: &mut UnboundedReceiver<SessionEvent>) {
    let mut held = 0;
    while held < PARTITIONS {
        let event = block_on(async { tokio::time::timeout(TIMEOUT, events.recv()).await });
        if let Ok(Some(SessionEvent::Granted(grant))) = event {
            let (partition, epoch) = (grant.partition, grant.epoch);
            let resume = tenure_model::NextOffset::ZERO;
            handle.act(Act::Acquired { partition, epoch, home_initialised: false, resume });
            held += 1;
        } else {
            assert!(matches!(event, Ok(Some(_))), "no grant: {event:?}");
        }
    }
}
