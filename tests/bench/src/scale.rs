//! The largest group that the limits allow: how long until each partition has an owner, and whether members are answered
//! meanwhile.

use std::time::{Duration, Instant};

use tenure_model::limits::{GROUP_PARTITIONS_MAX, NAME_BYTES_MAX};
use tenure_model::{LeaseSettings, NextOffset, TopicId, TopicName};
use tenure_proto::v1;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_sdk::session::machine::Act;
use tenure_sdk::session::{
    Failure, ReleaseReason, Session, SessionConfig, SessionEvent, SessionHandle,
};
use tenure_sdk::source::TopicInfo;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::load::connect;
use super::{BenchError, Bound, Measured, Options, Scenario, nodes};
use tenure_harness::cluster::Cluster;
use tenure_harness::process::resident_mib;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "scale",
    about: "the largest group, with the longest names: until every partition has an owner",
    run,
};

const MEMBERS: u32 = 100;
const TOPICS: u32 = 10;
const TTL_MS: u64 = 30_000;
/// Members are watched for so long after the last grant too.
const CALM: Duration = Duration::from_secs(20);
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// The default is lower, so that one client cannot use up the memory of the nodes.
const SETTINGS: &str = "
[cluster_settings]
group_partitions_max = 1000000
";

const OWNED_S_MAX: f64 = 120.0;
const PATIENCE: Duration = Duration::from_secs(600);

fn run(options: &Options) -> Result<Measured, BenchError> {
    let (members, partitions, calm) = if options.is_small {
        (10, 1_000, Duration::from_secs(1))
    } else {
        (MEMBERS, GROUP_PARTITIONS_MAX, CALM)
    };
    let mut measured = Measured::default();
    let settings = format!("{SETTINGS}{}", nodes::settings(options.is_small));
    let cluster = Cluster::start_with(nodes::COUNT, &settings);
    let done = measure(&mut measured, &cluster, members, partitions, calm);
    nodes::with_output(&cluster, done)?;
    Ok(measured)
}

fn measure(
    measured: &mut Measured,
    cluster: &Cluster,
    members: u32,
    partitions: usize,
    calm: Duration,
) -> Result<(), BenchError> {
    nodes::note(measured, cluster);
    measured.setup("members", members);
    measured.setup("topics", TOPICS);
    measured.setup("partitions", partitions);
    measured.setup("name_bytes", NAME_BYTES_MAX);
    let leader = nodes::leader_address(cluster);
    let runtime = nodes::client_runtime()?;
    let (stop, stopped) = watch::channel(false);
    let started = Instant::now();
    let members = (0..members).map(|member| {
        let (handle, events) = join(cluster.addresses(), member, partitions);
        runtime.spawn(live(handle, events, stopped.clone()))
    });
    let members: Vec<_> = members.collect();
    let owned = runtime.block_on(owned(&leader, &members, partitions, started));
    std::thread::sleep(if owned.is_ok() { calm } else { Duration::ZERO });
    stop.send_replace(true);
    let mut late = 0_u32;
    for member in members {
        late += runtime.block_on(member)??;
    }
    measured.bounded("owned_s", owned?.as_secs_f64(), Bound::AtMost(OWNED_S_MAX));
    measured.bounded("late_heartbeats", f64::from(late), Bound::AtMost(0.0));
    let peaks = nodes::processes(cluster).into_iter().map(|process| resident_mib(process).1);
    measured.metric("rss_peak_mib", peaks.fold(0.0, f64::max));
    Ok(())
}

/// A name of the greatest length.
fn name(begin: &str) -> String {
    format!("{begin:-<NAME_BYTES_MAX$}")
}

fn join(
    addresses: &[String],
    member: u32,
    partitions: usize,
) -> (SessionHandle, UnboundedReceiver<SessionEvent>) {
    let topics: Vec<TopicName> = (0..TOPICS)
        .map(|topic| name(&format!("t{topic}")).parse().expect("a plain name"))
        .collect();
    let group = name("scale").parse().expect("a plain name");
    let mut config = SessionConfig::new(addresses.to_vec(), group, topics.clone());
    config.member = Some(name(&format!("m{member:04}")).parse().expect("a plain name"));
    config.lease = LeaseSettings::for_ttl(TTL_MS);
    config.rejoin = false;
    let (handle, events) = Session::start(config);
    let partition_count = u32::try_from(partitions).expect("a million is not much") / TOPICS;
    let known = topics.into_iter().map(|topic| TopicInfo {
        topic_id: TopicId::of_name(&topic),
        topic,
        partition_count,
        racks: tenure_model::ReplicaRacks::default(),
    });
    handle.act(Act::ReportTopics { topics: known.collect() });
    (handle, events)
}

/// Runs whatever is granted, until `stopped`. Gives how often two heartbeats in a row had no answer.
async fn live(
    handle: SessionHandle,
    mut events: UnboundedReceiver<SessionEvent>,
    mut stopped: watch::Receiver<bool>,
) -> Result<u32, BenchError> {
    let mut late = 0;
    loop {
        let event = tokio::select! {
            event = events.recv() => event.ok_or("a session has ended")?,
            _ = stopped.wait_for(|stopped| *stopped) => return Ok(late),
        };
        match event {
            SessionEvent::Granted(grant) => handle.act(Act::Acquired {
                partition: grant.partition,
                epoch: grant.epoch,
                home_initialised: false,
                resume: NextOffset::ZERO,
            }),
            SessionEvent::Revoked { partition, epoch, .. } => handle.act(Act::Release {
                partition,
                epoch,
                next_offset: None,
                reason: ReleaseReason::Revoked,
                failure: Failure::default(),
            }),
            SessionEvent::LeaseAtRisk { .. } => late += 1,
            event @ (SessionEvent::Lost { .. } | SessionEvent::Ended { .. }) => {
                return Err(format!("a member lost what it had: {event:?}").into());
            }
            SessionEvent::Joined { .. }
            | SessionEvent::LeaseRenewed
            | SessionEvent::Prepare(_)
            | SessionEvent::PreparationEnded { .. } => {}
        }
    }
}

/// Waits until every partition has an owner; gives the time since `started`.
async fn owned(
    leader: &str,
    members: &[JoinHandle<Result<u32, BenchError>>],
    partitions: usize,
    started: Instant,
) -> Result<Duration, BenchError> {
    let mut client = OwnershipClient::new(connect(leader).await?);
    loop {
        let groups =
            client.list_groups(v1::ListGroupsRequest::default()).await?.into_inner().groups;
        // There is no group before the first join.
        let has_all = groups.first().is_some_and(|group| {
            group.partitions as usize == partitions
                && group.members as usize == members.len()
                && group.unowned == 0
        });
        if has_all {
            return Ok(started.elapsed());
        }
        if started.elapsed() > PATIENCE || members.iter().any(JoinHandle::is_finished) {
            return Err(format!("after {:?}: {groups:?}", started.elapsed()).into());
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}
