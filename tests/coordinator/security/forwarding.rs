//! A follower forwards an operator's call, and the Raft leader checks the caller itself.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use prost::Message as _;
use tempfile::TempDir;
use tenure_harness::cluster::{Cluster, LONG_DURATIONS, block_on};
use tenure_harness::load::{Load, Shape};
use tenure_harness::wait::{TIMEOUT, eventually};
use tenure_identity::{fingerprint, read_key_pair};
use tenure_proto::{Rpc, v1};
use tenure_sdk::session::{Channel, Credentials};
use tonic::Request;

use super::secured_node::{call, certs, client, connect, send};

const ROLES: [&str; 5] = ["observer", "reporter", "member", "operator", "admin"];

/// The leader stays in office on a busy machine, and while its followers are suspended for a moment.
const RAFT: &str = "[raft]\nelection_timeout_min_ms = 2000\nelection_timeout_max_ms = 4000";

/// Three nodes, each with its own access file, and a group with two members.
struct Secured {
    load: Load,
    cluster: Cluster,
    files: TempDir,
    leader: u64,
    follower: u64,
}

/// Each role has the group `load*`. `root` is the admin of all groups.
fn access() -> String {
    ROLES.map(|role| client(role, role, "load*")).concat() + &client("root", "admin", "*")
}

