//! `tenure-export`: replays the data directories of a stopped 28246fe cluster into one snapshot.
//!
//! `build-exporter` compiles this file as a module of that release's `tenure_coordinator::raft`.
//!
//! As in a Raft election, the most advanced log among a majority of the voters contains every acknowledged entry.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use openraft::RaftLogReader as _;
use openraft::storage::RaftStateMachine as _;
use tenure_model::ManualClock;

use super::failure::Failure;
use super::identity::Identity;
use super::log::Wal;
use super::machine::Replica;
use super::snapshot::SnapshotStore;
use super::types::SnapshotMeta;
use super::{LOG_FOLDER, SNAPSHOT_FOLDER};
use crate::machine::GroupMachine;
use crate::stored::encode_snapshot;

/// Distinguishes an export from a node's own snapshot, which lacks the end of the log.
const MARKER: &[u8] = b"tenure-export-28246fe\n";
const WAL_CHUNK_BYTES: usize = 64 << 20;
const USAGE: &str = "usage: tenure-export OUTPUT_FILE DATA_DIRECTORY...
Stop all nodes first. Name the data directories, or copies of them, of a majority of the voters.";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The state of one node after its last log entry.
struct Replayed {
    identity: Identity,
    meta: SnapshotMeta,
    snapshot: Vec<u8>,
}

#[tokio::main]
pub async fn main() -> ExitCode {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    if arguments.len() < 2 {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    }

    match run(&arguments[0], &arguments[1..]).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(output: &Path, directories: &[PathBuf]) -> Result<()> {
    if output.exists() {
        return Err(format!("{} already exists\n{USAGE}", output.display()).into());
    }

    let scratch = output.with_extension(format!("partial-{}", std::process::id()));
    fs::create_dir(&scratch).map_err(|error| format!("{}: {error}", output.display()))?;
    let exported = export(output, directories, &scratch).await;
    fs::remove_dir_all(&scratch)?;
    exported
}

async fn export(output: &Path, directories: &[PathBuf], scratch: &Path) -> Result<()> {
    let mut nodes = Vec::new();
    for (position, directory) in directories.iter().enumerate() {
        let replayed = replay(directory, &scratch.join(position.to_string())).await;
        nodes.push(replayed.map_err(|error| format!("{}: {error}", directory.display()))?);
    }

    let newest = nodes.iter().max_by_key(|node| node.meta.last_log_id).ok_or(USAGE)?;
    check_one_cluster(&nodes)?;
    check_majority(&nodes, &newest.meta)?;

    let node = newest.identity.node;
    let body = [MARKER, &node.0.to_be_bytes(), &newest.snapshot].concat();
    let store = scratch.join(SNAPSHOT_FOLDER);
    SnapshotStore::open(&store)?.write(&newest.meta, &body)?;
    let file = fs::read_dir(&store)?.next().ok_or("no snapshot was written")??;
    fs::rename(file.path(), output)?;

    let revision = newest.meta.last_log_id.map_or(0, |id| id.index);
    println!("exported revision {revision} from node {node}");
    println!(
        "next: on node {node}, run `tenure cluster migrate {} --config FILE`",
        output.display()
    );
    Ok(())
}

/// Replays a copy of the directory, because opening a log modifies it.
async fn replay(directory: &Path, copy: &Path) -> Result<Replayed> {
    let identity = fs::read_to_string(directory.join("identity.toml"))
        .map_err(|error| format!("not a data directory: identity.toml: {error}"))?;
    let identity = toml::from_str(&identity)?;
    copy_stopped(directory, copy)?;

    let machine = GroupMachine::new(Arc::new(ManualClock::default()));
    let snapshots = SnapshotStore::open(&copy.join(SNAPSHOT_FOLDER))?;
    let mut replica = Replica::open(machine, snapshots, Failure::default())?;
    let mut wal = Wal::open(&copy.join(LOG_FOLDER), WAL_CHUNK_BYTES, Failure::default())?;
    if wal.is_fresh()? {
        return Err("the log is empty: omit this directory".into());
    }
    loop {
        let next = replica.applied_state().await?.0.map_or(0, |id| id.index + 1);
        let entries = wal.limited_get_log_entries(next, u64::MAX).await?;
        let Some(first) = entries.first() else { break };
        if first.log_id.index != next {
            return Err(format!("entry {next} is missing: omit this directory").into());
        }
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        replica.apply(futures::stream::iter(entries)).await?;
    }
    wal.close();

    let (last_log_id, last_membership) = replica.applied_state().await?;
    if last_log_id.is_none() {
        return Err("it has no entries: omit this directory".into());
    }
    let snapshot = replica.read(|machine| encode_snapshot(machine.state()));
    Ok(Replayed { identity, meta: SnapshotMeta { last_log_id, last_membership }, snapshot })
}

fn copy_stopped(directory: &Path, copy: &Path) -> Result<()> {
    let lock = File::open(directory.join(LOG_FOLDER).join("LOCK")).ok();
    if let Some(Err(fs::TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
        return Err("the node is running: stop all nodes first".into());
    }

    for part in [LOG_FOLDER, SNAPSHOT_FOLDER] {
        fs::create_dir_all(copy.join(part))?;
        if !directory.join(part).exists() {
            continue;
        }
        for file in fs::read_dir(directory.join(part))? {
            let file = file?;
            // Unlike `fs::copy`, this makes a writable copy of a read-only file.
            fs::write(copy.join(part).join(file.file_name()), fs::read(file.path())?)?;
        }
    }
    Ok(())
}

fn check_one_cluster(nodes: &[Replayed]) -> Result<()> {
    let names: BTreeSet<_> = nodes.iter().map(|node| &node.identity.cluster).collect();
    let mut founders: BTreeSet<_> = nodes.iter().map(|node| &node.identity.founders).collect();
    // A node that joined later has no list of founders.
    founders.retain(|founders| !founders.is_empty());

    if names.len() > 1 || founders.len() > 1 {
        return Err("the directories belong to different clusters: name those of one".into());
    }
    Ok(())
}

fn check_majority(nodes: &[Replayed], newest: &SnapshotMeta) -> Result<()> {
    let given: BTreeSet<_> = nodes.iter().map(|node| node.identity.node).collect();
    for voters in newest.last_membership.membership().get_joint_config() {
        if voters.intersection(&given).count() * 2 <= voters.len() {
            return Err(format!(
                "nodes {given:?} are not a majority of the voters {voters:?}, so acknowledged \
                 commits could be missing: add the directories of more nodes"
            )
            .into());
        }
    }
    Ok(())
}
