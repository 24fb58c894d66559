//! More than nodes can take: connections that say nothing, watches that nobody reads, members that announce too much.
//! Nodes live, and members that behave notice nothing.

use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::time::Duration;

use tenure_harness::cluster::{Cluster, SHORT_LENGTHS, block_on};
use tenure_harness::figures::tell;
use tenure_harness::load::{Load, Report, Shape};
use tenure_harness::wait::happens;
use tenure_model::{TopicId, TopicName};
use tenure_proto::raft::Packet;
use tenure_proto::raft::raft_client::RaftClient;
use tenure_proto::v1::membership_client::MembershipClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_proto::{error_of_status, v1};
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

/// Files that each node may open.
const FILES_MAX: u64 = 1_024;

const IDLE: usize = 5_000;

/// Memory that a node may take for all of this, and keep for a while, in MiB.
const MEMORY_MAX: u64 = 150;

/// The load of the test must not cause an election on a busy machine.
const RAFT: &str = "[raft]
election_timeout_min_ms = 3000
election_timeout_max_ms = 4000";

/// Members that behave.
fn load(cluster: &Cluster) -> Load {
    let load = Load::start(cluster.addresses(), Shape::default());
    load.wait_for_more(100);
    load
}

/// Everybody goes on with what he had.
fn assert_undisturbed(cluster: &Cluster, load: &Load, before: &Report, by: &str) {
    load.wait_for_more(100);
    let now = load.report();
    assert!(now.complaints.is_empty(), "{by}: {:#?}", now.complaints);
    assert_eq!(now.epochs, before.epochs, "{by}: nothing has moved");
    assert_eq!(cluster.running().len(), 3, "{by}");
    let is_healthy = || cluster.tenure(&["cluster"]).status.success();
    assert!(happens(is_healthy), "{by}: {}", cluster.output());
}

fn memory_mib(cluster: &Cluster) -> Vec<u64> {
    let of = |node: u64| {
        let status = format!("/proc/{}/status", cluster.node(node).pid());
        let status = std::fs::read_to_string(status).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1_024
    };
    cluster.running().into_iter().map(of).collect()
}

#[test]
fn crowds_disturb_nobody_who_behaves() {
    let mut cluster = Cluster::start_with(3, &format!("{SHORT_LENGTHS}\n{RAFT}\n"));
    for node in cluster.running() {
        cluster.terminate(node);
        cluster.run_with_limit(node, "-n", FILES_MAX);
        cluster.wait_for_restart(node);
    }
    let load = load(&cluster);
    let (before, memory) = (load.report(), memory_mib(&cluster));

    let idle = connections(&cluster);
    assert_undisturbed(&cluster, &load, &before, "idle connections");
    drop(idle);

    let watches = unread_watches(&cluster.client_address(cluster.raft_leader().0));
    assert_undisturbed(&cluster, &load, &before, "watches that nobody reads");
    drop(watches);

    let leader = cluster.client_address(cluster.raft_leader().0);
    for member in 0..20 {
        let refused = block_on(announce(&leader, member)).unwrap_err();
        let refused = error_of_status(&refused);
        assert_eq!(refused.code, "LIMIT_REACHED", "{refused:?}");
        assert!(refused.message.contains("group_partitions_max"), "{refused:?}");
    }
    assert_undisturbed(&cluster, &load, &before, "members that announce a million partitions");

    for node in cluster.running() {
        let refused = block_on(forge_snapshot(&cluster.raft_address(node), node)).unwrap_err();
        let named = "a snapshot of 9223372036854775808 bytes, at most";
        assert!(refused.message().contains(named), "{refused:?}");
    }
    assert_undisturbed(&cluster, &load, &before, "snapshots of 2^63 bytes");

    let now = memory_mib(&cluster);
    tell(format_args!("memory of the nodes: {memory:?} MiB before, {now:?} MiB after"));
    let grown = memory.iter().zip(&now).map(|(before, now)| now.saturating_sub(*before)).max();
    assert!(grown < Some(MEMORY_MAX), "{grown:?}");
    let report = load.finish();
    assert!(report.complaints.is_empty(), "{:#?}", report.complaints);
}

