//! A node as its peers see one of release 0.1.7: it reports feature level 7, and stops at an entry of a higher level.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tenure_coordinator::NodeSettings;
use tenure_coordinator::codec::{decode_batch, encode_batch};
use tenure_coordinator::raft::{
    Capture, EntryContext, Fatal, Machine, NodeAddresses, NodeId, RaftNode, RaftSettings,
    RaftTuning, Space, Start,
};
use tenure_coordinator::replica::GroupMachine;
use tenure_coordinator::session::validate;
use tenure_core::{Command, State};
use tenure_model::{ClusterTime, Epoch, FeatureLevel, Incarnation, Timestamp};
use tenure_proto::raft::NodeReport;
use tenure_wait::until_some;

use crate::common::{ELECTION_TIMEOUT_MS, steady};

pub(super) const LEVEL: FeatureLevel = FeatureLevel(7);

pub(super) type OldNode = RaftNode<OldMachine>;

#[derive(Default)]
pub(super) struct OldMachine(GroupMachine);

impl Machine for OldMachine {
    type Reply = ();
    type Restored = State;

    fn apply(&mut self, at: EntryContext, payload: &Bytes) -> Result<(), Fatal> {
        let is_unknown = |command: &Command| matches!(command, Command::RaiseFeatureLevel { level } if *level > LEVEL);
        if decode_batch(payload).unwrap().commands.iter().any(is_unknown) {
            return Err(Fatal("unknown feature level".to_owned()));
        }
        self.0.apply(at, payload).map(drop)
    }

    fn snapshot(&self) -> Capture {
        self.0.snapshot()
    }

    fn decode(bytes: &[u8]) -> Result<State, Fatal> {
        GroupMachine::decode(bytes)
    }

    fn restore(&mut self, restored: State) {
        self.0.restore(restored);
    }

    fn incarnation(&self) -> Incarnation {
        self.0.incarnation()
    }

    fn answer(&self, _question: &[u8]) -> Vec<u8> {
        NodeReport { feature_level: LEVEL.0, ..NodeReport::default() }.encode_to_vec()
    }
}

/// Bootstraps three nodes, each of which has applied the join of the member `ann`.
pub(super) async fn cluster_with_ann(settings: &[NodeSettings]) -> [OldNode; 3] {
    let nodes = futures::future::join_all(settings.iter().map(start)).await;

    let settings = settings[0].cluster_settings;
    let commands = [
        Command::FoundCluster { settings, first_epoch: Epoch::FIRST },
        Command::RaiseFeatureLevel { level: LEVEL },
        Command::JoinGroup(validate::join(&steady("ann", 1), settings.lease()).unwrap()),
    ];
    let entry = encode_batch(ClusterTime(0), Timestamp(1), &commands);
    until_some("all nodes to have the member", || async {
        for node in &nodes {
            drop(node.propose(entry.clone(), None).await);
        }
        let has_member =
            |node: &OldNode| node.with_machine(|old| old.0.state().member_count() == 1);
        nodes.iter().all(has_member).then_some(())
    })
    .await;

    nodes.try_into().ok().expect("the cluster has three nodes")
}

pub(super) async fn start(settings: &NodeSettings) -> OldNode {
    let mut members = BTreeMap::new();
    for peer in settings.peers.iter().cloned() {
        let addresses =
            NodeAddresses { raft_address: peer.raft_address, client_address: peer.client_address };
        members.insert(NodeId(peer.node), addresses);
    }

    let node = NodeId(settings.node);
    let raft = RaftSettings {
        node,
        cluster: settings.cluster.clone(),
        folder: settings.data_dir.clone(),
        listen: settings.raft_listen,
        addresses: members[&node].clone(),
        start: Start::Bootstrap { members },
        tuning: RaftTuning {
            election_timeout_min: Duration::from_millis(ELECTION_TIMEOUT_MS / 2),
            election_timeout_max: Duration::from_millis(ELECTION_TIMEOUT_MS),
            ..RaftTuning::default()
        },
        space: Space::default(),
    };
    RaftNode::open(raft, OldMachine::default()).await.unwrap()
}
