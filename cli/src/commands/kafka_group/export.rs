//! `tenure export-kafka-group`.

use clap::Args;
use serde_json::json;
use tenure_model::{ErrorCode, GroupId, NextOffset};

use super::home::{Home, HomeArgs};
use super::member::Member;
use super::{KafkaSide, Offsets, describe_idle_group, topic_names};
use crate::client::kafka::KafkaArgs;
use crate::client::{Cluster, QueryArgs};
use crate::error::Failure;
use crate::render::{Table, line, optional};

/// Export the committed offsets of a group to a Kafka consumer group.
#[derive(Debug, Args)]
#[command(after_help = "\
With --apply, the command fences all previous owners at the home before it reads the offsets.

Examples:
  tenure export-kafka-group billing --kafka broker-1:9092 --home-file database.url --apply")]
pub(crate) struct ExportArgs {
    /// Tenure group. It must have no members.
    group: String,
    #[command(flatten)]
    kafka: KafkaArgs,
    /// Topic to export. Can be repeated. Default: all topics of the group.
    #[arg(long = "topic")]
    topics: Vec<String>,
    /// Kafka consumer group. It must have no members. Default: the same name.
    #[arg(long)]
    kafka_group: Option<String>,
    #[command(flatten)]
    home: HomeArgs,
    /// Move the Kafka group back where it is ahead, instead of refusing.
    #[arg(long)]
    rewind: bool,
    /// Write the offsets instead of only checking both groups.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    query: QueryArgs,
}

pub(crate) async fn run(args: &ExportArgs) -> Result<(), Failure> {
    let group = GroupId::new(&args.group).map_err(Failure::usage)?;
    let (address, settings) = (args.home.address()?, args.kafka.settings()?);
    let kafka_group = args.kafka_group.as_deref().unwrap_or(&args.group);

    let Some(existing) = describe_idle_group(&args.query, &group).await? else {
        return Err(Failure::refused(
            ErrorCode::UnknownGroup,
            format!("group {group} does not exist"),
        )
        .next("`tenure groups` lists the groups"));
    };
    let known: Vec<&String> = existing.topics.iter().map(|info| &info.topic).collect();
    if let Some(unknown) = args.topics.iter().find(|topic| !known.contains(topic)) {
        return Err(Failure::failed(format!("group {group} does not read topic {unknown}"))
            .next("omit --topic to export all topics"));
    }
    let topics = topic_names(
        known.into_iter().filter(|topic| args.topics.is_empty() || args.topics.contains(topic)),
    )?;
    let no_offsets = || Failure::failed(format!("group {group} has no offsets to export"));
    if topics.is_empty() {
        return Err(no_offsets());
    }

    let kafka = KafkaSide::read(&settings, kafka_group, &topics).await?;
    let home = Home::open(&args.home, address.as_ref(), &group, &settings).await?;
    let client = format!("tenure export-kafka-group {group}");
    let member = Member {
        query: &args.query,
        client,
        group: group.clone(),
        existing: Some(existing),
        topics: &kafka.topics,
        home,
    };
    member.settings()?;
    if !args.apply {
        show(args, &kafka, &Offsets::new());
        return Ok(());
    }

    let offsets = member.read_offsets().await?;
    if offsets.is_empty() {
        return Err(no_offsets());
    }
    if !args.rewind {
        let step = "if the Kafka group's consumers have processed those records, start them without an export; \
                    otherwise repeat with --rewind";
        kafka.check_is_not_ahead_of(&offsets).map_err(|failure| failure.next(step))?;
    }

    write(&kafka, offsets.clone()).await.map_err(|failure| {
        Failure::unknown(failure.message)
            .next("repeat the export before starting the Kafka group's consumers")
    })?;
    show(args, &kafka, &offsets);
    Ok(())
}

/// Commits the offsets and reads them back: a commit reports success if any one partition is accepted.
async fn write(kafka: &KafkaSide, offsets: Offsets) -> Result<(), Failure> {
    let (topics, sent) = (kafka.topics.clone(), offsets.clone());
    kafka.call(move |group| group.export(&sent)).await?;

    let stored = kafka.call(move |group| group.committed(&topics)).await?;
    match offsets.iter().find(|(key, offset)| stored.get(key) != Some(offset)) {
        Some(((topic, index), _)) => {
            Err(Failure::failed(format!("Kafka has not stored the offset of {topic}/{index}")))
        }
        None => Ok(()),
    }
}

fn show(args: &ExportArgs, kafka: &KafkaSide, exported: &Offsets) {
    let mut table = Table::new(&["TOPIC", "PARTITION", "PREVIOUS", "EXPORTED"]);
    let mut rows = Vec::new();
    for key in kafka.partitions() {
        let (previous, exported) = (kafka.offsets.get(&key).copied(), exported.get(&key).copied());
        rows.push(json!({
            "topic": key.0.as_str(),
            "partition": key.1,
            "previous_offset": previous.map(NextOffset::get),
            "exported_offset": exported.map(NextOffset::get),
        }));
        table.row(vec![
            key.0.to_string(),
            key.1.to_string(),
            optional(previous),
            optional(exported),
        ]);
    }

    Cluster::new(&args.query).print(json!({ "applied": args.apply, "partitions": rows }), || {
        table.print();
        if !args.apply {
            line(format_args!("nothing was changed: repeat it with --apply"));
        }
    });
}