/// Connections that say nothing, to all ports in turn.
fn connections(cluster: &Cluster) -> Vec<TcpStream> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let nodes = cluster.running().into_iter();
    let ports = nodes.flat_map(|node| [cluster.client_address(node), cluster.raft_address(node)]);
    let ports: Vec<_> = ports.map(|port| port.parse().unwrap()).collect();
    let open = |port| TcpStream::connect_timeout(port, Duration::from_secs(5)).ok();
    let open: Vec<_> = ports.iter().cycle().take(IDLE).filter_map(open).collect();
    assert!(open.len() > IDLE / 2, "{} connections only", open.len());
    open
}

fn connect(address: &str, from: [u8; 4]) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let from = IpAddr::V4(Ipv4Addr::from(from));
    block_on(endpoint.local_address(Some(from)).connect()).unwrap()
}

async fn watch(channel: Channel) -> Result<Streaming<v1::WatchResponse>, Status> {
    let watching = OwnershipClient::new(channel).watch(v1::WatchRequest::default()).await;
    Ok(watching?.into_inner())
}

/// As many watches as one client gets.
fn unread_watches(address: &str) -> Vec<Streaming<v1::WatchResponse>> {
    // Each connection may have so many calls under way.
    let channels: Vec<_> = (0..10).map(|_| connect(address, [127, 0, 0, 1])).collect();
    let mut open = Vec::new();
    let refused = channels.iter().cycle().take(1_100).find_map(|channel| {
        match block_on(watch(channel.clone())) {
            Ok(watch) => {
                open.push(watch);
                None
            }
            Err(status) => Some(error_of_status(&status)),
        }
    });
    let refused = refused.expect("there is a limit");
    assert_eq!(refused.code, "OVERLOADED", "{refused:?}");
    assert!(refused.message.contains("limits.watches_per_address_max"), "{refused:?}");
    // Another client is served as ever.
    let other = connect(address, [127, 0, 0, 2]);
    block_on(async { watch(other).await.unwrap().message().await.unwrap().unwrap() });
    open
}

/// Announces a snapshot of 2^63 bytes to a node in the name of another one, and begins to send it.
async fn forge_snapshot(address: &str, node: u64) -> Result<(), Status> {
    // A vote of another node in term 1, no last entry, no members, the size, and a checksum.
    let vote = [1, 1, node % 3 + 1, 1].map(|number| u8::try_from(number).unwrap());
    let size = [[0x80; 9].as_slice(), &[1]].concat();
    let announcement = [&vote[..], &[0; 4], &size, &[0]].concat();
    let packet = move |body: Vec<u8>| Packet {
        format: 1,
        cluster: "tests".to_owned(),
        from: node % 3 + 1,
        to: node,
        body: body.into(),
        incarnation: 0,
        lineage: None,
    };
    let chunks = (0..64).map(|_| vec![7; 1 << 20]);
    let packets = std::iter::once(announcement).chain(chunks).map(packet);
    let mut client = RaftClient::connect(format!("http://{address}")).await.unwrap();
    client.install_snapshot(tokio_stream::iter(packets)).await.map(|_installed| ())
}

/// Joins a group of its own with ten topics of 100,000 partitions.
async fn announce(address: &str, member: u32) -> Result<(), Status> {
    let name = |number: u32| format!("large-{member}-{number}");
    let report = |number| v1::TopicReport {
        topic: name(number),
        topic_id: TopicId::of_name(&TopicName::new(&name(number)).unwrap()).to_string(),
        partition_count: 100_000,
        ..v1::TopicReport::default()
    };
    let join = v1::Join {
        group: name(0),
        member: "greedy".to_owned(),
        topics: (0..10).map(name).collect(),
        report: (0..10).map(report).collect(),
        secret: vec![7; 16],
        ..v1::Join::default()
    };
    let mut client = MembershipClient::connect(format!("http://{address}")).await.unwrap();
    let up = v1::SessionUp { up: Some(v1::session_up::Up::Join(join)) };
    let mut answers = client.session(tokio_stream::once(up)).await?.into_inner();
    answers.message().await.map(|_joined| ())
}
