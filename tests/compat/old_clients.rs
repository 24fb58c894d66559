//! gRPC calls as release 28246fe makes them: without secrets. The full tier also runs its real client.

use std::fmt::Debug;

use futures::channel::mpsc;
use tenure_harness::cluster::block_on;
use tenure_harness::wait::{TIMEOUT, eventually};
use tenure_model::TopicId;
use tenure_proto::v1::leases_client::LeasesClient;
use tenure_proto::v1::membership_client::MembershipClient;
use tenure_proto::v1::offsets_client::OffsetsClient;
use tenure_proto::v1::operator_client::OperatorClient;
use tenure_proto::v1::session_down::Down;
use tenure_proto::v1::session_up::Up;
use tenure_proto::{CODE_METADATA_KEY, v1};
use tenure_sdk::session::{Channel, CoordinatorClient, Credentials};

use crate::nodes::Nodes;
use crate::release::{CURRENT, SECOND, succeed};
use crate::upgrade::transfer_leadership;

const SECRET: &[u8] = &[7; 16];

#[test]
fn empty_secret_acts_only_for_a_lease_that_was_acquired_without_one() {
    let (_nodes, channel) = start();
    let mut leases = LeasesClient::new(channel);

    for (holder, own, other) in [("old", &[][..], SECRET), ("new", SECRET, &[][..])] {
        let acquired = block_on(leases.acquire(acquire(holder, own))).unwrap();
        let lease = acquired.into_inner().lease.unwrap();

        assert_eq!(code(block_on(leases.acquire(acquire(holder, other)))), "MEMBER_TAKEN");
        assert_eq!(code(block_on(leases.renew(renew(&lease, other)))), "MEMBER_TAKEN");
        assert_eq!(code(block_on(leases.release_lease(release(&lease, other)))), "MEMBER_TAKEN");
        block_on(leases.renew(renew(&lease, own))).unwrap();
        block_on(leases.release_lease(release(&lease, own))).unwrap();
    }
}

#[test]
fn member_without_a_secret_commits_rewinds_and_is_drained() {
    let (nodes, channel) = start();
    let old = Session::join(&channel, "old", &[]).unwrap();
    let owned = wait_for_owner(&nodes, "old");
    let mut offsets = OffsetsClient::new(channel.clone());
    let (group, member) = ("offsets".to_owned(), "old".to_owned());

    let mut commit = v1::CommitRequest { group, member, ..Default::default() };
    commit.commits.push(offset(&owned, 1, 42));
    block_on(offsets.commit(commit.clone())).unwrap();
    assert_eq!(nodes.partitions("offsets")[0].committed, Some(42));

    let v1::CommitRequest { group, member, .. } = commit;
    let (commit, request) = (Some(offset(&owned, 2, 7)), "rewind".to_owned());
    let rewind = v1::RewindRequest { group, member, commit, request, ..Default::default() };
    block_on(offsets.rewind(rewind)).unwrap();
    assert_eq!(nodes.partitions("offsets")[0].committed, Some(7));

    block_on(OperatorClient::new(channel.clone()).drain(drain(false))).unwrap();
    old.release_when_revoked(&nodes);
    block_on(OperatorClient::new(channel).drain(drain(true))).unwrap();
    wait_for_owner(&nodes, "old");
}

#[test]
fn pending_fence_is_left_to_members_with_a_secret() {
    check_withheld("fence offsets", "unfence offsets", "pending fence");
}

#[test]
fn pending_reset_is_left_to_members_with_a_secret() {
    check_withheld("offsets reset offsets --to 5", "offsets undo offsets", "pending offset reset");
}

