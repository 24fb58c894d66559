//! Offsets of a group: where they are, and where an operator wants them.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tenure_kafka::KafkaSource;
use tenure_model::{NextOffset, OffsetTarget, TopicName};
use tenure_proto::convert::partition;
use tenure_proto::v1;
use tenure_sdk::source::{RecordSource as _, find_offset};

use crate::client::kafka::kafka_settings;
use crate::client::lookup::{find_partition, find_partitions};
use crate::client::operator::OperatorArgs;
use crate::client::reset::{Found, Reset, ask, asked_before, state};
use crate::client::{Cluster, QueryArgs};
use crate::error::Failure;
use crate::input::offset::{offset, place};
use crate::render::refresh::repeat;
use crate::render::tables::{lag_cells, partition_name, reset_json, stands_still};
use crate::render::{Table, line, optional, or_dash, shown, when};

/// Show and change the offsets of a group.
#[derive(Debug, Subcommand)]
pub(crate) enum OffsetsCommand {
    /// Show the offset, lag and last reset of each partition.
    #[command(after_help = "Examples:\n  tenure offsets show billing")]
    Show(ShowArgs),
    /// Move offsets forward or back, also while the group runs.
    #[command(after_help = "\
Each owner finishes its current batch and releases the partition. The next owner moves the offset before it \
reads. The command waits for this, unless the group has no members or the partitions are paused.

Examples:
  tenure offsets reset billing --to '2 hours ago' --dry-run -r backfill")]
    Reset(ResetArgs),
    /// Skip the record at which a partition is stalled.
    #[command(after_help = "\
This skips the first unprocessed record. A handler that failed on a whole batch is stalled at the first record \
of that batch. Let it retry once first: it then receives the records one at a time.

Examples:
  tenure offsets skip billing orders/7 -r 'malformed record'")]
    Skip(SkipArgs),
    /// Revert the last reset, or cancel one that has not started.
    #[command(after_help = "Examples:\n  tenure offsets undo billing -r 'wrong time'")]
    Undo(UndoArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// Name of the group; `tenure groups` lists them.
    pub(crate) group: String,
    /// Refresh every 2 seconds until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partitions, as TOPIC/INDEX, or whole topics. Default: all of the group.
    #[arg(value_name = "TOPIC[/INDEX]")]
    pub(crate) partitions: Vec<String>,
    /// Where to: `earliest`, `latest`, an offset, or a time, as 2026-12-31T23:59:59Z or "3 hours ago".
    #[arg(long, value_name = "PLACE", value_parser = place)]
    pub(crate) to: OffsetTarget,
    /// Has the dry run look in Kafka, HOST:PORT, at which offsets that is now.
    #[arg(long, value_name = "BROKERS", requires = "dry_run")]
    pub(crate) kafka: Option<String>,
    /// As `tenure report-lag` takes it.
    #[arg(long, value_name = "FILE", requires = "kafka")]
    pub(crate) kafka_config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SkipArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partition, as TOPIC/INDEX.
    pub(crate) partition: String,
    /// Offset of the record. Default: the committed offset of the stalled partition.
    #[arg(long, value_name = "OFFSET", value_parser = offset)]
    pub(crate) at: Option<NextOffset>,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UndoArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partitions, as TOPIC/INDEX, or whole topics. Default: those of the group's last reset.
    #[arg(value_name = "TOPIC[/INDEX]")]
    pub(crate) partitions: Vec<String>,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

/// How long closing the Kafka client may take.
const CLOSE: Duration = Duration::from_secs(5);

pub(crate) async fn run(command: &OffsetsCommand) -> Result<(), Failure> {
    match command {
        OffsetsCommand::Show(args) => repeat(args.watch, || show(args)).await,
        OffsetsCommand::Reset(args) => reset(args).await,
        OffsetsCommand::Skip(args) => skip(args).await,
        OffsetsCommand::Undo(args) => undo(args).await,
    }
}

async fn show(args: &ShowArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let group = cluster.describe(&args.group).await?;
    let rows: Vec<Value> = group
        .partitions
        .iter()
        .map(|info| {
            json!({
                "partition": partition_name(info.partition.as_ref(), &info.topic),
                "committed": info.committed,
                "position": info.position,
                "end_offset": info.end_offset,
                "lag": info.lag.map(|lag| lag.records),
                "member": info.member,
                "reset": info.offset_reset.as_ref().map(reset_json),
            })
        })
        .collect();
    cluster.print(json!({ "offsets": rows, "revision": group.revision }), || {
        if group.partitions.is_empty() {
            return line("no partitions");
        }
        let headings =
            ["PARTITION", "COMMITTED", "POSITION", "END", "LAG", "BEHIND", "OWNER", "RESET"];
        let mut table = Table::new(&headings).fit(cluster.wide, &[]);
        for info in &group.partitions {
            let reset = info.offset_reset.as_ref();
            let [lag, behind] = lag_cells(info.lag.as_ref());
            let cells = vec![
                partition_name(info.partition.as_ref(), &info.topic),
                optional(info.committed),
                optional(info.position),
                optional(info.end_offset),
                lag,
                behind,
                or_dash(&info.member),
                reset.map_or_else(|| "-".to_owned(), |reset| told(reset, cluster.wide)),
            ];
            table.checked_row(reset.is_some_and(|reset| !reset.done), cells);
        }
        table.print();
    });
    Ok(())
}

/// What came of a reset, and who wanted it.
fn told(reset: &v1::OffsetReset, wide: bool) -> String {
    let by = match reset.actor.as_str() {
        "" => String::new(),
        actor => format!(" by {actor}: {}", shown(&reset.reason)),
    };
    format!("{}, {}{by}", state(reset), when(reset.asked_unix_ms, wide))
}

async fn reset(args: &ResetArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let group = cluster.describe(&args.group).await?;
    let partitions = find_partitions(&group, &args.partitions)?;
    let found = match &args.kafka {
        Some(kafka) => find_in_kafka(args, kafka, &group, &partitions).await?,
        None => Found::new(),
    };
    let reset = Reset { partitions, to: Some(args.to), each: Vec::new() };
    ask(&cluster, &args.operator, &group, reset, &found).await
}

/// Asks Kafka at which offsets the place is now that is wanted. The next owners will ask again.
async fn find_in_kafka(
    args: &ResetArgs,
    kafka: &str,
    group: &v1::DescribeGroupResponse,
    partitions: &[v1::Partition],
) -> Result<Found, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        let message = format!("{error}\nnext: without --kafka the dry run asks no broker");
        Failure::failed(message)
    };
    let settings = kafka_settings(kafka, args.kafka_config.as_deref())?;
    let source = KafkaSource::new(settings).map_err(|error| failed(&error))?;
    let names = group
        .topics
        .iter()
        .filter_map(|topic| Some((topic.topic_id.as_str(), TopicName::new(&topic.topic).ok()?)));
    let names: HashMap<&str, TopicName> = names.collect();
    let asked: HashSet<&TopicName> =
        partitions.iter().filter_map(|wanted| names.get(wanted.topic_id.as_str())).collect();
    let asked: Vec<TopicName> = asked.into_iter().cloned().collect();
    // What is asked for after this is asked for together.
    source.topics(&asked).await.map_err(|error| failed(&error))?;
    let offsets = partitions.iter().map(async |wanted| {
        let partition = partition("partition", Some(wanted)).map_err(|error| failed(&error))?;
        let Some(topic) = names.get(wanted.topic_id.as_str()) else { return Ok(None) };
        let offset = find_offset(&source, topic, partition, args.to).await;
        let offset = offset.map_err(|error| failed(&error))?;
        Ok::<_, Failure>(Some(((wanted.topic_id.clone(), wanted.index), offset.get())))
    });
    let offsets = try_join_all(offsets).await;
    source.shutdown(CLOSE).await;
    Ok(offsets?.into_iter().flatten().collect())
}

