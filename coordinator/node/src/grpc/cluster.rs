//! Service `Cluster`. Changes are done at the raft leader, one at a time; each may be repeated.
//!
//! It also works at a feature level that is not served, so that an operator can inspect, back up and repair such a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tenure_core::opinion;
use tenure_model::{ClusterSettings, Index};
use tenure_proto::v1;
use tonic::{Request, Response, Status};

use super::{Services, validate};
use crate::access::Call;
use crate::clock::{millis, wall_clock};
use crate::cluster_monitor::condition;
use crate::error::CallError;
use crate::health::log_lines_dropped;
use crate::node_problems::node_problems;
use crate::raft::{ChangeError, NodeAddresses, NodeId, NodeStatus, RaftStatus, Room};

/// How long a change may take until it is answered. Below the patience of a client, so that it hears the reason.
const CHANGE_LIMIT: Duration = Duration::from_millis(2_500);

/// A node that has not acknowledged a message of the raft leader for this long is unreachable.
const UNREACHABLE_AFTER_MS: u64 = 3_000;

/// Most bytes of a backup in one message.
const BACKUP_PIECE_BYTES: usize = 1024 * 1024;

type Pieces = Box<dyn Iterator<Item = Result<v1::BackupResponse, Status>> + Send>;

/// Pieces of a backup.
pub(crate) type BackupStream = tokio_stream::Iter<Pieces>;

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Services {
    async fn add_learner(
        &self,
        request: Request<v1::AddLearnerRequest>,
    ) -> Result<Response<v1::ClusterChangeResponse>, Status> {
        let wire = request.get_ref();
        let asked = asked(&request, wire.change.as_ref())?;
        let node = validate::node("node", wire.node)?;
        let addresses = addresses(wire)?;
        Call::of(&request)?.describe("add-learner", node, "");
        self.at_leader_of_any_level().await?;
        let done = self.0.raft.add_learner(node, addresses, CHANGE_LIMIT).await;
        Ok(changed("add-learner", node, &asked, done)?)
    }

    async fn promote(
        &self,
        request: Request<v1::PromoteRequest>,
    ) -> Result<Response<v1::ClusterChangeResponse>, Status> {
        let wire = request.get_ref();
        let asked = asked(&request, wire.change.as_ref())?;
        let node = validate::node("node", wire.node)?;
        Call::of(&request)?.describe("promote", node, "");
        self.at_leader_of_any_level().await?;
        let done = self.0.raft.promote(node, CHANGE_LIMIT).await;
        Ok(changed("promote", node, &asked, done)?)
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveRequest>,
    ) -> Result<Response<v1::ClusterChangeResponse>, Status> {
        let wire = request.get_ref();
        let asked = asked(&request, wire.change.as_ref())?;
        let node = validate::node("node", wire.node)?;
        Call::of(&request)?.describe("remove", node, "");
        self.at_leader_of_any_level().await?;
        let done = self.0.raft.remove(node, CHANGE_LIMIT).await;
        Ok(changed("remove", node, &asked, done)?)
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let wire = request.get_ref();
        let asked = asked(&request, wire.change.as_ref())?;
        let to = match wire.to {
            0 => None,
            to => Some(validate::node("to", to)?),
        };
        Call::of(&request)?.describe(
            "transfer",
            "",
            to.map_or_else(String::new, |to| to.to_string()),
        );
        self.at_leader_of_any_level().await?;
        let leader = self.0.raft.transfer_leadership(to, CHANGE_LIMIT).await;
        let leader = leader?;
        let validate::ClusterChange { actor, reason } = asked;
        tracing::info!(action = "transfer", node = %leader, actor, reason, "cluster changed");
        Ok(Response::new(v1::TransferLeaderResponse { leader: leader.0 }))
    }

    async fn status(
        &self,
        request: Request<v1::ClusterStatusRequest>,
    ) -> Result<Response<v1::ClusterStatusResponse>, Status> {
        if !request.get_ref().local {
            self.at_leader_of_any_level().await?;
        }
        Ok(Response::new(self.cluster_status(Call::of(&request)?)))
    }

    type BackupStream = BackupStream;

    async fn backup(
        &self,
        _request: Request<v1::BackupRequest>,
    ) -> Result<Response<BackupStream>, Status> {
        self.check_majority()?;
        let is_me = self.0.raft.leadership().borrow().is_me;
        if is_me {
            self.linearize().await?;
        }

        let mut rest = Bytes::from(self.0.raft.backup().await?);
        let last_backup = self.0.last_backup.clone();
        let pieces: Pieces = Box::new(std::iter::from_fn(move || {
            let piece = rest.split_to(rest.len().min(BACKUP_PIECE_BYTES));
            if piece.is_empty() {
                last_backup.record();
            }
            (!piece.is_empty()).then(|| Ok(v1::BackupResponse { piece: piece.to_vec() }))
        }));
        Ok(Response::new(tokio_stream::iter(pieces)))
    }
}

