//! `tenure cluster migrate`.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use tenure_coordinator::migration::migrate;

use crate::client::Cluster;
use crate::error::Failure;
use crate::files;
use crate::render::line;

/// Convert the data of a stopped cluster of release 0.1.0 (28246fe).
#[derive(Debug, Args)]
#[command(after_help = "\
Steps:
  1. In a clone of the repository, run deploy/migrate/build-exporter.
  2. Stop all nodes, and move their data directories aside.
  3. Run ./tenure-export tenure.export DIRECTORY... on those of a majority.
  4. Run this command on the node that the exporter names, and start that node.
  5. Add the other nodes, with empty data directories and start = \"join\".

Examples:
  tenure cluster migrate tenure.export --config node.toml")]
pub(crate) struct MigrateArgs {
    /// The file written by tenure-export.
    file: PathBuf,
    /// The node's settings file. Its data directory must be empty.
    #[arg(long)]
    config: PathBuf,
}

pub(super) async fn run(cluster: &Cluster, args: &MigrateArgs) -> Result<(), Failure> {
    let settings = files::read_settings(&args.config)?;
    let migrated = migrate(&args.file, &settings).await;
    let migrated = migrated.map_err(|error| Failure::failed(error.to_string()))?;
    super::owner::hand_over(&settings.data_dir)?;

    let (revision, epoch_counter) = (migrated.revision.0, migrated.epoch_counter);
    let (groups, members) = (migrated.group_count, migrated.member_count);
    let json = json!({
        "revision": revision,
        "epoch_counter": epoch_counter,
        "groups": groups,
        "members": members,
    });
    cluster.print(json, || {
        line(format_args!(
            "migrated revision {revision}: {groups} groups, {members} members, epochs up to {epoch_counter}\n\
             note: a group without members is deleted, with its offsets, after {} hours (group_retention_ms)\n\
             next: start this node, then add the others with empty data directories and start = \"join\"",
            settings.cluster_settings.group_retention_ms / 3_600_000
        ));
    });
    Ok(())
}
