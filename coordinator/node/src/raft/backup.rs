//! What a backup, a restore and a recovery need of raft: the state of a running node as a file, the state in the folder of a
//! node that is down, and a folder that begins with a given state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use tenure_model::Index;

use super::failure::Failure;
use super::identity::{Identity, IdentityFile, Stage};
use super::incarnation::KnownIncarnation;
use super::machine::{Machine, Replica};
use super::network::Probed;
use super::network::{Dial, Network};
use super::open::{open_storage, stored_nodes};
use super::provenance::{self, Provenance};
use super::rivals;
use super::snapshot::{self, SnapshotStore};
use super::types::{
    CommittedLeader, LogId, Membership, NodeAddresses, NodeId, SnapshotMeta, StoredMembership,
};
use super::wire::Wire;
use super::{OpenError, RaftNode, RaftSettings, SNAPSHOT_FOLDER, StartRefused};
use crate::blocking::off_thread;

/// A state, with the cluster that had it.
pub(crate) struct Saved<T> {
    pub(crate) state: T,
    /// Where it stands in the log.
    pub(crate) at: LogId,
    pub(crate) nodes: BTreeMap<NodeId, NodeAddresses>,
    pub(crate) voters: BTreeSet<NodeId>,
    /// Last entry that is known to be committed; later ones were perhaps never acknowledged.
    pub(crate) committed: Option<Index>,
}

impl<T> Saved<T> {
    fn new(
        state: T,
        at: Option<LogId>,
        membership: &StoredMembership,
        committed: Option<LogId>,
    ) -> io::Result<Self> {
        let at = at.ok_or_else(|| io::Error::other("it has no entry of a cluster"))?;
        Ok(Self {
            state,
            at,
            nodes: membership.nodes().map(|(node, known)| (*node, known.clone())).collect(),
            voters: membership.voter_ids().collect(),
            committed: committed.map(|id| Index(id.index)),
        })
    }
}

impl<M: Machine> RaftNode<M> {
    /// The state as of the last applied entry, in the form of a snapshot's file.
    ///
    /// # Errors
    ///
    /// When encoding fails, which is a bug.
    pub async fn backup(&self) -> io::Result<Vec<u8>> {
        let (meta, captured) = self.0.replica.capture();
        off_thread(move || snapshot::encode(&meta, &captured())).await?
    }
}

/// Reads a backup; the state is in the machine's form.
pub(crate) fn read_backup(file: &Path) -> io::Result<Saved<bytes::Bytes>> {
    let snapshot = snapshot::read_backup(file)?;
    let meta = snapshot.meta;
    Saved::new(snapshot.snapshot, meta.last_log_id, &meta.last_membership, meta.last_log_id)
}

/// Reads the state in the folder of a node that is down, with every entry in its log.
pub(crate) async fn read_folder<M: Machine, T>(
    settings: &RaftSettings,
    machine: M,
    read: impl FnOnce(&M) -> T,
) -> Result<Saved<T>, OpenError> {
    let file = IdentityFile::new(&settings.folder);
    let identity = file.read(&settings.cluster, settings.node)?;
    let identity = identity.ok_or(StartRefused::EmptyFolder { node: settings.node })?;
    let (failure, incarnation) = (Failure::default(), KnownIncarnation::default());
    let (mut wal, mut replica) =
        open_storage(settings, machine, &identity, &failure, &incarnation).await?;
    let saved = replay(&mut wal, &mut replica, read).await;
    wal.close();
    saved.map_err(|source| OpenError::Storage { folder: settings.folder.clone(), source })
}

async fn replay<M: Machine, T>(
    wal: &mut super::Wal,
    replica: &mut Replica<M>,
    read: impl FnOnce(&M) -> T,
) -> io::Result<Saved<T>> {
    loop {
        let (last, _) = replica.applied_state().await?;
        let next = last.map_or(0, |id| id.index + 1);
        let entries = wal.limited_get_log_entries(next, u64::MAX).await?;
        if entries.is_empty() {
            break;
        }
        for entry in &entries {
            replica.apply_one(entry)?;
        }
    }
    let (last, membership) = replica.applied_state().await?;
    Saved::new(replica.read(read), last, &membership, wal.read_committed().await?)
}

