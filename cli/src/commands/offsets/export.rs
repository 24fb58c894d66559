//! `tenure offsets export`. It never exports a read position: a reset to one would skip the records that were in flight.

use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::json;
use tenure_model::{GroupId, NextOffset};
use tenure_proto::convert::partition;
use tenure_proto::v1;
use tenure_sdk::grant::Resource;

use super::targets::unknown_offsets;
use crate::client::{Cluster, QueryArgs};
use crate::error::Failure;
use crate::input::address::{Address, Ways};
use crate::render::reset::warn_of_finished;
use crate::render::tables::name_of;
use crate::render::{complain, some_of};
use crate::sinks::SinkUrl;
use crate::sinks::stored::{Stored, note_unchecked};

const SINK: Ways = Ways { argument: "--sink", file: "--sink-file", variable: "TENURE_EXPORT_SINK" };

const ROWS: &str = "deferred records, dead letters and outbox rows, which an export omits";

/// Fence rows that are read at the same time.
const READS_MAX: usize = 4;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Name of the group.
    group: String,
    /// Partitions, as TOPIC/INDEX, or whole topics. Default: the whole group.
    #[arg(value_name = "TOPIC[/INDEX]")]
    partitions: Vec<String>,
    /// Read the offsets from the database that stores them. Default: TENURE_EXPORT_SINK. Use --sink-file or the
    /// variable to hide a password from `ps`.
    #[arg(long, value_name = "[NAME=]URL", conflicts_with = "sink_file")]
    sink: Option<Address>,
    /// File that holds the same on one line.
    #[arg(long, value_name = "FILE")]
    sink_file: Option<PathBuf>,
    /// Fence table of that database.
    #[arg(long, default_value = "tenure_fence")]
    table: String,
    #[command(flatten)]
    query: QueryArgs,
}

pub(super) async fn run(args: &ExportArgs) -> Result<(), Failure> {
    let address = SINK.find(args.sink.as_ref(), args.sink_file.as_deref())?;
    let cluster = Cluster::new(&args.query);
    let mut group = cluster.describe_named(&args.group, &args.partitions).await?;
    group.partitions.retain(|info| !info.replaced);

    let settings = group.summary.and_then(|summary| summary.settings).unwrap_or_default();
    let mut partitions = group.partitions;
    let mut stored = None;
    if let Some(address) = &address {
        stored = read_sink(args, address, &settings, &mut partitions).await?;
    } else if settings.home() == v1::Home::Sink {
        note_unchecked(ROWS, "if the group is a service, pass its database with --sink-file");
    }

    let reads_home = address.is_some() || settings.home() == v1::Home::Coordinator;
    check_complete(&args.group, &partitions, reads_home)?;
    let is_exact = warn_if_behind(&partitions);
    let finished_count = warn_of_finished(partitions.iter());

    let offsets = partitions.iter().filter_map(|info| {
        Some((info.topic.as_str(), info.partition.as_ref()?.index, info.committed?))
    });
    let rows = offsets
        .clone()
        .map(|(topic, index, offset)| json!({ "topic": topic, "index": index, "offset": offset }));
    let head = json!({
        "revision": group.revision,
        "exact": is_exact,
        "finished_beyond_offset": finished_count,
        "stored_rows": stored.map(Stored::json),
    });
    let mut written = Ok(());
    cluster.print_rows(head, "offsets", rows, || written = write_csv(offsets));
    written.map_err(|error| Failure::failed(format!("the export is incomplete: {error}")))
}

