//! The way back after a disaster: a cluster that begins again with a backup, or with what one disk still has.
//!
//! Both begin another incarnation, in a cluster of one node that the others join. Its log goes on at an index that no earlier
//! one has reached, so that revisions and versions rise as epochs do.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use tenure_core::lineage::{ClusterId, Lineage};
use tenure_core::{Context, State, level};
use tenure_identity::FileError;
use tenure_model::{Epoch, Incarnation, Index, Timestamp};

use crate::access::Access;
use crate::clock::wall_clock;
use crate::codec::{StoredError, decode_snapshot, encode_snapshot};
use crate::node::{raft_settings, refuse_legacy_directory};
use crate::raft::backup::{self, Saved};
use crate::raft::{NodeAddresses, NodeId, OpenError, RaftSettings};
use crate::replica::GroupMachine;
use crate::settings::{NodeSettings, NodeSettingsError};

/// Why nothing was restored or recovered. The folder is as it was.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The backup cannot be read, or is damaged.
    #[error("{}: {source}", file.display())]
    Backup {
        /// The backup.
        file: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
    /// The settings contradict each other.
    #[error(transparent)]
    Settings(#[from] NodeSettingsError),
    /// The folder has data already.
    #[error(
        "{} has data of a node: keep it, since it may be newer than the backup; run `tenure cluster recover` on it, or restore into \
         a new, empty data_dir",
        folder.display()
    )]
    FolderInUse {
        /// The data folder.
        folder: PathBuf,
    },
    /// The cluster can still work, and would go on beside the new one.
    #[error(
        "nodes {answering:?} of the cluster respond, a majority of its voters {voters:?}: it works, or does so once all of \
         them run; stop them permanently before another cluster replaces it"
    )]
    MajorityAnswers {
        /// Voters that answer, this node among them where its folder has data.
        answering: Vec<NodeId>,
        /// All voters.
        voters: Vec<NodeId>,
    },
    /// A node already runs a later incarnation.
    #[error(
        "node {node} at {address} already runs a cluster that was restored or bootstrapped after this data was written: \
         restore on one node only and add the others with start = \"join\", or stop that cluster first"
    )]
    AlreadyRestored {
        /// The node that responds.
        node: NodeId,
        /// Its Raft address.
        address: String,
    },
    /// The node from which the data directory was copied still runs.
    #[error(
        "node {node} is still running at {address}, so this copy is out of date: stop that node, then make a new copy"
    )]
    OriginalRuns {
        /// This node.
        node: NodeId,
        /// Its Raft address.
        address: String,
    },
    /// A file by which the other nodes know this one.
    #[error(transparent)]
    Access(#[from] FileError),
    /// Every epoch is used up.
    #[error("all epochs are used up")]
    EpochsExhausted,
    /// The folder cannot be read or written, or belongs to another node.
    #[error(transparent)]
    Folder(#[from] OpenError),
}

/// What a backup or a folder has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The last entry that it has.
    pub revision: Index,
    /// When that was proposed.
    pub time: Timestamp,
    /// Which life of the cluster it is of.
    pub incarnation: Incarnation,
    /// Highest epoch that was given.
    pub epoch_counter: u64,
    /// How many groups there are.
    pub group_count: usize,
    /// How many members there are in them.
    pub member_count: usize,
    /// The nodes of the cluster.
    pub nodes: BTreeMap<NodeId, NodeAddresses>,
}

/// A cluster that begins again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// What it begins with.
    pub from: Summary,
    /// Entries at the end that were perhaps never acknowledged. Only of a folder.
    pub uncommitted_count: u64,
    /// Its first epoch.
    pub first_epoch: Epoch,
}

/// Reads a whole backup and compares its checksum.
///
/// # Errors
///
/// [`RecoveryError::Backup`].
pub fn verify(file: &Path) -> Result<Summary, RecoveryError> {
    read(file).map(|saved| summary(&saved))
}

/// Makes the empty folder of a node begin with a backup.
///
/// # Errors
///
/// [`RecoveryError`]; nothing was changed then.
pub async fn restore(file: &Path, settings: &NodeSettings) -> Result<Restored, RecoveryError> {
    let raft = checked(settings)?;
    let saved = read(file)?;
    if !backup::is_empty(&raft)? {
        return Err(RecoveryError::FolderInUse { folder: raft.folder });
    }
    claim_cluster(settings, &raft, &saved, BTreeSet::new()).await?;
    begin(&raft, saved, backup::before_all_terms)
}

/// Makes a node that is down go on alone with what its folder has.
///
/// # Errors
///
/// [`RecoveryError`]; nothing was changed then.
pub async fn recover(settings: &NodeSettings) -> Result<Restored, RecoveryError> {
    let raft = checked(settings)?;
    refuse_legacy_directory(settings)?;
    let read = |machine: &GroupMachine| machine.state().clone();
    let saved = backup::read_folder(&raft, GroupMachine::default(), read).await?;
    claim_cluster(settings, &raft, &saved, BTreeSet::from([raft.node])).await?;
    let at = saved.at;
    begin(&raft, saved, |index| {
        let mut next = at;
        next.index = index.0;
        next
    })
}

