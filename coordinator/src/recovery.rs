//! The way back after a disaster: a cluster that begins again with a backup, or with what one disk still has.
//!
//! Both begin another incarnation, in a cluster of one node that the others join. Its log goes on at an index that no earlier
//! one has reached, so that revisions and versions rise as epochs do.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use tenure_core::{Context, State};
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
        "{} has data of a node: a restore begins with an empty folder, so move it away and keep it, or use another",
        folder.display()
    )]
    FolderInUse {
        /// The data folder.
        folder: PathBuf,
    },
    /// The cluster can still work, and would go on beside the new one.
    #[error(
        "nodes {answering:?} of the cluster answer, a majority of its voters {voters:?}: it works, or does so once all of \
         them run; stop them for good before another cluster takes its place"
    )]
    MajorityAnswers {
        /// Voters that answer, this node among them where its folder has data.
        answering: Vec<NodeId>,
        /// All voters.
        voters: Vec<NodeId>,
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
    refuse_majority(settings, &raft, &saved, BTreeSet::new()).await?;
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
    refuse_majority(settings, &raft, &saved, BTreeSet::from([raft.node])).await?;
    let at = saved.at;
    begin(&raft, saved, |index| {
        let mut next = at;
        next.index = index.0;
        next
    })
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
        std::fs::read(file).and_then(backup::read_backup).map_err(failed)?;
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

/// `own`: the voters whose data is at hand.
async fn refuse_majority(
    settings: &NodeSettings,
    raft: &RaftSettings,
    saved: &Saved<State>,
    own: BTreeSet<NodeId>,
) -> Result<(), RecoveryError> {
    let asked = saved.nodes.iter().filter(|(node, _)| !own.contains(node));
    let asked = asked.map(|(node, known)| (*node, known.clone())).collect();
    // Nodes with certificates answer nobody who has none.
    let dial = Access::open(settings)?.dial();
    let answering = &backup::answering(raft, &asked, dial).await | &own;
    let answering: Vec<NodeId> = answering.intersection(&saved.voters).copied().collect();
    if answering.len() * 2 > saved.voters.len() {
        let voters = saved.voters.iter().copied().collect();
        return Err(RecoveryError::MajorityAnswers { answering, voters });
    }
    Ok(())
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
    state.restore(Context { index, time: state.time, proposed_at: now }, first_epoch);
    backup::begin(raft, place(index), &encode_snapshot(&state))?;
    Ok(Restored { from, uncommitted_count, first_epoch })
}
