//! Three coordinator processes.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use tenure_coordinator::settings::{NodeSettings, Peer, RaftLengths, StartMode};
use tenure_proto::v1;
use tenure_sdk::session::{CallError, CoordinatorClient};
use tokio::sync::mpsc;

use super::processes::Process;
use crate::client::{Operator, Ownership, call};

const NODES: u64 = 3;

/// Longest wait for one call. The first waits for the nodes to start, which is slow on a busy machine.
const CALL: Duration = Duration::from_secs(60);

/// The coordinators, and a client for them.
pub(crate) struct Cluster {
    nodes: Vec<(u64, Process)>,
    pub(crate) addresses: Vec<String>,
    pub(crate) client: CoordinatorClient,
}

impl Cluster {
    /// Writes three settings files into `folder` and starts a node with each. The first one has the client port `wanted`,
    /// if that is free.
    pub(crate) fn start(
        folder: &Path,
        wanted: Option<u16>,
        events: &mpsc::UnboundedSender<(String, Value)>,
    ) -> Result<Self, String> {
        let ports = free_ports(wanted, 2 * usize::try_from(NODES).unwrap_or(3))?;
        let address = |at: usize| format!("127.0.0.1:{}", ports[at]);
        let peers: Vec<Peer> = (1..=NODES)
            .zip(0..)
            .map(|(node, at)| Peer {
                node,
                client_address: address(2 * at),
                raft_address: address(2 * at + 1),
            })
            .collect();
        let mut nodes = Vec::new();
        for peer in &peers {
            let parse = |text: &str| text.parse().map_err(|error| format!("{text}: {error}"));
            let settings = NodeSettings {
                node: peer.node,
                cluster: "demo".to_owned(),
                data_dir: folder.join(format!("node-{}", peer.node)),
                client_listen: parse(&peer.client_address)?,
                raft_listen: parse(&peer.raft_address)?,
                peers: peers.clone(),
                start: StartMode::Bootstrap,
                first_epoch: Some(1),
                // The story's leases are short, and an election should fit into one.
                raft: RaftLengths {
                    heartbeat_interval_ms: 100,
                    election_timeout_min_ms: 400,
                    election_timeout_max_ms: 800,
                    ..RaftLengths::default()
                },
                ..NodeSettings::default()
            };
            let file = folder.join(format!("node-{}.toml", peer.node));
            let text = toml::to_string(&settings).map_err(|error| error.to_string())?;
            std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
            let name = format!("node-{}", peer.node);
            let config = format!("--config={}", file.display());
            let arguments = ["serve", &config, "--until-input-ends"].map(str::to_owned);
            let log = folder.join(format!("{name}.log"));
            let process = Process::start(&name, &arguments, &log, events.clone())
                .map_err(|error| format!("{name} did not start: {error}"))?;
            nodes.push((peer.node, process));
        }
        let addresses: Vec<String> = peers.into_iter().map(|peer| peer.client_address).collect();
        let client = CoordinatorClient::new(addresses.clone());
        Ok(Self { nodes, addresses, client })
    }

    /// Asks for the raft leader's node id; waits for an election. Any node answers, so one that has no raft leader yet
    /// is asked again.
    pub(crate) async fn raft_leader(&self) -> Result<u64, String> {
        let asked = Instant::now();
        while asked.elapsed() < CALL {
            let request = v1::DescribeClusterRequest {};
            let answer = call(&self.client, CALL, Ownership::describe_cluster, request)
                .await
                .map_err(|error| error.to_string())?;
            if answer.leader != 0 && self.is_running(answer.leader) {
                return Ok(answer.leader);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Err("no raft leader was elected".to_owned())
    }

    /// A node that was killed is remembered as raft leader by the others until their next election.
    fn is_running(&self, node: u64) -> bool {
        self.nodes.iter().any(|(id, _)| *id == node)
    }

    /// Ends a node with SIGKILL.
    pub(crate) async fn kill(&mut self, node: u64) -> Result<(), String> {
        let at = self
            .nodes
            .iter()
            .position(|(id, _)| *id == node)
            .ok_or_else(|| format!("there is no node {node}"))?;
        let (_, mut process) = self.nodes.swap_remove(at);
        process.kill().await.map_err(|error| format!("{} is not killed: {error}", process.name))
    }

    /// Process IDs of the nodes.
    pub(crate) fn processes(&self) -> Vec<i32> {
        self.nodes.iter().map(|(_, process)| process.id()).collect()
    }

    /// Ends all nodes with SIGKILL.
    pub(crate) async fn end(&mut self) {
        for (_, process) in &mut self.nodes {
            process.end().await;
        }
    }

    pub(crate) async fn describe(
        &self,
        group: &str,
    ) -> Result<v1::DescribeGroupResponse, CallError> {
        let request = v1::DescribeGroupRequest { group: group.to_owned() };
        call(&self.client, CALL, Ownership::describe_group, request).await
    }

    /// Moves one partition by hand.
    pub(crate) async fn move_partition(
        &self,
        group: &str,
        partition: v1::Partition,
        to: &str,
    ) -> Result<v1::OperatorResponse, CallError> {
        let context = v1::OperatorContext {
            request_id: format!("demo-{:016x}", rand::random::<u64>()),
            reason: "the demo moves a partition by hand".to_owned(),
            actor: "demo".to_owned(),
            ..Default::default()
        };
        let request = v1::MoveRequest {
            context: Some(context),
            group: group.to_owned(),
            partition: Some(partition),
            to_member: to.to_owned(),
            lasts_ms: 0,
        };
        call(&self.client, CALL, Operator::r#move, request).await
    }
}

/// How often a port is tried before giving up.
const PORT_TRIES: u64 = 1_000;

/// Ports that are free now, below those that outgoing connections take meanwhile. They are given back before the nodes
/// take them, so a demo that starts at the same moment looks for its own elsewhere.
fn free_ports(wanted: Option<u16>, count: usize) -> Result<Vec<u16>, String> {
    let first = u64::from(std::process::id()) * 16;
    let port = |at| u16::try_from(10_000 + (first + at) % 20_000).ok();
    let others = (0..PORT_TRIES).filter_map(port);
    let tries = wanted.into_iter().chain(others);
    let listeners: Vec<TcpListener> =
        tries.filter_map(|port| TcpListener::bind(("127.0.0.1", port)).ok()).take(count).collect();
    if listeners.len() < count {
        return Err("no free port on 127.0.0.1".to_owned());
    }
    listeners
        .iter()
        .map(|listener| listener.local_addr().map(|address| address.port()))
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())
}
