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
use crate::render::reset::warn_of_finished;
use crate::render::{Table, line, optional};
use crate::sinks::stored::{Stored, move_records, note_unchecked};

/// Export the committed offsets of a group to a Kafka consumer group.
#[derive(Debug, Args)]
#[command(after_help = "\
With --apply, the command fences all previous owners at the home before it reads the offsets.

Deferred records, dead letters and outbox rows are before these offsets, so the command refuses while the home holds \
any.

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
    /// For a rename, give the deferred records and dead letters to this Tenure group. It must have no members.
    #[arg(long, value_name = "GROUP")]
    move_rows_to: Option<GroupId>,
    /// Export although the home holds deferred records, dead letters or outbox rows. They stay there.
    #[arg(long)]
    leave_rows: bool,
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
    if let Some(successor) = &args.move_rows_to {
        if *successor == group {
            return Err(Failure::usage("--move-rows-to needs the new name of the group"));
        }
        describe_idle_group(&args.query, successor).await?;
    }
    let known: Vec<&String> =
        existing.topics.iter().filter(|info| !info.deleted).map(|info| &info.topic).collect();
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
    let is_exported = |topic: &String| topics.iter().any(|name| name.as_str() == topic);
    warn_of_finished(
        existing.partitions.iter().filter(|info| !info.replaced && is_exported(&info.topic)),
    );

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
        let stored = check_rows(args, &member).await?;
        show(args, &kafka, &Offsets::new(), stored);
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

    // Earlier owners are fenced now, so they can store no further record.
    let stored = check_rows(args, &member).await?;
    if let (Some(successor), Home::Database(database)) = (&args.move_rows_to, &member.home) {
        let moved = move_records(database, &group, &topic_names(&args.topics)?, successor).await;
        moved.map_err(|failure| {
            Failure::unknown(format_args!("cannot move all rows: {}", failure.message))
                .next("fix this and repeat the export")
        })?;
    }

    write(&kafka, offsets.clone()).await.map_err(|failure| {
        Failure::unknown(failure.message)
            .next("repeat the export before starting the Kafka group's consumers")
    })?;
    show(args, &kafka, &offsets, stored);
    Ok(())
}

/// Fails if the export would leave stored rows behind. `None` if the home has no tables, or they cannot be read.
async fn check_rows(args: &ExportArgs, member: &Member<'_>) -> Result<Option<Stored>, Failure> {
    let Home::Database(database) = &member.home else { return Ok(None) };
    let stored = match Stored::count(database, &member.group, &topic_names(&args.topics)?).await {
        Ok(stored) => stored,
        Err(failure) if args.leave_rows => {
            note_unchecked("deferred records, dead letters and outbox rows", &failure.message);
            return Ok(None);
        }
        Err(failure) => return Err(failure.next("fix this, or repeat with --leave-rows")),
    };

    // Kafka knows an outbox by the name of its group, so its rows never move.
    let (left, alternative) = match args.move_rows_to {
        Some(_) => (Stored { outbox: stored.outbox, ..Stored::default() }, "or add --leave-rows"),
        None => (stored, "for a rename, --move-rows-to moves the records; --leave-rows leaves all"),
    };
    left.require_none(&member.group, args.leave_rows, alternative)?;
    Ok(Some(stored))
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

fn show(args: &ExportArgs, kafka: &KafkaSide, exported: &Offsets, stored: Option<Stored>) {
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

    let json = json!({ "applied": args.apply, "partitions": rows, "stored_rows": stored.map(Stored::json) });
    Cluster::new(&args.query).print(json, || {
        table.print();
        let records = Stored { outbox: 0, ..stored.unwrap_or_default() };
        if let Some(successor) = args.move_rows_to.as_ref().filter(|_| !records.is_empty()) {
            let verb = if args.apply { "moved" } else { "would move" };
            line(format_args!("{verb} to {successor}: {records}"));
        }
        if !args.apply {
            line(format_args!("nothing was changed: repeat it with --apply"));
        }
    });
}
