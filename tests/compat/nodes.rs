//! A cluster whose nodes may run different releases.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tenure_harness::cluster::block_on;
use tenure_harness::process::Process;
use tenure_harness::servers::free_port;
use tenure_harness::wait::{TIMEOUT, eventually};
use tenure_proto::v1;
use tenure_proto::v1::cluster_client::ClusterClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_sdk::session::{CallError, Channel, CommittedOffset, CoordinatorClient, Repeat};

use crate::release::{CURRENT, Release};

/// The client and Raft ports in the recorded data directories. They are outside the range of `free_port`.
const RECORDED_PORTS: (u16, u16) = (7490, 7491);

pub(crate) struct Nodes {
    processes: BTreeMap<u64, Process>,
    ports: BTreeMap<u64, (u16, u16)>,
    directory: TempDir,
    /// Lines for every settings file.
    pub(crate) settings: String,
    _ports_lock: Option<File>,
}

impl Nodes {
    /// Bootstraps a cluster of one release.
    pub(crate) fn start(release: Release, count: u64, settings: &str) -> Self {
        let ports = (1..=count).map(|node| (node, (free_port(), free_port()))).collect();
        let mut nodes = Self::new(ports, None);
        nodes.settings = settings.to_owned();

        for node in 1..=count {
            nodes.run(node, release, "bootstrap");
        }
        nodes.wait_for_leader();
        nodes
    }

    /// One stopped node at the addresses in the recorded data. Only one exists on a machine at a time.
    pub(crate) fn at_recorded_ports() -> Self {
        let lock = File::create(std::env::temp_dir().join("tenure-compat-ports.lock")).unwrap();
        lock.lock().unwrap();
        for port in [RECORDED_PORTS.0, RECORDED_PORTS.1] {
            eventually(|| TcpListener::bind(("127.0.0.1", port)).err(), Option::is_none);
        }

        let nodes = Self::new([(1, RECORDED_PORTS)].into(), Some(lock));
        nodes.write_settings(1, "existing");
        nodes
    }

    fn new(ports: BTreeMap<u64, (u16, u16)>, lock: Option<File>) -> Self {
        let (processes, directory) = (BTreeMap::new(), TempDir::new().unwrap());
        Self { processes, ports, directory, settings: String::new(), _ports_lock: lock }
    }

    /// Starts a node with the settings `node-N.toml` and the data directory `node-N`.
    pub(crate) fn run(&mut self, node: u64, release: Release, start: &str) {
        self.write_settings(node, start);
        let mut serve = self.tenure(release, &format!("serve --config node-{node}.toml"));
        self.processes.insert(node, Process::spawn(&format!("node-{node}"), &mut serve));
    }

    pub(crate) fn stop(&mut self, node: u64) {
        let mut process = self.processes.remove(&node).unwrap();
        process.terminate();
        assert!(process.wait(TIMEOUT).is_some_and(|status| status.success()), "{}", process.tail());
    }

    pub(crate) fn kill(&mut self, node: u64) {
        self.processes.remove(&node).unwrap().kill();
    }

    /// A command line that runs in this cluster's directory and against its nodes.
    pub(crate) fn tenure(&self, release: Release, arguments: &str) -> Command {
        let mut command = release.tenure();
        command.args(arguments.split(' ')).current_dir(&self.directory);
        command.env("TENURE_COORDINATORS", self.addresses().join(","));
        command.env("TENURE_ACTOR", "operator").env("XDG_CONFIG_HOME", self.path("config"));
        command
    }

    /// Repeats a command until it succeeds.
    #[track_caller]
    pub(crate) fn retry(&self, release: Release, arguments: &str) {
        let mut command = self.tenure(release, arguments);
        let run = || (arguments, command.output().unwrap());
        eventually(run, |(_, output)| output.status.success());
    }

    /// The JSON output of a command of the working tree; null if it prints none.
    pub(crate) fn json(&self, arguments: &str) -> Value {
        let output = self.tenure(CURRENT, arguments).args(["-o", "json"]).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, what: &str, mut condition: impl FnMut() -> bool) {
        eventually(|| (what, condition()), |(_, holds)| *holds);
    }

