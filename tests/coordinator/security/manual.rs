//! Runs the commands of docs/operate/grpc.md.

use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, path};

use tempfile::TempDir;
use tenure_harness::cluster::block_on;
use tenure_harness::load::{Load, Shape};
use tenure_harness::process::Process;
use tenure_harness::servers::{Missing, downloads, require};
use tenure_harness::wait::TIMEOUT;
use tenure_proto::v1;
use tenure_proto::v1::ownership_client::OwnershipClient;

use super::secured_node::{SecuredNode, client};

/// A node with the operator `ann`, and a group of two members that read `orders`.
pub(super) struct Group {
    pub(super) load: Load,
    pub(super) node: SecuredNode,
}

impl Group {
    pub(super) fn start() -> Self {
        let node = block_on(SecuredNode::start(&client("ann", "operator", "*"), "127.0.0.1"));
        let addresses = [node.node.client_address().to_string()];
        let shape = Shape { members: 2, pause: Duration::from_millis(500), ..Shape::default() };
        Self { load: Load::start_as(Some(&node.token("ann")), &addresses, shape), node }
    }

    fn describe(&self) -> v1::DescribeGroupResponse {
        let channel = block_on(self.node.connect(Some(self.node.token("ann")))).unwrap();
        let request = v1::DescribeGroupRequest { group: self.load.group().to_string() };
        block_on(OwnershipClient::new(channel).describe_group(request)).unwrap().into_inner()
    }
}

/// The search path with grpcurl, and with a Python that has `grpcio-tools`.
fn tools() -> Result<String, Missing> {
    let directory =
        downloads().map(|all| all.join("grpc")).filter(|own| own.join("installed").exists());
    let directory = directory.ok_or_else(|| Missing::new("grpcurl", "run tests/run security"))?;
    let directory = directory.display();
    Ok(format!("{directory}/python/bin:{directory}/curl/bin:{}", env::var("PATH").unwrap()))
}

#[test]
fn commands_of_the_grpc_page_read_watch_rebalance_and_move() {
    let Some(path) = require(tools()) else { return };
    let group = Group::start();
    group.node.certs(&["client", "ann"]);
    let directory = TempDir::new().unwrap();
    symlink(group.node.file(""), directory.path().join("certs")).unwrap();
    symlink(path::absolute("../../proto").unwrap(), directory.path().join("proto")).unwrap();

    let owner = |index: usize| group.describe().partitions.remove(index).target_member;
    let other = |index| {
        let mut members = group.describe().members.into_iter().map(|info| info.member);
        members.find(|member| *member != owner(index)).unwrap()
    };
    let page = fs::read_to_string("../../docs/operate/grpc.md")
        .unwrap()
        .replace("localhost:7400", &group.node.node.client_address().to_string())
        .replace("\"billing\"", &format!("\"{}\"", group.load.group()));
    let blocks = page.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let [setup, read, watch, change, generate, program] = Vec::from_iter(blocks)[..] else {
        panic!("the page has other blocks");
    };

    let shell = |script: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-euc", &format!("pip() {{ :; }}\n{setup}{script}")]);
        bash.current_dir(&directory).env("PATH", &path).env("no_proxy", "127.0.0.1");
        bash
    };
    let run = |script: &str| {
        let output = shell(script).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };

    let listed = run(read);
    assert!(listed.contains("tenure.v1.Operator") && listed.contains(&owner(0)), "{listed}");

    let watcher = Process::spawn(
        "watch",
        &mut shell(&format!("grpcurl() {{ exec grpcurl \"$@\"; }}\n{watch}")),
    );
    watcher.wait_for_line(|line| line.contains("progress"), TIMEOUT).unwrap();
    let target = other(3);
    run(&change.replace("billing-2", &target));
    watcher.wait_for_line(|line| line.contains("CHANGE_KIND_GRANTED"), TIMEOUT).unwrap();
    assert_eq!(owner(3), target);

    run(generate);
    let target = other(3);
    let printed = run(&program.replace("billing-2", &target));
    assert!(printed.contains(&format!("granted orders 3 {target}")), "{printed}");
}