/// Confirms that a copied data directory replaces its original. Returns false if it is not a copy.
///
/// # Errors
///
/// [`RecoveryError`]; nothing was changed then.
pub async fn confirm_move(settings: &NodeSettings) -> Result<bool, RecoveryError> {
    let raft = checked(settings)?;
    let Some(nodes) = backup::read_copy(&raft, GroupMachine::default()).await? else {
        return Ok(false);
    };

    let mut addresses = raft_addresses(settings, &nodes);
    addresses.retain(|(node, _)| *node == raft.node);
    let dial = Access::open(settings)?.dial();
    if let Some(original) = backup::answering(&raft, &addresses, dial).await.pop() {
        return Err(RecoveryError::OriginalRuns { node: original.node, address: original.address });
    }

    backup::adopt_copy(&raft)?;
    Ok(true)
}

/// As [`restore`], into the same incarnation: what a copy of an old folder would do. For the tests that must see the damage.
///
/// # Errors
///
/// As [`restore`].
#[doc(hidden)]
pub fn restore_without_incarnation(
    file: &Path,
    settings: &NodeSettings,
) -> Result<(), RecoveryError> {
    let raft = checked(settings)?;
    let Saved { state, at, .. } = read(file)?;
    Ok(backup::begin(&raft, backup::before_all_terms(Index(at.index)), &encode_snapshot(&state))?)
}

pub(crate) fn checked(settings: &NodeSettings) -> Result<RaftSettings, RecoveryError> {
    settings.validate()?;
    Ok(raft_settings(settings, settings.client_listen, settings.raft_listen))
}

fn read(file: &Path) -> Result<Saved<State>, RecoveryError> {
    let failed = |source| RecoveryError::Backup { file: file.to_owned(), source };
    let Saved { state, at, nodes, voters, committed } =
        backup::read_backup(file).map_err(failed)?;
    let damaged = |error: StoredError| failed(io::Error::other(error));
    let state = decode_snapshot(&state).map_err(damaged)?;
    Ok(Saved { state, at, nodes, voters, committed })
}

pub(crate) fn summary(saved: &Saved<State>) -> Summary {
    let state = &saved.state;
    Summary {
        revision: Index(saved.at.index),
        time: state.now,
        incarnation: state.incarnation,
        epoch_counter: state.epoch_counter,
        group_count: state.groups.len(),
        member_count: state.member_count(),
        nodes: saved.nodes.clone(),
    }
}

/// Every Raft address in the stored membership and in the settings.
pub(crate) fn raft_addresses(
    settings: &NodeSettings,
    stored: &BTreeMap<NodeId, NodeAddresses>,
) -> Vec<(NodeId, String)> {
    let stored = stored.iter().map(|(node, known)| (*node, known.raft_address.clone()));
    let peers = settings.peers.iter().map(|peer| (NodeId(peer.node), peer.raft_address.clone()));

    stored.chain(peers).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Refuses while the cluster or a later incarnation can work, and records where to check again at the start.
///
/// `own`: the voters whose data is at hand.
async fn claim_cluster(
    settings: &NodeSettings,
    raft: &RaftSettings,
    saved: &Saved<State>,
    own: BTreeSet<NodeId>,
) -> Result<(), RecoveryError> {
    let peers = raft_addresses(settings, &saved.nodes);
    // Nodes with certificates answer nobody who has none.
    let dial = Access::open(settings)?.dial();

    let mut answering = own;
    let mut memberships = vec![saved.voters.clone()];
    for peer in backup::answering(raft, &peers, dial).await {
        if peer.ancestry.incarnation > saved.state.incarnation {
            return Err(RecoveryError::AlreadyRestored { node: peer.node, address: peer.address });
        }
        answering.insert(peer.node);
        // The voters may have changed since the backup.
        memberships.push(peer.introduction.voters);
    }

    for voters in memberships {
        let answering: Vec<NodeId> = answering.intersection(&voters).copied().collect();
        if answering.len() * 2 > voters.len() {
            let voters = voters.into_iter().collect();
            return Err(RecoveryError::MajorityAnswers { answering, voters });
        }
    }
    Ok(backup::record_former_peers(raft, &peers)?)
}

/// Adds this restore to the lineage. The cluster has one node, so the level that stores a lineage applies at once.
fn extend_lineage(state: &mut State) {
    state.level = level::NEWEST;

    let first = Lineage::new(ClusterId::new(rand::random()), state.incarnation);
    state.lineage.get_or_insert(first).restores.push(rand::random());
}

fn begin(
    raft: &RaftSettings,
    saved: Saved<State>,
    place: impl FnOnce(Index) -> crate::raft::LogId,
) -> Result<Restored, RecoveryError> {
    let from = summary(&saved);
    let uncommitted_count = saved.at.index - saved.committed.map_or(0, |index| index.0);
    let mut state = saved.state;
    let now = wall_clock();
    let first_epoch = state.next_first_epoch(now).ok_or(RecoveryError::EpochsExhausted)?;
    // By the clock as well: the log that is lost was longer.
    let index = Index(Epoch::first_at(now).get().max(saved.at.index + 1));
    extend_lineage(&mut state);
    state.restore(Context { index, time: state.time, proposed_at: now }, first_epoch);
    backup::begin(raft, place(index), &encode_snapshot(&state))?;
    Ok(Restored { from, uncommitted_count, first_epoch })
}
