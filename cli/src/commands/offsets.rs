//! Offsets of a group: where they are, and where an operator wants them.

mod export;
mod targets;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures::future::try_join_all;
use serde_json::json;
use tenure_kafka::KafkaSource;
use tenure_model::{ErrorCode, NextOffset, OffsetTarget, TopicName};
use tenure_proto::convert::partition;
use tenure_proto::v1;
use tenure_sdk::source::{RecordSource as _, find_offset};

use self::export::ExportArgs;
use self::targets::TargetArgs;
use crate::client::Cluster;
use crate::client::home::may_have_rows;
use crate::client::kafka::kafka_settings;
use crate::client::operator::OperatorArgs;
use crate::client::reset::{Reset, Targets, earlier_targets};
use crate::commands::groups::GroupArgs;
use crate::error::Failure;
use crate::input::offset::{Place, offset};
use crate::input::offset_file;
use crate::render::refresh::repeat;
use crate::render::reset::reset_state;
use crate::render::tables::{lag_cells, partition_name, reset_json, stands_still};
use crate::render::{Table, line, optional, or_dash, shown, when};
use crate::sinks::stored::note_unchecked;

/// Show and change the offsets of a group.
#[derive(Debug, Subcommand)]
pub(crate) enum OffsetsCommand {
    /// Show the offset, lag and last reset of each partition.
    #[command(after_help = "Examples:\n  tenure offsets show billing")]
    Show(GroupArgs),
    /// Move offsets forward or back, also while the group runs.
    #[command(after_help = "\
Each owner finishes its current batch and releases the partition. The next owner moves the offset before it \
reads. The command waits for this, unless the group has no members or the partitions are paused.

Examples:
  tenure offsets reset billing --to '2 hours ago' --dry-run -r backfill
  tenure offsets reset billing orders/7 --shift-by -100 -r 'lost rows'
  tenure offsets reset billing --from-file offsets.csv -r rollback")]
    #[command(
        override_usage = "tenure offsets reset [OPTIONS] --reason <REASON> <--to <PLACE>|...> <GROUP> [PARTITIONS]..."
    )]
    Reset(ResetArgs),
    /// Skip the record at which a partition is stalled.
    #[command(after_help = "\
Only the oldest unfinished record can be skipped. A handler that failed on a whole batch is stalled at the first record \
of that batch. Let it retry first: its batches then shrink until the bad record is alone.

A service with dead letters keeps the record. With a database, `tenure letters retry --id ID` handles it later.

Examples:
  tenure offsets skip billing orders/7 -r 'malformed record'")]
    Skip(SkipArgs),
    /// Revert the last reset, or cancel one that has not started.
    #[command(after_help = "Examples:\n  tenure offsets undo billing -r 'wrong time'")]
    Undo(UndoArgs),
    /// Print offsets as CSV for `offsets reset --from-file` and `kafka-consumer-groups --from-file`.
    #[command(after_help = "\
The export is exact if the coordinator stores the offsets, with --sink, and after the owners have released their \
partitions, as in a paused group. Otherwise it holds the offsets that the owners last reported as committed, and \
the command warns that a reset to them may process records again.

Examples:
  tenure offsets export billing > offsets.csv
  tenure offsets export billing --sink-file database.url > offsets.csv")]
    Export(ExportArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partitions, as TOPIC/INDEX, or whole topics. Default: the whole group.
    pub(crate) partitions: Vec<String>,
    /// Further topics or partitions, as in other Kafka tools: orders, orders:0,1 or orders,refunds.
    #[arg(long, visible_alias = "topics", value_name = "TOPIC[:INDEX,...]")]
    topic: Vec<String>,
    #[command(flatten)]
    target: TargetArgs,
    /// Accepted as in `kafka-consumer-groups`. The reset is applied with or without it, unless --dry-run is given.
    #[arg(long = "execute", conflicts_with = "dry_run")]
    _execute: bool,
    /// Brokers, HOST:PORT, at which the dry run resolves the target offsets.
    #[arg(long, value_name = "BROKERS", requires = "dry_run")]
    pub(crate) kafka: Option<String>,
    /// Kafka client properties for TLS and SASL, in the format of librdkafka or the Java client.
    #[arg(long, value_name = "FILE", requires = "dry_run")]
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
    /// Offset of the record. Default: the failing record that the owner has reported, or else the first unprocessed one.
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
        OffsetsCommand::Export(args) => export::run(args).await,
    }
}

