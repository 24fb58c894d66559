//! Backups, and the way back with one or with what a single node still has.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use serde_json::{Value, json};
use tenure_coordinator::recovery::{self, RecoveryError, Restored, Summary};
use tenure_proto::v1;

use super::args::ConfigArgs;
use super::owner::hand_over;
use crate::client::{Cluster, Nodes};
use crate::error::Failure;
use crate::render::{line, time};

/// Writes the state of the running cluster to `file`, which appears only once it is whole.
pub(crate) async fn backup(cluster: &Cluster, file: &Path) -> Result<(), Failure> {
    if file.exists() && recovery::verify(file).is_err() {
        let message = format!("{} exists and is not a backup: choose another file", file.display());
        return Err(Failure::failed(message));
    }
    let mut pieces = cluster.read(Nodes::backup, v1::BackupRequest {}).await?;
    let failed = |error: io::Error| Failure::failed(format!("{}: {error}", file.display()));
    let folder = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let mut partial = tempfile::NamedTempFile::new_in(folder.unwrap_or_else(|| Path::new(".")))
        .map_err(failed)?;
    while let Some(response) = pieces.message().await.map_err(|status| {
        Failure::failed(format!("the backup broke off: {}\nnext: repeat it", status.message()))
    })? {
        partial.write_all(&response.piece).map_err(failed)?;
    }
    partial.as_file().sync_all().map_err(failed)?;
    let summary = recovery::verify(partial.path()).map_err(|error| refused(&error))?;
    partial.persist(file).map_err(|error| failed(error.error))?;
    let folder = folder.unwrap_or_else(|| Path::new("."));
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
    show(cluster, file, &summary);
    Ok(())
}

pub(crate) fn verify(cluster: &Cluster, file: &Path) -> Result<(), Failure> {
    let summary = recovery::verify(file).map_err(|error| refused(&error))?;
    show(cluster, file, &summary);
    Ok(())
}

/// Begins again with a backup.
pub(crate) async fn restore(
    cluster: &Cluster,
    file: &Path,
    config: &ConfigArgs,
) -> Result<(), Failure> {
    let settings = config.settings()?;
    let restored = recovery::restore(file, &settings).await.map_err(|error| refused(&error))?;
    hand_over(&settings.data_dir)?;
    begun(cluster, &restored, config);
    Ok(())
}

/// Begins again with what one node has.
pub(crate) async fn recover(cluster: &Cluster, config: &ConfigArgs) -> Result<(), Failure> {
    let settings = config.settings()?;
    let recovered = recovery::recover(&settings).await.map_err(|error| refused(&error))?;
    hand_over(&settings.data_dir)?;
    begun(cluster, &recovered, config);
    Ok(())
}

pub(crate) async fn confirm_move(cluster: &Cluster, config: &ConfigArgs) -> Result<(), Failure> {
    let settings = config.settings()?;
    let was_copy = recovery::confirm_move(&settings).await.map_err(Failure::failed)?;
    hand_over(&settings.data_dir)?;

    let (node, directory) = (settings.node, settings.data_dir.display());
    cluster.print(json!({ "node": node, "changed": was_copy }), || {
        if was_copy {
            line(format_args!(
                "{directory} is the data directory of node {node}; never start the original again"
            ));
            line(format_args!("next: `{}`", config.serve_command()));
        } else {
            line(format_args!("{directory} needs no confirmation: nothing changed"));
        }
    });
    Ok(())
}

fn begun(cluster: &Cluster, restored: &Restored, config: &ConfigArgs) {
    let Restored { from, uncommitted_count, first_epoch } = restored;
    let json = json!({
        "from": summary_json(from),
        "uncommitted": uncommitted_count,
        "first_epoch": first_epoch.get(),
    });
    cluster.print(json, || {
        line(format_args!("the cluster begins again with {}", summary_text(from)));
        line(format_args!(
            "MAY BE MISSING: whatever was acknowledged after that moment, offsets and moves among it"
        ));
        if *uncommitted_count > 0 {
            line(format_args!(
                "may be too much: the last {uncommitted_count} entries are not known to have been acknowledged"
            ));
        }
        line(format_args!(
            "all {} memberships have ended; running services join again by themselves, and own partitions once the \
             leases from before have run out",
            from.member_count
        ));
        line(format_args!(
            "next: `{}`, then add the other nodes with a new, empty data_dir and start = \"join\"; do not restore on them",
            config.serve_command()
        ));
    });
}

fn show(cluster: &Cluster, file: &Path, summary: &Summary) {
    cluster.print(summary_json(summary), || {
        line(format_args!("{} is valid: {}", file.display(), summary_text(summary)));
    });
}

fn summary_text(summary: &Summary) -> String {
    format!(
        "revision {} of {}, {} groups, {} members, epochs up to {}",
        summary.revision,
        time(summary.time.0),
        summary.group_count,
        summary.member_count,
        summary.epoch_counter
    )
}

fn summary_json(summary: &Summary) -> Value {
    json!({
        "revision": summary.revision.0,
        "time_unix_ms": summary.time.0,
        "incarnation": summary.incarnation.0,
        "epoch_counter": summary.epoch_counter,
        "groups": summary.group_count,
        "members": summary.member_count,
        "nodes": summary.nodes.keys().map(|node| node.0).collect::<Vec<_>>(),
    })
}

fn refused(error: &RecoveryError) -> Failure {
    Failure::failed(format!("{error}\nnext: docs/operate/backup.md"))
}