impl Secured {
    fn start() -> Self {
        let files = TempDir::new().unwrap();
        let file = |name: &str| files.path().join(name);
        certs(files.path(), &["authority", "--cluster", "tests"]);
        for node in ["1", "2", "3", "9"] {
            certs(files.path(), &["node", node, "--host", "127.0.0.1"]);
            fs::write(file(&format!("access-{node}.toml")), access()).unwrap();
        }
        for name in ROLES.into_iter().chain(["root"]) {
            certs(files.path(), &["client", name]);
            fs::write(file(&format!("{name}.token")), name).unwrap();
        }

        let settings = format!(
            "authority_file = {:?}\ncertificate_file = {:?}\nkey_file = {:?}\naccess_file = {:?}\n{RAFT}\n{LONG_DURATIONS}",
            file("authority.pem"),
            file("node-{node}.pem"),
            file("node-{node}.key"),
            file("access-{node}.toml"),
        );
        let root = Credentials::new(file("authority.pem")).token(file("root.token"));
        let cluster = Cluster::start_secured(3, &settings, root.clone());
        cluster.wait_until_level();

        let shape = Shape { members: 2, pause: Duration::from_millis(500), ..Shape::default() };
        let load = Load::start_as(Some(&root), cluster.addresses(), shape);
        let (leader, _) = cluster.raft_leader();
        Self { load, cluster, files, leader, follower: leader % 3 + 1 }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn with_certificate(&self, node: u64, name: &str) -> Channel {
        let [certificate, key] = ["pem", "key"].map(|kind| self.file(&format!("{name}.{kind}")));
        let credentials =
            Credentials::new(self.file("authority.pem")).certificate(certificate, key);
        block_on(connect(self.cluster.client_address(node), Some(credentials))).unwrap()
    }

    fn with_token(&self, node: u64, name: &str) -> Channel {
        let token = self.file(&format!("{name}.token"));
        let credentials = Credentials::new(self.file("authority.pem")).token(token);
        block_on(connect(self.cluster.client_address(node), Some(credentials))).unwrap()
    }

    fn certificate_hash(&self, name: &str) -> String {
        let [certificate, key] = ["pem", "key"].map(|kind| self.file(&format!("{name}.{kind}")));
        fingerprint(&read_key_pair(&certificate, &key).unwrap().chain[0])
    }

    fn set_access_of_the_leader(&self, text: &str) {
        fs::write(self.file("next"), text).unwrap();
        fs::rename(self.file("next"), self.file(&format!("access-{}.toml", self.leader))).unwrap();
    }

    /// Waits for an audit line of `node` with all `parts`.
    fn audited(&self, node: u64, parts: &[&str]) -> String {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        let node = self.cluster.node(node);
        node.wait_for_line(|line| line.contains("tenure::audit") && has_all(line), TIMEOUT).unwrap()
    }
}

fn context(reason: &str, dry_run: bool) -> Option<v1::OperatorContext> {
    Some(v1::OperatorContext { reason: reason.to_owned(), dry_run, ..Default::default() })
}

/// Well-formed calls that need the leader and change nothing.
fn calls(group: &str) -> Vec<(Rpc, Vec<u8>)> {
    let group = || group.to_owned();
    let context = || context("test", true);
    let changes = vec![v1::Setting { name: "backoff_ms".to_owned(), value: 1_000 }];

    let describe = v1::DescribeGroupRequest { group: group() };
    let search = v1::SearchPartitionsRequest { group: group(), ..Default::default() };
    let fetch = v1::FetchRequest { group: group(), partitions: vec![] };
    let rebalance =
        v1::RebalanceRequest { context: context(), group: group(), ..Default::default() };
    let rollout = v1::RolloutRequest { context: context(), group: group() };
    let settings = v1::ChangeSettingsRequest { context: context(), changes };
    let list = v1::ListLettersRequest { group: group(), ..Default::default() };
    let letters =
        v1::ChangeLettersRequest { context: context(), group: group(), selection: None, all: true };
    vec![
        (Rpc::ClusterStatus, vec![]),
        (Rpc::OwnershipDescribeGroup, describe.encode_to_vec()),
        (Rpc::MonitoringSearchPartitions, search.encode_to_vec()),
        (Rpc::OffsetsFetch, fetch.encode_to_vec()),
        (Rpc::OperatorRebalance, rebalance.encode_to_vec()),
        (Rpc::OperatorChangeSettings, settings.encode_to_vec()),
        (Rpc::OperatorAcceptRelease, rollout.encode_to_vec()),
        (Rpc::OperatorForgetTypes, rollout.encode_to_vec()),
        (Rpc::LettersList, list.encode_to_vec()),
        (Rpc::LettersRetry, letters.encode_to_vec()),
        (Rpc::LettersDiscard, letters.encode_to_vec()),
        (Rpc::LettersUndo, letters.encode_to_vec()),
    ]
}

fn code(result: Result<(), v1::Error>) -> String {
    result.map_or_else(|error| error.code, |()| "OK".to_owned())
}

fn codes(channel: &Channel, group: &str) -> Vec<String> {
    let code_of = |(rpc, body): (Rpc, Vec<u8>)| {
        let path = format!("/tenure.v1.{}", rpc.name().replace('.', "/"));
        code(block_on(call(channel, &path, body)))
    };
    calls(group).into_iter().map(code_of).collect()
}

#[test]
fn follower_serves_operators_in_their_own_name_and_every_change_is_audited() {
    let secured = Secured::start();

    roles_give_the_same_answers_at_both_nodes(&secured);
    change_keeps_its_caller_and_its_request_id(&secured);
    only_a_current_node_may_forward(&secured);
    leader_applies_its_own_access_file(&secured);
    change_whose_caller_has_gone_is_audited(&secured);
}

fn roles_give_the_same_answers_at_both_nodes(secured: &Secured) {
    let group = secured.load.group().as_str();
    let at_follower =
        |role: &str, group: &str| codes(&secured.with_certificate(secured.follower, role), group);
    assert_eq!(at_follower("root", group)[..8], ["OK"; 8]);
    for call in ["Operator.AcceptRelease", "Operator.ForgetTypes"] {
        secured.audited(secured.leader, &[call, "client/root"]);
    }

    // Only the leader responds that the group has no service.
    assert_eq!(at_follower("operator", group)[8..], ["UNSUPPORTED"; 4]);
    secured.audited(secured.leader, &["Letters.Discard", "client/operator", "all letters"]);
    for (role, group) in [("member", group), ("operator", "hidden")] {
        assert_eq!(at_follower(role, group)[8..], ["PERMISSION_DENIED"; 4]);
    }

    for (role, group) in ROLES.into_iter().flat_map(|role| [(role, group), (role, "hidden")]) {
        let expected = codes(&secured.with_token(secured.leader, role), group);
        for connect in [Secured::with_certificate, Secured::with_token] {
            let channel = connect(secured, secured.follower, role);
            assert_eq!(codes(&channel, group), expected, "{role} in {group}");
        }
    }
}

fn change_keeps_its_caller_and_its_request_id(secured: &Secured) {
    let group = secured.load.group().to_string();
    let member = secured.cluster.describe(&group).unwrap().members.remove(0).member;
    let context = context("by name", false)
        .map(|context| v1::OperatorContext { request_id: "once".to_owned(), ..context });
    let partition = Some(v1::Partition { topic_id: "orders".to_owned(), index: 3 });
    let request = v1::MoveRequest { context, group, partition, to_member: member, lasts_ms: 0 };

    let [forwarded, repeated] = [secured.follower, secured.leader].map(|node| {
        let channel = secured.with_certificate(node, "operator");
        let mut client = v1::operator_client::OperatorClient::new(channel);
        block_on(client.r#move(request.clone())).unwrap().into_inner()
    });
    assert_eq!((&*forwarded.request_id, forwarded.group_epoch), ("once", repeated.group_epoch));

    let intent = secured.cluster.describe(&request.group).unwrap().intents.remove(0);
    assert_eq!((&*intent.actor, &*intent.topic), ("operator", "orders"));

    let caller = "identity=\"client/operator\"";
    let via = format!("via={}", secured.follower);
    secured.audited(secured.leader, &[caller, "by name", "verdict=\"done\"", &via]);
    secured.audited(secured.follower, &[caller, "by name", "verdict=\"forwarded\""]);
}

fn only_a_current_node_may_forward(secured: &Secured) {
    let Secured { leader, follower, .. } = *secured;
    let forward = |channel: &Channel, via: u64, method: &str| {
        let mut request = Request::new(calls("load").remove(5).1);
        let headers = request.metadata_mut();
        headers.insert("tenure-via", via.into());
        headers.insert("tenure-caller", "client/root".parse().unwrap());
        headers.insert("tenure-caller-token", fingerprint(b"root").parse().unwrap());
        code(block_on(send(channel, &format!("/tenure.node.v1.Forwarding/{method}"), request)))
    };
    let method = "Operator.ChangeSettings";
    let node = secured.with_certificate(leader, &format!("node-{follower}"));
    assert_eq!(forward(&node, follower, method), "OK");
    assert_eq!(forward(&node, follower, "Offsets.Commit"), "UNSUPPORTED");

    let mut anonymous = Request::new(Vec::new());
    anonymous.metadata_mut().insert("tenure-via", follower.into());
    let result = block_on(send(&node, "/tenure.node.v1.Forwarding/Cluster.Status", anonymous));
    assert_eq!(code(result), "UNAUTHENTICATED", "an anonymous caller has no rights of the node");

    let plain = block_on(connect(secured.cluster.client_address(leader), None)).unwrap();
    for (channel, via) in [
        (secured.with_certificate(leader, "operator"), follower),
        (secured.with_token(leader, "operator"), follower),
        (plain, follower),
        (secured.with_certificate(leader, "node-9"), 9),
        (secured.with_certificate(leader, "node-9"), follower),
    ] {
        assert_eq!(forward(&channel, via, method), "PERMISSION_DENIED", "{channel:?}");
    }

    let to_follower = secured.with_certificate(follower, &format!("node-{leader}"));
    assert_eq!(forward(&to_follower, leader, method), "NOT_LEADER", "it is forwarded only once");
}

fn leader_applies_its_own_access_file(secured: &Secured) {
    let Secured { follower, .. } = *secured;
    let group = secured.load.group().as_str();
    let revoked = [secured.certificate_hash("operator"), fingerprint(b"admin")];
    let demoted = access()
        .replace("role = \"admin\"\ngroups = [\"load*", "role = \"observer\"\ngroups = [\"load*");
    secured.set_access_of_the_leader(&format!("revoked = {revoked:?}\n{demoted}"));

    // The follower itself refuses the change of settings.
    let refused = |found: &Vec<String>| found[..5] == ["UNAUTHENTICATED"; 5];
    let by_certificate = secured.with_certificate(follower, "operator");
    eventually(|| codes(&by_certificate, group), refused);
    assert!(refused(&codes(&secured.with_token(follower, "admin"), group)));

    assert_eq!(codes(&secured.with_token(follower, "operator"), group)[4], "OK");
    assert_eq!(codes(&secured.with_certificate(follower, "admin"), group)[4], "PERMISSION_DENIED");
}

fn change_whose_caller_has_gone_is_audited(secured: &Secured) {
    let group = secured.load.group().to_string();
    let kind = "freeze".to_owned();
    let context = context("late", false);
    let freeze = v1::ChangeIntentRequest { context, group, kind, ..Default::default() };
    let channel = secured.with_token(secured.leader, "root");

    let followers = || (1..=3).filter(|node| *node != secured.leader);
    followers().for_each(|node| secured.cluster.node(node).pause());
    let mut request = Request::new(freeze.encode_to_vec());
    request.set_timeout(Duration::from_secs(1));
    let result = block_on(send(&channel, "/tenure.v1.Operator/ChangeIntent", request));
    followers().for_each(|node| secured.cluster.node(node).resume());

    assert_eq!(code(result), "UNKNOWN");
    secured.audited(secured.leader, &["Operator.ChangeIntent", "verdict=\"UNKNOWN\""]);
}