async fn skip(args: &SkipArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let group = cluster.describe(&args.group).await?;
    let partition = find_partition(&group, &args.partition)?;
    let info = group.partitions.iter().find(|info| info.partition.as_ref() == Some(&partition));
    let before = asked_before(&group, &args.operator).into_iter().find(|(of, _)| *of == partition);
    let to = match (args.at, before, info) {
        (Some(at), _, _) => OffsetTarget::Past(at),
        (None, Some((_, to)), _) => to,
        (None, None, Some(info)) => OffsetTarget::Past(stands_at(info, &args.partition)?),
        (None, None, None) => return Err(unknown_place(&args.partition)),
    };
    let to = Some(to);
    let reset = Reset { partitions: vec![partition], to, each: Vec::new() };
    ask(&cluster, &args.operator, &group, reset, &Found::new()).await
}

/// The record at which a partition stands still.
fn stands_at(info: &v1::PartitionInfo, name: &str) -> Result<NextOffset, Failure> {
    // An error of a partition that runs is not about a record: Kafka may be away.
    let is_away = info.diagnosis.as_ref().is_some_and(|found| found.problem == "error-reported");
    if is_away || !stands_still(info) {
        let message = format!(
            "{name} does not stand still: no record is to be left out\n\
             next: if you know better, name the record with --at OFFSET"
        );
        return Err(Failure::failed(message));
    }
    info.committed.and_then(|at| NextOffset::new(at).ok()).ok_or_else(|| unknown_place(name))
}

fn unknown_place(name: &str) -> Failure {
    let message = format!(
        "the coordinator does not know at which record {name} stands still: its offset is kept elsewhere\n\
         next: name the record with --at OFFSET; the owner's log has it"
    );
    Failure::failed(message)
}

async fn undo(args: &UndoArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let group = cluster.describe(&args.group).await?;
    // The coordinator knows best what was last, also when this is asked again.
    let partitions = match &args.partitions[..] {
        [] => Vec::new(),
        named => find_partitions(&group, named)?,
    };
    let reset = Reset { partitions, to: None, each: Vec::new() };
    ask(&cluster, &args.operator, &group, reset, &Found::new()).await
}