impl Services {
    async fn at_leader_of_any_level(&self) -> Result<(), CallError> {
        self.check_leadership().await?;

        // A new cluster has neither its settings nor its level yet.
        if !self.0.raft.with_machine(|machine| machine.state().is_founded) {
            self.check_serving().await?;
        }
        Ok(())
    }

    /// What this node knows about itself and the other nodes.
    pub(crate) fn cluster_status(&self, call: &Call) -> v1::ClusterStatusResponse {
        let raft = &self.0.raft;
        let expires = call.certificate_expires_unix_ms();
        let mut wire = status_to_wire(self.0.settings.cluster.clone(), &raft.status());
        raft.with_machine(|machine| {
            wire.feature_level = machine.state().level.0;
            wire.digest_agreed = machine.digests().agreed().0;
            wire.epoch_counter = machine.state().epoch_counter;
            wire.incarnation = machine.state().incarnation.0;
            let lineage = machine.state().lineage.as_ref();
            wire.cluster_id = lineage.map(|lineage| lineage.cluster_id.to_string());
            let regression = machine.state().epoch_regression();
            wire.epoch_seen = regression.map_or(0, |(_, _, epoch)| epoch.get());
            let state = machine.state();
            wire.settings = settings_to_wire(&state.settings, state.has_opinions_off);
        });
        wire.certificate_expires_unix_ms = expires;
        wire.health = Some(v1::NodeHealth {
            disk_wait_ms: millis(raft.disk_wait()),
            access_errors: call.access_errors(),
            access_digest: call.access_digest(),
            last_backup_unix_ms: self.0.last_backup.unix_ms(),
            log_lines_dropped: log_lines_dropped(),
            configured_raft_address: raft.configured_addresses().raft_address.clone(),
        });

        let reports = self.0.reports.borrow();
        for node in &mut wire.nodes {
            let is_silent = node.acked_ago_ms.is_none_or(|ago| ago > UNREACHABLE_AFTER_MS);
            node.unreachable =
                (wire.leader == wire.node).then_some(is_silent && node.node != wire.node);
            if let Some(report) = reports.get(&NodeId(node.node)) {
                node.supported_level = Some(report.supported.0);
                node.version = Some(report.version.clone());
                node.disk = disk_to_wire(report.room).into();
                node.clock_skew_ms = report.clock_skew_ms;
                node.behind_for_ms = Some(millis(report.behind_for));
            }
        }
        drop(reports);
        let own = wire.nodes.iter_mut().find(|node| node.node == self.0.settings.node);
        if let Some(own) = own {
            own.disk = disk_to_wire(raft.space().room()).into();
        }
        wire.problems = self.problems(&wire);
        wire
    }

    fn problems(&self, status: &v1::ClusterStatusResponse) -> Vec<v1::NodeProblem> {
        let (mut health, mut expiring) = (BTreeMap::new(), Vec::new());
        for (NodeId(node), report) in self.0.reports.borrow().iter() {
            let Some(reported) = report.condition else { continue };
            health.insert(*node, condition::health(reported));
            expiring.extend(condition::expiring_certificate(*node, reported, wall_clock().0));
        }
        health.extend(status.health.clone().map(|own| (status.node, own)));

        [node_problems(status, &health), expiring].concat()
    }
}