fn check_withheld(command: &str, undo: &str, cause: &str) {
    let (nodes, channel) = start();
    let old = Session::join(&channel, "old", &[]).unwrap();
    // The commands wait for an owner to carry them out, which no session here does.
    let spawn = |command| {
        let mut command = nodes.tenure(CURRENT, &format!("{command} -r test"));
        tenure_harness::process::Process::spawn("operator", &mut command)
    };
    let withhold = || {
        wait_for_owner(&nodes, "old");
        let _operator = spawn(command);
        old.release_when_revoked(&nodes);

        let explains = |text: &String| {
            ["client-too-old", "(old)", cause].iter().all(|part| text.contains(part))
        };
        eventually(|| format!("{:?}", nodes.describe("offsets")), explains);
        let why = nodes.json("why offsets").to_string();
        assert!(explains(&why), "{why}");
    };

    withhold();
    let _operator = spawn(undo);
    withhold();

    let _new = Session::join(&channel, "new", SECRET).unwrap();
    wait_for_owner(&nodes, "new");
}

#[test]
fn access_control_requires_a_secret_even_of_an_existing_member() {
    let (mut nodes, channel) = start();
    let acquired = block_on(LeasesClient::new(channel).acquire(acquire("old", &[]))).unwrap();
    let lease = acquired.into_inner().lease.unwrap();

    let channel = enable_access_control(&mut nodes);
    let mut leases = LeasesClient::new(channel.clone());
    nodes.wait_for("a leader", || block_on(leases.acquire(acquire("new", SECRET))).is_ok());

    assert_eq!(code(Session::join(&channel, "other", &[])), "INVALID_ARGUMENT");
    assert_eq!(code(block_on(leases.acquire(acquire("other", &[])))), "INVALID_ARGUMENT");
    assert_eq!(code(block_on(leases.renew(renew(&lease, &[])))), "INVALID_ARGUMENT");
    assert_eq!(code(block_on(leases.release_lease(release(&lease, &[])))), "INVALID_ARGUMENT");
}

#[test]
#[ignore = "full tier"]
fn join_without_a_secret_is_deferred_until_all_nodes_are_upgraded() {
    let mut nodes = Nodes::start(SECOND, 2, "");

    for (node, expected) in [(1, Err("OVERLOADED".to_owned())), (2, Ok(()))] {
        nodes.stop(node);
        nodes.run(node, CURRENT, "existing");
        let mut leases = LeasesClient::new(connect(&nodes, None));

        nodes.wait_for(&format!("{expected:?}"), || {
            transfer_leadership(&nodes, 1);
            let result = block_on(leases.acquire(acquire("old", &[]))).map(drop);
            assert!(node == 2 || result.is_err(), "joined at feature level 1");
            result.map_err(|status| code(Err::<(), _>(status))) == expected
        });
    }
}

fn enable_access_control(nodes: &mut Nodes) -> Channel {
    nodes.stop(1);
    for command in ["authority --cluster tenure", "node 1 --host 127.0.0.1"] {
        succeed(&mut nodes.tenure(CURRENT, &format!("certs {command} --dir .")));
    }
    let token = tenure_identity::fingerprint(b"token");
    let access =
        format!("[[client]]\nname = 'test'\nrole = 'admin'\ngroups = ['*']\ntokens = ['{token}']");
    std::fs::write(nodes.path("access.toml"), access).unwrap();
    std::fs::write(nodes.path("token"), "token").unwrap();
    nodes.settings = "authority_file = 'authority.pem'\ncertificate_file = 'node-1.pem'\n\
                      key_file = 'node-1.key'\naccess_file = 'access.toml'"
        .to_owned();

    nodes.run(1, CURRENT, "existing");
    connect(nodes, Some(Credentials::new(nodes.path("authority.pem")).token(nodes.path("token"))))
}

/// A member of the group `offsets`, which has one partition. Its lease needs no heartbeats.
#[derive(Debug)]
struct Session {
    up: mpsc::UnboundedSender<v1::SessionUp>,
    _down: tonic::Streaming<v1::SessionDown>,
}

