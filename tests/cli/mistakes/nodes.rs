//! A cluster with one held lock, and the checks that every mistake has to pass.

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tenure_harness::cluster::{Cluster, block_on};
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::free_port;
use tenure_harness::wait::{TIMEOUT, happens, until};
use tenure_proto::v1;
use tenure_proto::v1::leases_client::LeasesClient;
use tenure_sdk::session::{CallError, CoordinatorClient, Repeat};

/// Three nodes. Ann holds the lock `job` throughout.
pub(crate) struct ThreeNodes {
    cluster: Cluster,
    epoch: u64,
}

impl Deref for ThreeNodes {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for ThreeNodes {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl ThreeNodes {
    pub(crate) fn start() -> Self {
        Self::start_with("")
    }

    pub(crate) fn start_with(settings: &str) -> Self {
        let cluster = Cluster::start_with(3, settings);
        // TENURE_BIN may name a release without cluster IDs, which also reports no health.
        let is_settled = |status: v1::ClusterStatusResponse| {
            status.cluster_id.is_some() || status.health.is_none()
        };
        until("a cluster ID", || cluster.status().is_ok_and(is_settled));

        let epoch = hold(cluster.client(), "job", "ann");
        let nodes = Self { cluster, epoch };
        nodes.until_replicated();
        nodes
    }

    /// Checks that no running node has stopped, the grant to Ann is kept, no other holder gets it, and writes succeed.
    #[track_caller]
    pub(crate) fn assert_intact(&self) {
        for node in self.running() {
            until_serving(&self.client_address(node));
        }

        assert_eq!(acquire(self.client(), "job", "bob", TIMEOUT), Ok(None), "a second owner");
        assert_eq!(hold(self.client(), "job", "ann"), self.epoch, "an acknowledged grant was lost");
        self.write();
    }

    /// Commits a grant, and returns the name of the lock.
    pub(crate) fn write(&self) -> String {
        let name = tenure_harness::servers::unique_name("lock");
        hold(self.client(), &name, &name);
        name
    }

    pub(crate) fn until_replicated(&self) {
        let is_level =
            |status: v1::ClusterStatusResponse| status.nodes.iter().all(|node| node.lag == Some(0));
        until("replication", || self.status().is_ok_and(is_level));
    }

    pub(crate) fn follower(&self) -> u64 {
        self.raft_leader().0 % 3 + 1
    }

    /// `tenure WORDS` against all nodes.
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = tenure(words);
        command.env("TENURE_COORDINATORS", self.addresses().join(",")).current_dir(self.folder());
        command
    }

    #[track_caller]
    pub(crate) fn until_healthy(&self) -> String {
        // The command below reports what is still wrong.
        happens(|| self.status().is_ok_and(|status| status.problems.is_empty()));
        eventually(&mut self.command("cluster"), 0, "")
    }

    /// Waits until `tenure cluster` exits with 4 and reports the problem. Returns its message and next step.
    #[track_caller]
    pub(crate) fn until_problem(&self, kind: &str, node: u64) -> String {
        happens(|| {
            self.status().is_ok_and(|status| status.problems.iter().any(|it| it.kind == kind))
        });

        let (mut last, mut found) = (String::new(), None);
        happens(|| {
            let output = self.command("cluster -o json").output().unwrap();
            last = text(&output);

            let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let mut problems = status["problems"].as_array().into_iter().flatten();
            found = problems
                .find(|problem| problem["kind"] == kind && problem["node"] == node)
                .cloned();
            found = found.take().filter(|_| output.status.code() == Some(4));
            found.is_some()
        });
        found.unwrap_or_else(|| panic!("no {kind} for node {node}: {last}")).to_string()
    }

    /// Replaces text in the settings file of a node.
    pub(crate) fn edit(&self, node: u64, old: &str, new: &str) {
        let settings = fs::read_to_string(self.file(node)).unwrap();
        assert!(settings.contains(old), "{old}: {settings}");
        fs::write(self.file(node), settings.replace(old, new)).unwrap();
    }