/// Replaces the reported offsets with those in the sink, and warns of its stored rows.
async fn read_sink(
    args: &ExportArgs,
    address: &Address,
    settings: &v1::GroupSettings,
    partitions: &mut [v1::PartitionInfo],
) -> Result<Option<Stored>, Failure> {
    let group = GroupId::new(&args.group).map_err(Failure::usage)?;
    let url = home_url(&group, address, settings)?;
    let database = SinkUrl::parse(url)?.open(None, Some(&args.table), &args.group).await?;

    let reads = futures::stream::iter(partitions.iter_mut()).map(async |info| {
        let partition = partition("partition", info.partition.as_ref()).map_err(Failure::failed)?;
        let row = database.fence_row(Resource::of_partition(&group, partition)).await?;
        info.committed = row.and_then(|row| row.next_offset).map(NextOffset::get);
        info.committed_may_be_behind = false;
        Ok::<_, Failure>(())
    });
    reads.buffer_unordered(READS_MAX).try_collect::<()>().await?;

    if partitions.iter().all(|info| info.committed.is_none()) {
        return Err(Failure::failed(format!("{} has no offset of {group}", args.table))
            .next("check the URL and --table"));
    }

    let stored = Stored::count(&database, &group, &[]).await;
    match &stored {
        Ok(stored) if stored.is_empty() => {}
        Ok(stored) => complain(format_args!(
            "warning: the export omits rows of {group} that are before its offsets: {stored}"
        )),
        Err(failure) => note_unchecked(ROWS, &failure.message),
    }
    Ok(stored.ok())
}

/// The URL in `address`, unless the group's settings show that it cannot be the home.
fn home_url<'a>(
    group: &GroupId,
    address: &'a Address,
    settings: &v1::GroupSettings,
) -> Result<&'a str, Failure> {
    if settings.home() != v1::Home::Sink {
        return Err(Failure::usage(format!("no database stores the offsets of {group}"))
            .next(format!("omit {}, {} and {}", SINK.argument, SINK.file, SINK.variable)));
    }

    let named = address.expose().split_once('=').filter(|(name, _)| !name.contains(':'));
    let Some((name, url)) = named else { return Ok(address.expose()) };
    let known: Vec<&str> = settings.sinks.iter().map(|sink| sink.name.as_str()).collect();
    if !known.contains(&name) {
        // The name is not shown: it may be part of a mistyped secret.
        return Err(Failure::usage(format!(
            "--sink: the sinks of {group} are {}",
            known.join(", ")
        ))
        .next("name the one that stores the offsets, or give only its URL"));
    }
    Ok(url)
}

/// Refuses an export that may lack offsets. A partition without one in its home has nothing to export.
fn check_complete(
    group: &str,
    partitions: &[v1::PartitionInfo],
    reads_home: bool,
) -> Result<(), Failure> {
    let unknown = partitions.iter().filter(|info| info.committed.is_none());
    let unknown: Vec<String> = unknown.map(name_of).collect();
    if unknown.is_empty() {
        return Ok(());
    }

    if !reads_home || unknown.len() == partitions.len() {
        return Err(unknown_offsets(group, &some_of(unknown)));
    }
    complain(format_args!("warning: no offset is committed for {}", some_of(unknown)));
    Ok(())
}

/// Returns whether all offsets are exact.
fn warn_if_behind(partitions: &[v1::PartitionInfo]) -> bool {
    let names = some_of(partitions.iter().filter(|info| info.committed_may_be_behind).map(name_of));
    if !names.is_empty() {
        complain(format_args!(
            "warning: the sink may have committed more of {names} than was last reported; \
             a reset to this export skips nothing, but may process records again\n\
             next: for an exact export, add --sink URL, or pause the running group first"
        ));
    }
    names.is_empty()
}

fn write_csv<'a>(offsets: impl Iterator<Item = (&'a str, u32, u64)>) -> csv::Result<()> {
    let mut writer = csv::Writer::from_writer(std::io::stdout().lock());
    for row in offsets {
        writer.serialize(row)?;
    }
    Ok(writer.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_position_of_an_earlier_release_is_refused() {
        let known = v1::PartitionInfo { committed: Some(5), ..v1::PartitionInfo::default() };
        let read = v1::PartitionInfo { position: Some(500), ..v1::PartitionInfo::default() };

        let refused = check_complete("billing", &[known, read], false).unwrap_err();
        assert!(refused.message.contains("`tenure offsets export billing --sink URL`"));
    }
}