async fn show(args: &GroupArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let group = cluster.describe(&args.group).await?;
    let rows = group.partitions.iter().map(|info| {
        json!({
            "partition": partition_name(info.partition.as_ref(), &info.topic),
            "committed": info.committed,
            "committed_may_be_behind": info.committed_may_be_behind,
            "finished_beyond_offset": info.finished_count,
            "position": info.position,
            "end_offset": info.end_offset,
            "lag": info.lag.map(|lag| lag.records),
            "member": info.member,
            "reset": info.offset_reset.as_ref().map(reset_json),
        })
    });
    cluster.print_rows(json!({ "revision": group.revision }), "offsets", rows, || {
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
    format!("{}, {}{by}", reset_state(reset), when(reset.asked_unix_ms, wide))
}

async fn reset(args: &ResetArgs) -> Result<(), Failure> {
    let ResetArgs { group, target, operator, .. } = args;
    let file = target.from_file.as_ref().map(|path| offset_file::read(path, group)).transpose()?;
    let mut names = args.partitions.clone();
    names.extend(args.topic.iter().flat_map(|text| targets::topic_names(text)));

    let cluster = Cluster::new(&operator.query);
    let before = cluster.describe_named(group, &names).await?;
    let targets = match target.place() {
        Some(place) => targets::of_place(
            place,
            group,
            &before.partitions,
            &earlier_targets(&before, operator),
        )?,
        None => targets::of_file(
            &file.unwrap_or_default(),
            group,
            &before.partitions,
            !names.is_empty(),
        )?,
    };
    if targets.is_empty() {
        return Err(Failure::refused(ErrorCode::NothingToDo, "the reset selects no partition"));
    }

    let resolved = match args.kafka.as_deref().or(args.kafka_config.as_ref().map(|_| "")) {
        Some(kafka) => find_in_kafka(args, kafka, &before, &targets).await?,
        None => HashMap::new(),
    };
    if may_have_rows(&before) {
        let advice = "if the group is a service, those before the new offset remain, and `tenure letters` lists them";
        note_unchecked("deferred records and dead letters", advice);
    }

    let shift = if let Some(Place::Shift(shift)) = target.place() { Some(shift) } else { None };
    Reset { cluster: &cluster, operator, group, names: &names, targets, shift }
        .run(&before, &resolved)
        .await
}

/// Asks Kafka at which offsets the place is now that is wanted. The next owners will ask again.
async fn find_in_kafka(
    args: &ResetArgs,
    kafka: &str,
    group: &v1::DescribeGroupResponse,
    targets: &Targets,
) -> Result<HashMap<v1::Partition, u64>, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        let message =
            format!("{error}\nnext: without --kafka the dry run does not contact a broker");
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
        targets.keys().filter_map(|wanted| names.get(wanted.topic_id.as_str())).collect();
    let asked: Vec<TopicName> = asked.into_iter().cloned().collect();
    // What is asked for after this is asked for together.
    source.topics(&asked).await.map_err(|error| failed(&error))?;
    let offsets = targets.iter().map(async |(wanted, to)| {
        let partition = partition("partition", Some(wanted)).map_err(|error| failed(&error))?;
        let Some(topic) = names.get(wanted.topic_id.as_str()) else { return Ok(None) };
        let offset = find_offset(&source, topic, partition, *to).await;
        let offset = offset.map_err(|error| failed(&error))?;
        Ok::<_, Failure>(Some((wanted.clone(), offset.get())))
    });
    let offsets = try_join_all(offsets).await;
    source.shutdown(CLOSE).await;
    Ok(offsets?.into_iter().flatten().collect())
}

async fn skip(args: &SkipArgs) -> Result<(), Failure> {
    let SkipArgs { group, partition: name, at, operator } = args;
    let cluster = Cluster::new(&operator.query);
    let info = cluster.partition(group, name).await?;
    let partition = info.partition.clone().unwrap_or_default();
    let summary = cluster.overview(group).await?.summary;
    let before =
        v1::DescribeGroupResponse { partitions: vec![info.clone()], summary, ..Default::default() };

    let to = match (at, earlier_targets(&before, operator).remove(&partition)) {
        (Some(at), _) => OffsetTarget::Past(*at),
        (None, Some(to)) => to,
        (None, None) => OffsetTarget::Past(failing_record(&info, group, name)?),
    };

    let (names, targets) = (std::slice::from_ref(name), Targets::from([(partition, to)]));
    Reset { cluster: &cluster, operator, group, names, targets, shift: None }
        .run(&before, &HashMap::new())
        .await
}

/// The record at which a partition is stalled.
fn failing_record(
    info: &v1::PartitionInfo,
    group: &str,
    name: &str,
) -> Result<NextOffset, Failure> {
    let fault = info.fault.unwrap_or_default();
    if let (v1::FaultKind::Sink, Some(record)) = (fault.kind(), fault.offset) {
        return Err(Failure::failed(format!(
            "{name} keeps failing at offset {record}, with an error that an outage could cause too"
        ))
        .next(format!(
            "`tenure why {group} {name}` shows the error; if the record is at fault, repeat with --at {record}"
        )));
    }
    if !matches!(fault.kind(), v1::FaultKind::Handler | v1::FaultKind::Unspecified) {
        return Err(Failure::failed(format!(
            "{name} is stopped by its sink or source, not by a record"
        ))
        .next(format!("`tenure why {group} {name}`")));
    }

    if info.diagnosis.as_ref().is_some_and(|found| found.problem == "quarantined") {
        return Err(Failure::failed(format!("{name} is quarantined, so it has no owner to report a record"))
            .next(format!(
                "take the offset from `tenure why {group} {name}`, repeat with --at OFFSET, and then run `tenure resume {group} {name} --reason TEXT`"
            )));
    }

    // The partition of a key that is paused has no fault, and does not stand still.
    let blocked = info.diagnosis.as_ref().filter(|found| found.problem == "key-blocked");
    if let Some(offset) = blocked.and_then(|found| found.skip_offset) {
        return NextOffset::new(offset).map_err(Failure::failed);
    }

    // An unclassified error of a running partition may be an outage.
    let is_running = info.diagnosis.as_ref().is_some_and(|found| found.problem == "error-reported");
    if fault.offset.is_none() && (is_running || !stands_still(info)) {
        return Err(Failure::failed(format!(
            "{name} is not stalled, so there is no record to skip"
        ))
        .next("to skip one anyway, name it with --at OFFSET"));
    }

    let Some(offset) = fault.offset.or(info.committed) else {
        return Err(Failure::failed(format!("the record at which {name} is stalled is unknown"))
            .next("find its offset in the owner's log and pass it with --at OFFSET"));
    };
    NextOffset::new(offset).map_err(Failure::failed)
}

async fn undo(args: &UndoArgs) -> Result<(), Failure> {
    let UndoArgs { group, partitions: names, operator } = args;
    let cluster = Cluster::new(&operator.query);
    let before = cluster.describe_named(group, names).await?;

    Reset { cluster: &cluster, operator, group, names, targets: Targets::new(), shift: None }
        .run(&before, &HashMap::new())
        .await
}