/// Who changes the cluster, and why.
fn asked<Q>(
    request: &Request<Q>,
    change: Option<&v1::ClusterChange>,
) -> Result<validate::ClusterChange, Status> {
    let call = Call::of(request)?;
    let mut change = validate::cluster_change(change, call.client().is_some())?;
    change.actor = call.change("", &change.actor, &change.reason);
    Ok(change)
}

fn addresses(
    wire: &v1::AddLearnerRequest,
) -> Result<NodeAddresses, tenure_proto::convert::Malformed> {
    if wire.raft_address == wire.client_address {
        let problem = "is also the client_address: nodes and members need two ports";
        return Err(tenure_proto::convert::Malformed::new("raft_address", problem));
    }
    Ok(NodeAddresses {
        raft_address: validate::address("raft_address", &wire.raft_address)?,
        client_address: validate::address("client_address", &wire.client_address)?,
    })
}

fn changed(
    action: &'static str,
    node: NodeId,
    asked: &validate::ClusterChange,
    done: Result<Index, ChangeError>,
) -> Result<Response<v1::ClusterChangeResponse>, CallError> {
    let validate::ClusterChange { actor, reason } = asked;
    let index = done.inspect_err(|error| {
        tracing::info!(action, %node, actor, reason, %error, "change of the cluster not done");
    })?;
    tracing::info!(action, %node, actor, reason, %index, "cluster changed");
    Ok(Response::new(v1::ClusterChangeResponse { index: index.0 }))
}

pub(super) fn settings_to_wire(
    settings: &ClusterSettings,
    has_opinions_off: bool,
) -> Vec<v1::Setting> {
    let switch = (opinion::SETTING, u64::from(!has_opinions_off));
    let settings = settings.values().chain([switch]);
    settings.map(|(name, value)| v1::Setting { name: name.to_owned(), value }).collect()
}

pub(super) fn status_to_wire(cluster: String, status: &RaftStatus) -> v1::ClusterStatusResponse {
    let number = |index: Option<Index>| index.map_or(0, |index| index.0);
    let leads = status.leader == Some(status.node);
    v1::ClusterStatusResponse {
        cluster,
        node: status.node.0,
        leader: status.leader.map_or(0, |leader| leader.0),
        term: status.term.0,
        last_log: number(status.last_log),
        committed: number(status.committed),
        applied: number(status.applied),
        snapshot: number(status.snapshot),
        wal_bytes: status.wal_bytes,
        majority_heard_ago_ms: millis(status.majority_heard_ago),
        no_majority: !status.has_majority,
        changing: status.is_changing,
        nodes: status
            .nodes
            .iter()
            .map(|node| node_to_wire(node, leads.then_some(number(status.last_log))))
            .collect(),
        feature_level: 0,
        digest_agreed: 0,
        epoch_counter: 0,
        incarnation: 0,
        epoch_seen: 0,
        settings: vec![],
        certificate_expires_unix_ms: None,
        cluster_id: None,
        health: None,
        problems: Vec::new(),
    }
}

/// `last_log` is that of this node if it leads.
fn node_to_wire(node: &NodeStatus, last_log: Option<u64>) -> v1::ClusterNode {
    let matched = node.matched.map_or(0, |index| index.0);
    v1::ClusterNode {
        node: node.node.0,
        raft_address: node.addresses.raft_address.clone(),
        client_address: node.addresses.client_address.clone(),
        voter: node.is_voter,
        last_log: last_log.map(|_| matched),
        lag: last_log.map(|last| last.saturating_sub(matched)),
        acked_ago_ms: node.acked_ago.map(millis),
        supported_level: None,
        version: None,
        disk: v1::Disk::Unspecified.into(),
        clock_skew_ms: None,
        behind_for_ms: None,
        unreachable: None,
        log_reverted_ago_ms: last_log.and(node.log_reverted_ago).map(millis),
    }
}

const fn disk_to_wire(room: Room) -> v1::Disk {
    match room {
        Room::Enough => v1::Disk::Enough,
        Room::Reserve => v1::Disk::Reserve,
        Room::Full => v1::Disk::Full,
    }
}
