//! Converts the export of a 28246fe cluster into the data directory of one node.
//!
//! Unlike a restore, a migration loses no entry, so memberships, grants, revisions and epochs continue.
//! `deploy/migrate` has the exporter.

mod snapshot;
mod values;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use tenure_core::State;
use tenure_core::lineage::{ClusterId, Lineage};
use tenure_model::{ClusterSettings, Incarnation, Index};

use crate::access::Access;
use crate::codec::encode_snapshot;
use crate::raft::NodeId;
use crate::raft::backup::{self, Saved};
use crate::recovery::{RecoveryError, Summary, checked, raft_addresses, summary};
use crate::settings::NodeSettings;
use values::Converted;

/// Distinguishes an export from a node's own snapshot, which lacks the end of the log.
/// The ID of the exported node and the snapshot follow it.
const MARKER: &[u8] = b"tenure-export-28246fe\n";

/// Why a migration did not take place.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MigrationError {
    /// The file cannot be read or converted.
    #[error("{}: {problem}: name an intact file written by tenure-export", file.display())]
    Export {
        /// The export.
        file: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// The export is for another node. Migrating several nodes would create clusters that grant the same epochs.
    #[error(
        "the export is for node {0}, and only that node is migrated: add this node afterwards, \
         with an empty data directory and start = \"join\""
    )]
    OtherNode(NodeId),
    /// The data directory has the data of a node.
    #[error("{} is not empty: set data_dir to a new directory, and keep the old one", .0.display())]
    DirectoryInUse(PathBuf),
    /// Nodes respond at the addresses in the export.
    #[error(
        "nodes {0:?} are running: if they run release 0.1.0 (28246fe), stop them and export again; \
         if the cluster is already migrated, add this node to it with start = \"join\""
    )]
    NodesRunning(Vec<NodeId>),
    /// The settings or the data directory cannot be used.
    #[error(transparent)]
    Node(#[from] RecoveryError),
}

/// Writes the data directory of a single-node cluster with the contents of an export.
///
/// # Errors
///
/// [`MigrationError`].
pub async fn migrate(file: &Path, settings: &NodeSettings) -> Result<Summary, MigrationError> {
    let raft = checked(settings)?;
    let (node, saved) = read(file, settings.cluster_settings).map_err(|problem| {
        MigrationError::Export { file: file.to_owned(), problem: problem.to_string() }
    })?;
    if node != raft.node {
        return Err(MigrationError::OtherNode(node));
    }
    if !backup::is_empty(&raft).map_err(RecoveryError::from)? {
        return Err(MigrationError::DirectoryInUse(raft.folder));
    }

    let dial = Access::open(settings).map_err(RecoveryError::from)?.dial();
    let running = backup::answering(&raft, &raft_addresses(settings, &saved.nodes), dial).await;
    if !running.is_empty() {
        return Err(MigrationError::NodesRunning(running.iter().map(|peer| peer.node).collect()));
    }

    let at = backup::before_all_terms(Index(saved.at.index));
    backup::begin(&raft, at, &encode_snapshot(&saved.state)).map_err(RecoveryError::from)?;
    Ok(summary(&saved))
}

fn read(file: &Path, settings: ClusterSettings) -> Converted<(NodeId, Saved<State>)> {
    // Checked first, so that a large file of another kind is refused at once.
    let mut head = Vec::new();
    File::open(file)?.take(64 * 1024).read_to_end(&mut head)?;
    if !head.windows(MARKER.len()).any(|bytes| bytes == MARKER) {
        return Err("not an export".into());
    }

    let Saved { state: body, at, nodes, voters, committed } = backup::read_backup(file)?;
    let body = body.strip_prefix(MARKER).and_then(<[u8]>::split_first_chunk);
    let (node, records) = body.ok_or("not an export")?;
    let mut state = snapshot::convert(records)?;

    state.level = tenure_core::level::NEWEST;
    state.is_founded = true;
    state.settings = settings;
    state.incarnation = Incarnation(state.epoch_counter.saturating_add(1));
    state.lineage = Some(Lineage::new(ClusterId::new(rand::random()), state.incarnation));
    state.start_deadlines();

    state.complete()?;
    state.invariants()?;
    Ok((NodeId(u64::from_be_bytes(*node)), Saved { state, at, nodes, voters, committed }))
}