    /// Waits until a Raft leader serves calls.
    #[track_caller]
    pub(crate) fn wait_for_leader(&self) {
        eventually(|| self.list_groups().err(), Option::is_none);
    }

    /// Waits until all running nodes follow one Raft leader, and `tenure cluster` finds no problem.
    #[track_caller]
    pub(crate) fn wait_for_health(&self) {
        self.wait_for("one Raft leader", || {
            let cluster = self.cluster();
            let follows = |node: &u64| self.status(*node).leader == cluster.node;
            self.processes.keys().all(follows)
        });
        self.retry(CURRENT, "cluster");
    }

    /// The committed offsets of the group `offsets`, in partition order.
    pub(crate) fn offsets(&self) -> Vec<CommittedOffset> {
        let (client, group) =
            (CoordinatorClient::new(self.addresses()), "offsets".parse().unwrap());
        block_on(client.fetch(&group, &[], TIMEOUT)).unwrap()
    }

    pub(crate) fn groups(&self) -> Vec<v1::GroupSummary> {
        self.list_groups().unwrap().groups
    }

    pub(crate) fn partitions(&self, group: &str) -> Vec<v1::PartitionInfo> {
        self.describe(group).partitions
    }

    pub(crate) fn describe(&self, group: &str) -> v1::DescribeGroupResponse {
        let mut request = v1::DescribeGroupRequest::default();
        group.clone_into(&mut request.group);
        let response = call(self.addresses(), |channel| {
            let request = request.clone();
            async move { OwnershipClient::new(channel).describe_group(request).await }
        });
        response.unwrap()
    }

    /// The Raft leader's view of the cluster.
    pub(crate) fn cluster(&self) -> v1::ClusterStatusResponse {
        status(self.addresses(), v1::ClusterStatusRequest { local: false })
    }

    /// One node's own view of the cluster.
    pub(crate) fn status(&self, node: u64) -> v1::ClusterStatusResponse {
        status(vec![self.addresses_of(node).0], v1::ClusterStatusRequest { local: true })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.ports.keys().map(|node| self.addresses_of(*node).0).collect()
    }

    /// The client address and the Raft address of a node.
    pub(crate) fn addresses_of(&self, node: u64) -> (String, String) {
        let (client, raft) = self.ports[&node];
        (format!("127.0.0.1:{client}"), format!("127.0.0.1:{raft}"))
    }

    pub(crate) fn logs(&self) -> String {
        self.processes.values().flat_map(Process::lines).collect::<Vec<_>>().join("\n")
    }

    fn list_groups(&self) -> Result<v1::ListGroupsResponse, CallError> {
        call(self.addresses(), |channel| async move {
            OwnershipClient::new(channel).list_groups(v1::ListGroupsRequest::default()).await
        })
    }

    fn write_settings(&self, node: u64, start: &str) {
        let (client, raft) = self.addresses_of(node);
        let mut text = format!(
            "node = {node}\ndata_dir = 'node-{node}'\nstart = '{start}'\n\
             client_listen = '{client}'\nraft_listen = '{raft}'\n{}\n",
            self.settings
        );
        for peer in self.ports.keys() {
            let (client, raft) = self.addresses_of(*peer);
            text += &format!(
                "[[peers]]\nnode = {peer}\nclient_address = '{client}'\nraft_address = '{raft}'\n"
            );
        }
        fs::write(self.path(&format!("node-{node}.toml")), text).unwrap();
    }
}

impl Drop for Nodes {
    #[allow(clippy::print_stderr, reason = "the test runner captures it")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the nodes printed:\n{}", self.logs());
        }
    }
}

fn status(addresses: Vec<String>, request: v1::ClusterStatusRequest) -> v1::ClusterStatusResponse {
    call(addresses, |channel| async move { ClusterClient::new(channel).status(request).await })
        .unwrap()
}

/// Makes a repeatable gRPC call.
fn call<T, F>(addresses: Vec<String>, send: impl Fn(Channel) -> F) -> Result<T, CallError>
where
    F: Future<Output = tonic::Result<tonic::Response<T>>>,
{
    let client = CoordinatorClient::new(addresses);
    block_on(client.call(Repeat::Safe, TIMEOUT, send)).map(tonic::Response::into_inner)
}
