//! Every role and every call, as docs/reference/access.md has them.

use std::collections::BTreeMap;
use std::process::Command;
use std::slice::from_ref;

use prost::Message as _;
use prost_types::FileDescriptorSet;
use tenure_harness::cluster::block_on;
use tenure_harness::load::{Load, Shape};
use tenure_harness::process::tenure_bin;
use tenure_harness::wait::eventually;
use tenure_proto::{DESCRIPTORS, Rpc, v1};

use super::certificates::ask_as_node;
use super::secured_node::{SecuredNode, call, client, connect};

const ROLES: [&str; 5] = ["observer", "reporter", "member", "operator", "admin"];

/// Codes of calls that were let through: the messages are empty, and most calls want more.
fn is_refused(answer: &Result<(), v1::Error>) -> bool {
    let code = answer.as_ref().err().map(|error| error.code.as_str());
    matches!(code, Some("PERMISSION_DENIED" | "UNAUTHENTICATED"))
}

fn path(rpc: Rpc) -> String {
    format!("/tenure.v1.{}", rpc.name().replace('.', "/"))
}

/// Position in `ROLES` of the role that each call needs, from the page.
fn documented() -> BTreeMap<String, usize> {
    let page = std::fs::read_to_string("../../docs/reference/access.md").unwrap();
    let mut calls = BTreeMap::new();
    for (position, role) in ROLES.iter().enumerate() {
        let row = page.lines().find_map(|line| line.strip_prefix(&format!("| `{role}` |")));
        let names = row.unwrap().split('`').skip(1).step_by(2);
        calls.extend(names.map(|name| (name.to_owned(), position)));
    }
    calls
}

#[tokio::test(flavor = "multi_thread")]
async fn every_role_may_make_the_documented_calls_and_no_others() {
    let access: String = ROLES.iter().map(|role| client(role, role, "*")).collect();
    let secured = SecuredNode::start(&access, "127.0.0.1").await;
    let documented = documented();
    assert_eq!(documented.len(), Rpc::ALL.len(), "the page has each call once");
    for (position, role) in ROLES.iter().enumerate() {
        let channel = secured.connect(Some(secured.token(role))).await.unwrap();
        for rpc in Rpc::ALL {
            let answer = call(&channel, &path(*rpc), vec![]).await;
            let is_allowed = documented[rpc.name()] <= position;
            assert_eq!(is_refused(&answer), !is_allowed, "{role} {}: {answer:?}", rpc.name());
        }
    }
    let health = "/grpc.health.v1.Health/Check";
    let unknown = secured.connect(Some(secured.token("stranger"))).await.unwrap();
    let plain = secured.connect(None).await.unwrap();
    for channel in [unknown, plain] {
        for rpc in Rpc::ALL {
            let error = call(&channel, &path(*rpc), vec![]).await.unwrap_err();
            assert_eq!(error.code, "UNAUTHENTICATED", "{}: {error:?}", rpc.name());
        }
        assert_eq!(call(&channel, health, vec![]).await, Ok(()), "health answers everybody");
    }
    secured.node.stop().await;
}

