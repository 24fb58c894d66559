//! What anybody could once do to a running cluster, tried again by each kind of stranger.

use prost::Message;
use tenure_proto::v1;
use tenure_proto::v1::leases_client::LeasesClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_sdk::session::Channel;

use super::secured_node::{SecuredNode, call, client};

const GROUP: &str = "orders-locks";
const HOLDER: &str = "ann";
/// The last epoch there is.
const FLOOR: u64 = (1 << 53) - 1;

/// What the service's own process has.
async fn lease(channel: &Channel) -> v1::Lease {
    let request = v1::AcquireRequest {
        group: GROUP.to_owned(),
        resource: "report".to_owned(),
        holder: HOLDER.to_owned(),
        ttl_ms: 600_000,
        wait_ms: 10_000,
        client: "test".to_owned(),
        secret: vec![1; 16],
    };
    let answer = LeasesClient::new(channel.clone()).acquire(request).await;
    answer.unwrap().into_inner().lease.expect("nobody else wants it")
}

fn context() -> Option<v1::OperatorContext> {
    let (reason, actor) = ("because".to_owned(), "the boss".to_owned());
    Some(v1::OperatorContext { reason, actor, ..v1::OperatorContext::default() })
}

/// Acts in the name of the holder, by somebody who has read all there is to read about it.
fn in_its_name(lease: &v1::Lease) -> Vec<(&'static str, Vec<u8>)> {
    let (group, member) = (GROUP.to_owned(), HOLDER.to_owned());
    let (resource, epoch, secret) = (lease.resource.clone(), lease.epoch, vec![2; 16]);
    let topic_id = lease.fence.split('/').nth(1).unwrap().to_owned();
    let commit = v1::OffsetCommit {
        partition: Some(v1::Partition { topic_id, index: 0 }),
        epoch,
        sequence: 1 << 62,
        next_offset: 5_000_000_000,
        metadata: vec![],
        leader_epoch: None,
    };
    let join = v1::Join {
        group: group.clone(),
        member: member.clone(),
        topics: vec![resource.clone()],
        member_epoch: lease.member_epoch,
        secret: secret.clone(),
        ..v1::Join::default()
    };
    let renew = v1::RenewRequest {
        group: group.clone(),
        resource: resource.clone(),
        holder: member.clone(),
        member_epoch: lease.member_epoch,
        epoch,
        secret: secret.clone(),
    };
    let release = v1::ReleaseLeaseRequest {
        group: group.clone(),
        resource: resource.clone(),
        holder: member.clone(),
        epoch,
        secret: secret.clone(),
    };
    let acquire = v1::AcquireRequest {
        group: group.clone(),
        resource,
        holder: member.clone(),
        ttl_ms: 10_000,
        wait_ms: 1,
        client: String::new(),
        secret: secret.clone(),
    };
    let commit = v1::CommitRequest { group, member, commits: vec![commit], secret };
    let join = v1::SessionUp { up: Some(v1::session_up::Up::Join(join)) };
    vec![
        ("Offsets/Commit", commit.encode_to_vec()),
        ("Membership/Session", join.encode_to_vec()),
        ("Leases/Renew", renew.encode_to_vec()),
        ("Leases/ReleaseLease", release.encode_to_vec()),
        ("Leases/Acquire", acquire.encode_to_vec()),
    ]
}

/// Changes that only operators and admins may make.
fn from_above() -> Vec<(&'static str, Vec<u8>)> {
    let (group, context) = (GROUP.to_owned(), context());
    let change = Some(v1::ClusterChange { reason: "because".to_owned(), actor: "me".to_owned() });
    let drain = v1::ChangeIntentRequest {
        context: context.clone(),
        group: group.clone(),
        kind: "drain".to_owned(),
        member: HOLDER.to_owned(),
        ..v1::ChangeIntentRequest::default()
    };
    let delete = v1::DeleteGroupRequest { context: context.clone(), group };
    let floor = v1::RaiseEpochFloorRequest { context, floor: FLOOR };
    vec![
        ("Operator/ChangeIntent", drain.encode_to_vec()),
        ("Operator/DeleteGroup", delete.encode_to_vec()),
        ("Operator/RaiseEpochFloor", floor.encode_to_vec()),
        ("Cluster/AddLearner", elsewhere().encode_to_vec()),
        ("Cluster/Remove", v1::RemoveRequest { change, node: 1 }.encode_to_vec()),
    ]
}

/// The only node is said to be found where nobody is.
fn elsewhere() -> v1::AddLearnerRequest {
    v1::AddLearnerRequest {
        change: Some(v1::ClusterChange { reason: "because".to_owned(), actor: "me".to_owned() }),
        node: 1,
        raft_address: "127.0.0.9:9".to_owned(),
        client_address: "127.0.0.9:10".to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_acts_in_the_name_of_another_or_above_his_role() {
    let access = client("service", "member", "orders-*")
        + &client("billing", "member", "billing-*")
        + &client("reader", "observer", "*")
        + &client("admin", "admin", "*");
    let secured = SecuredNode::start(&access, "127.0.0.1").await;
    let service = secured.connect(Some(secured.token("service"))).await.unwrap();
    let admin = secured.connect(Some(secured.token("admin"))).await.unwrap();
    let held = lease(&service).await;
    let before = seen(&admin).await;

    let strangers = [
        ("a stranger", None, "UNAUTHENTICATED", "UNAUTHENTICATED"),
        ("another service", Some("billing"), "PERMISSION_DENIED", "PERMISSION_DENIED"),
        ("an observer", Some("reader"), "PERMISSION_DENIED", "PERMISSION_DENIED"),
        ("a replica of the service", Some("service"), "MEMBER_TAKEN", "PERMISSION_DENIED"),
    ];
    for (who, token, in_name, above) in strangers {
        let channel = secured.connect(token.map(|name| secured.token(name))).await.unwrap();
        let attacks = in_its_name(&held).into_iter().map(|attack| (attack, in_name));
        let attacks = attacks.chain(from_above().into_iter().map(|attack| (attack, above)));
        for ((path, body), code) in attacks {
            let answer = call(&channel, &format!("/tenure.v1.{path}"), body).await;
            let found = answer.as_ref().err().map(|error| error.code.as_str());
            assert_eq!(found, Some(code), "{who}: {path}: {answer:?}");
        }
    }

    // An admin may, and is kept from what cannot be mended.
    for (path, body) in from_above() {
        if matches!(path, "Operator/RaiseEpochFloor" | "Cluster/AddLearner" | "Cluster/Remove") {
            let answer = call(&admin, &format!("/tenure.v1.{path}"), body).await;
            assert!(answer.is_err(), "{path} is done");
        }
    }
    assert_eq!(seen(&admin).await, before, "nothing has changed");
    assert_eq!(lease(&service).await.epoch, held.epoch, "its own process goes on");
    secured.node.stop().await;
}

/// Who owns what, under which epoch, and where the epochs of the cluster stand.
async fn seen(channel: &Channel) -> (Vec<(String, u64, Option<u64>)>, u64) {
    let request = v1::DescribeGroupRequest { group: GROUP.to_owned() };
    let group = OwnershipClient::new(channel.clone()).describe_group(request).await;
    let partitions = group.unwrap().into_inner().partitions.into_iter();
    let partitions =
        partitions.map(|partition| (partition.member, partition.epoch, partition.committed));
    let request = v1::ClusterStatusRequest { local: false };
    let cluster = v1::cluster_client::ClusterClient::new(channel.clone()).status(request).await;
    (partitions.collect(), cluster.unwrap().into_inner().epoch_counter)
}