/// Makes the folder begin with `state` at `at`, in a cluster of this node alone. One file appears at once: before, the
/// folder is what it was.
pub(crate) fn begin(settings: &RaftSettings, at: LogId, state: &[u8]) -> Result<(), OpenError> {
    let file = IdentityFile::new(&settings.folder);
    let known = file.read(&settings.cluster, settings.node)?;
    let failed = |source| OpenError::Storage { folder: settings.folder.clone(), source };
    let nodes = BTreeMap::from([(settings.node, settings.addresses.clone())]);
    let membership = Membership::new(vec![BTreeSet::from([settings.node])], nodes);
    let membership = membership.map_err(|error| failed(io::Error::other(error)))?;
    let meta = SnapshotMeta {
        last_log_id: Some(at),
        last_membership: StoredMembership::new(Some(at), membership),
    };
    let written = SnapshotStore::open(&settings.folder.join(SNAPSHOT_FOLDER))
        .and_then(|snapshots| snapshots.write(&meta, state));
    written.and_then(|()| provenance::record(&settings.folder)).map_err(failed)?;
    if known.is_none() {
        // Last: a folder with data and without an identity does not start.
        let mut identity = Identity::fresh(&settings.cluster, settings.node, Stage::Founded);
        let folder = (settings.node.to_string(), identity.incarnation.clone());
        identity.founders = BTreeMap::from([folder]);
        file.write(&identity)?;
    }
    Ok(())
}

/// Whether the folder has nothing of a node.
pub(crate) fn is_empty(settings: &RaftSettings) -> Result<bool, OpenError> {
    let file = IdentityFile::new(&settings.folder);
    Ok(file.read(&settings.cluster, settings.node)?.is_none())
}

/// An entry of a term that comes before every election.
pub(crate) fn before_all_terms(index: Index) -> LogId {
    LogId { leader_id: CommittedLeader::new(0), index: index.0 }
}

/// Which of `nodes` respond at their Raft addresses.
pub(crate) async fn answering(
    settings: &RaftSettings,
    nodes: &[(NodeId, String)],
    dial: Option<Dial>,
) -> Vec<Probed> {
    let network = Network::new(Wire::new(settings), settings.tuning).dialling(dial);
    let mut responding = network.probe_all(nodes).await;

    // One with an empty folder has nothing to lose.
    responding.retain(|peer| peer.introduction.stage != Stage::Forming);
    responding
}

/// Stores where the restored node checks for another restore when it starts.
pub(crate) fn record_former_peers(
    settings: &RaftSettings,
    peers: &[(NodeId, String)],
) -> Result<(), OpenError> {
    rivals::record(&settings.folder, peers).map_err(|source| storage(settings, source))
}

/// The membership in a copied data directory; nothing if the directory is not a copy.
pub(crate) async fn read_copy<M: Machine>(
    settings: &RaftSettings,
    machine: M,
) -> Result<Option<BTreeMap<NodeId, NodeAddresses>>, OpenError> {
    let identity = IdentityFile::new(&settings.folder).read(&settings.cluster, settings.node)?;
    let identity = identity.ok_or(StartRefused::EmptyFolder { node: settings.node })?;
    let found = provenance::check(&settings.folder).map_err(|source| storage(settings, source))?;
    if found != Provenance::Copied {
        return Ok(None);
    }

    let (failure, incarnation) = (Failure::default(), KnownIncarnation::default());
    let (wal, replica) = open_storage(settings, machine, &identity, &failure, &incarnation).await?;
    let nodes = stored_nodes(&wal, &replica).await;
    wal.close();
    nodes.map(Some).map_err(|source| storage(settings, source))
}

/// Makes a copied data directory the original.
pub(crate) fn adopt_copy(settings: &RaftSettings) -> Result<(), OpenError> {
    provenance::record(&settings.folder).map_err(|source| storage(settings, source))
}

fn storage(settings: &RaftSettings, source: io::Error) -> OpenError {
    OpenError::Storage { folder: settings.folder.clone(), source }
}