    /// Settings for a node on new ports. With `start = "join"` it names node 1 as its peer.
    pub(crate) fn extra(&self, node: u64, start: &str) -> Extra {
        let client = free_address();
        let raft = free_address();
        let data_dir = self.folder().join(raft.replace([':', '.'], "-"));
        let mut settings = format!(
            "node = {node}\ncluster = 'tests'\nstart = '{start}'\ndata_dir = {data_dir:?}\n\
             client_listen = '{client}'\nraft_listen = '{raft}'\n"
        );
        if start == "join" {
            let (client, raft) = (self.client_address(1), self.raft_address(1));
            settings += &format!(
                "[[peers]]\nnode = 1\nclient_address = '{client}'\nraft_address = '{raft}'\n"
            );
        }

        let file = data_dir.with_extension("toml");
        fs::write(&file, settings).unwrap();
        Extra { node, client, raft, file, data_dir }
    }
}

/// A node that is not one of the three.
pub(crate) struct Extra {
    node: u64,
    pub(crate) client: String,
    pub(crate) raft: String,
    pub(crate) file: PathBuf,
    pub(crate) data_dir: PathBuf,
}

impl Extra {
    pub(crate) fn start(&self) -> Process {
        let process = Process::spawn("extra", &mut serve(&self.file));
        process.wait_for_line(|line| line.contains("serving clients"), TIMEOUT).unwrap();
        process
    }

    pub(crate) fn add_learner(&self) -> String {
        let Self { node, raft, client, .. } = self;
        format!(
            "cluster add-learner {node} --raft-address {raft} --client-address {client} -r test"
        )
    }
}

/// Waits until `holder` has the lock, and returns the epoch.
fn hold(client: &CoordinatorClient, name: &str, holder: &str) -> u64 {
    let mut epoch = None;
    until("the grant", || {
        epoch = acquire(client, name, holder, TIMEOUT).unwrap();
        epoch.is_some()
    });
    epoch.unwrap()
}

/// Returns the epoch if `holder` has the lock afterwards.
pub(crate) fn acquire(
    client: &CoordinatorClient,
    name: &str,
    holder: &str,
    timeout: Duration,
) -> Result<Option<u64>, CallError> {
    let request = v1::AcquireRequest {
        group: "jobs".to_owned(),
        resource: name.to_owned(),
        holder: holder.to_owned(),
        ttl_ms: 600_000,
        wait_ms: 100,
        secret: vec![7; 16],
        ..Default::default()
    };
    let response = block_on(client.call(Repeat::Safe, timeout, |channel| {
        let request = request.clone();
        async move { LeasesClient::new(channel).acquire(request).await }
    }));
    Ok(response?.into_inner().lease.map(|lease| lease.epoch))
}

#[track_caller]
pub(crate) fn until_serving(address: &str) -> v1::ClusterStatusResponse {
    let client = CoordinatorClient::new(vec![address.to_owned()]);
    let status = block_on(client.call(Repeat::Safe, TIMEOUT, |channel| async {
        let request = v1::ClusterStatusRequest { local: true };
        v1::cluster_client::ClusterClient::new(channel).status(request).await
    }));
    status.expect("a healthy node has stopped").into_inner()
}

pub(crate) fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// The program, with arguments split as a shell would.
pub(crate) fn tenure(words: &str) -> Command {
    let mut command = Command::new(tenure_bin());
    command.args(shlex::split(words).unwrap()).env("TENURE_ACTOR", "test").stdin(Stdio::null());
    command
}

pub(crate) fn serve(settings: &Path) -> Command {
    let mut command = tenure("serve --config");
    command.arg(settings);
    command
}

/// Runs a shell script in `directory`, and returns its output.
#[track_caller]
pub(crate) fn shell(directory: &Path, script: &str) -> String {
    exits(Command::new("sh").args(["-ec", script]).current_dir(directory), 0, "")
}

/// Checks the exit code and a part of the output of one run. Returns the output.
#[track_caller]
pub(crate) fn exits(command: &mut Command, code: i32, part: &str) -> String {
    ends(&mut Process::spawn("command", command), code, part)
}

/// As [`exits`], for a process that is running.
#[track_caller]
pub(crate) fn ends(process: &mut Process, code: i32, part: &str) -> String {
    let status = process.wait(TIMEOUT).unwrap_or_else(|| panic!("no exit: {}", process.tail()));
    // Reads to the end of the output.
    process.wait_for_line(|_| false, TIMEOUT).unwrap_err();

    let output = process.lines().join("\n");
    assert!(
        status.code() == Some(code) && output.contains(part),
        "{status}, wanted {code} and {part:?}: {output}"
    );
    output
}

/// As [`exits`], repeating the command until it holds.
#[track_caller]
pub(crate) fn eventually(command: &mut Command, code: i32, part: &str) -> String {
    let mut last = String::new();
    let holds = happens(|| {
        let output = command.output().unwrap();
        last = text(&output);
        output.status.code() == Some(code) && last.contains(part)
    });
    assert!(holds, "wanted {code} and {part:?} from {command:?}: {last}");
    last
}

/// The arguments of the first `tenure` command that a message suggests.
pub(crate) fn suggested(message: &str) -> &str {
    message.split_once("`tenure ").unwrap().1.split_once('`').unwrap().0
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}