/// The message of a call with nothing but a group in it; nothing where the call is about none.
fn about(group: &str, rpc: Rpc) -> Option<Vec<u8>> {
    if rpc == Rpc::MembershipSession {
        let join = v1::Join { group: group.to_owned(), ..v1::Join::default() };
        let up = Some(v1::session_up::Up::Join(join));
        return Some(v1::SessionUp { up }.encode_to_vec());
    }
    let all = FileDescriptorSet::decode(DESCRIPTORS).unwrap();
    let (service, method) = rpc.name().split_once('.').unwrap();
    let files = || all.file.iter().filter(|file| file.package() == "tenure.v1");
    let service = files().flat_map(|file| &file.service).find(|found| found.name() == service);
    let method = service.unwrap().method.iter().find(|found| found.name() == method).unwrap();
    let message = files()
        .flat_map(|file| &file.message_type)
        .find(|message| method.input_type() == format!(".tenure.v1.{}", message.name()));
    let field = message.unwrap().field.iter().find(|field| field.name() == "group")?;
    let tag = u8::try_from(field.number() << 3 | 2).unwrap();
    let length = u8::try_from(group.len()).unwrap();
    Some([&[tag, length], group.as_bytes()].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_of_others_are_neither_touched_nor_seen() {
    let access = client("own", "admin", "own-*") + &client("all", "admin", "*");
    let secured = SecuredNode::start(&access, "127.0.0.1").await;
    let own = secured.connect(Some(secured.token("own"))).await.unwrap();
    let all = secured.connect(Some(secured.token("all"))).await.unwrap();
    let mut with_group = 0;
    for rpc in Rpc::ALL {
        let Some(body) = about("others", *rpc) else { continue };
        with_group += 1;
        let error = call(&own, &path(*rpc), body).await.unwrap_err();
        assert_eq!(error.code, "PERMISSION_DENIED", "{}: {error:?}", rpc.name());
        let answer = call(&own, &path(*rpc), about("own-1", *rpc).unwrap()).await;
        assert!(!is_refused(&answer), "{}: {answer:?}", rpc.name());
    }
    assert!(with_group > 12, "{with_group} calls only are about a group");

    let mut leases = v1::leases_client::LeasesClient::new(all.clone());
    for group in ["others", "own-1"] {
        let request = v1::AcquireRequest {
            group: group.to_owned(),
            resource: "name".to_owned(),
            holder: "holder".to_owned(),
            ttl_ms: 600_000,
            wait_ms: 1,
            secret: vec![7; 16],
            ..v1::AcquireRequest::default()
        };
        leases.acquire(request).await.unwrap();
    }
    for (channel, want) in [(own, vec!["own-1"]), (all, vec!["others", "own-1"])] {
        let mut ownership = v1::ownership_client::OwnershipClient::new(channel);
        let listed = ownership.list_groups(v1::ListGroupsRequest {}).await.unwrap().into_inner();
        let groups: Vec<&str> = listed.groups.iter().map(|group| group.group.as_str()).collect();
        assert_eq!(groups, want);
        let request = v1::WatchRequest { from_revision: 1, ..v1::WatchRequest::default() };
        let mut changes = ownership.watch(request).await.unwrap().into_inner();
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < want.len() {
            let message = changes.message().await.unwrap().unwrap().message;
            if let Some(v1::watch_response::Message::Revision(revision)) = message {
                let groups = revision.changes.into_iter().map(|change| change.group);
                seen.extend(groups.filter(|group| !group.is_empty()));
            }
        }
        assert!(seen.iter().eq(&want), "{seen:?}");
    }
    secured.node.stop().await;
}

#[test]
fn observer_previews_a_replay_but_gets_no_token() {
    let access = client("ann", "operator", "*") + &client("bob", "observer", "*");
    let secured = block_on(SecuredNode::start(&access, "127.0.0.1"));
    let address = secured.node.client_address().to_string();
    let load = Load::start_as(Some(&secured.token("ann")), from_ref(&address), Shape::default());

    let preview = |name: &str| {
        secured.token(name);
        let mut command = Command::new(tenure_bin());
        command.args(["replay", load.group().as_str(), "--since", "1 hour ago"]);
        command.args(["--dry-run", "--reason", "test"]).env("TENURE_COORDINATORS", &address);
        command.env("TENURE_AUTHORITY", secured.file("authority.pem"));
        command.env("TENURE_TOKEN_FILE", secured.file(&format!("{name}.token")));
        command.output().unwrap()
    };
    let token_line = "--confirm ";
    eventually(|| preview("ann"), |ran| String::from_utf8_lossy(&ran.stdout).contains(token_line));

    let ran = preview("bob");
    let shown = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && shown.contains("would be reprocessed"), "{ran:?}");
    assert!(!shown.contains(token_line), "{shown}");
}

/// The control: where nobody is asked who he is, the same calls go through.
#[tokio::test(flavor = "multi_thread")]
async fn strangers_may_do_everything_at_a_node_that_does_not_ask() {
    let folder = tempfile::TempDir::new().unwrap();
    let settings = tenure_coordinator::NodeSettings {
        data_dir: folder.path().join("data"),
        ..tenure_coordinator::NodeSettings::dev()
    };
    let node = tenure_coordinator::Node::start(settings).await.unwrap();
    let channel = connect(node.client_address().to_string(), None).await.unwrap();
    for rpc in Rpc::ALL {
        let answer = call(&channel, &path(*rpc), vec![]).await;
        assert!(!is_refused(&answer), "{}: {answer:?}", rpc.name());
    }
    let answer = ask_as_node(node.raft_address(), None, "tenure", 2).await;
    answer.expect("anybody may speak in the name of a node");
    node.stop().await;
}