impl Session {
    fn join(channel: &Channel, member: &str, secret: &[u8]) -> tonic::Result<Self> {
        let (topic, topic_id) = ("orders".to_owned(), TopicId::from_bits(7).to_string());
        let join = v1::Join {
            group: "offsets".to_owned(),
            member: member.to_owned(),
            topics: vec![topic.clone()],
            report: vec![v1::TopicReport {
                topic,
                topic_id,
                partition_count: 1,
                ..Default::default()
            }],
            ttl_ms: 900_000,
            heartbeat_interval_ms: 300_000,
            secret: secret.to_vec(),
            ..Default::default()
        };
        let (up, requests) = mpsc::unbounded();
        up.unbounded_send(v1::SessionUp { up: Some(Up::Join(join)) }).unwrap();

        let mut down =
            block_on(MembershipClient::new(channel.clone()).session(requests))?.into_inner();
        let first = block_on(down.message())?.unwrap();
        assert!(matches!(first.down, Some(Down::Joined(_))), "{first:?}");
        Ok(Self { up, _down: down })
    }

    /// Releases the partition once it is revoked, and checks that it is not granted again.
    fn release_when_revoked(&self, nodes: &Nodes) {
        let is_revoking = || nodes.partitions("offsets")[0].state() == v1::OwnershipState::Revoking;
        nodes.wait_for("the revocation", is_revoking);

        let v1::PartitionInfo { partition, epoch, .. } = nodes.partitions("offsets").remove(0);
        let reason = v1::ReleaseReason::Revoked.into();
        let partitions = vec![v1::Released { partition, epoch, reason, ..Default::default() }];
        let release = Up::Release(v1::Release { request: epoch, partitions });
        self.up.unbounded_send(v1::SessionUp { up: Some(release) }).unwrap();

        nodes.wait_for("the release", || !is_revoking());
        assert_eq!(nodes.partitions("offsets")[0].member, "");
    }
}

fn start() -> (Nodes, Channel) {
    let nodes = Nodes::start(CURRENT, 1, "");
    nodes.wait_for("feature level 2", || nodes.status(1).feature_level >= 2);
    let channel = connect(&nodes, None);
    (nodes, channel)
}

fn connect(nodes: &Nodes, credentials: Option<Credentials>) -> Channel {
    let (client, mut channel) =
        (CoordinatorClient::identified(nodes.addresses(), credentials), None);
    nodes.wait_for("a connection", || {
        channel = block_on(client.connect(&nodes.addresses_of(1).0, TIMEOUT)).ok();
        channel.is_some()
    });
    channel.unwrap()
}

fn wait_for_owner(nodes: &Nodes, member: &str) -> v1::PartitionInfo {
    nodes.wait_for(member, || nodes.partitions("offsets")[0].member == member);
    nodes.partitions("offsets").remove(0)
}

fn code(result: tonic::Result<impl Debug>) -> String {
    result.unwrap_err().metadata().get(CODE_METADATA_KEY).unwrap().to_str().unwrap().to_owned()
}

fn offset(owned: &v1::PartitionInfo, sequence: u64, next_offset: u64) -> v1::OffsetCommit {
    let v1::PartitionInfo { partition, epoch, .. } = owned.clone();
    v1::OffsetCommit { partition, epoch, sequence, next_offset, ..Default::default() }
}

fn drain(undrain: bool) -> v1::DrainRequest {
    let (reason, actor) = ("test".to_owned(), "operator".to_owned());
    let context = Some(v1::OperatorContext { reason, actor, ..Default::default() });
    v1::DrainRequest { context, group: "offsets".to_owned(), member: "old".to_owned(), undrain }
}

fn acquire(holder: &str, secret: &[u8]) -> v1::AcquireRequest {
    v1::AcquireRequest {
        group: "locks".to_owned(),
        resource: holder.to_owned(),
        holder: holder.to_owned(),
        ttl_ms: 900_000,
        secret: secret.to_vec(),
        ..Default::default()
    }
}

fn renew(lease: &v1::Lease, secret: &[u8]) -> v1::RenewRequest {
    let v1::Lease { group, resource, holder, member_epoch, epoch, .. } = lease.clone();
    v1::RenewRequest { group, resource, holder, member_epoch, epoch, secret: secret.to_vec() }
}

fn release(lease: &v1::Lease, secret: &[u8]) -> v1::ReleaseLeaseRequest {
    let v1::Lease { group, resource, holder, epoch, .. } = lease.clone();
    v1::ReleaseLeaseRequest { group, resource, holder, epoch, secret: secret.to_vec() }
}
