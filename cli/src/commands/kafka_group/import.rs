//! `tenure import-kafka-group`.

use clap::Args;
use serde_json::json;
use tenure_model::{GroupId, NextOffset};

use super::home::{Home, HomeArgs};
use super::member::Member;
use super::{KafkaSide, Offsets, describe_idle_group, topic_names};
use crate::client::kafka::KafkaArgs;
use crate::client::{Cluster, QueryArgs};
use crate::error::Failure;
use crate::render::{Table, line, optional};

/// Import the committed offsets of a Kafka consumer group.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure import-kafka-group billing --kafka broker-1:9092 --topic orders --apply"
)]
pub(crate) struct ImportArgs {
    /// Kafka consumer group. It must have no members.
    kafka_group: String,
    #[command(flatten)]
    kafka: KafkaArgs,
    /// Topic to import. Can be repeated.
    #[arg(long = "topic", required = true)]
    topics: Vec<String>,
    /// Tenure group. It must have no members. Default: the same name.
    #[arg(long)]
    group: Option<String>,
    #[command(flatten)]
    home: HomeArgs,
    /// Move existing offsets forward where the Kafka group is ahead, instead of refusing.
    #[arg(long)]
    advance: bool,
    /// Write the offsets instead of only showing them. No offset is moved back.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    query: QueryArgs,
}

pub(crate) async fn run(args: &ImportArgs) -> Result<(), Failure> {
    let group = GroupId::new(args.group.as_deref().unwrap_or(&args.kafka_group))
        .map_err(|error| Failure::usage(format!("--group: {error}")))?;
    let (address, settings) = (args.home.address()?, args.kafka.settings()?);

    let kafka = KafkaSide::read(&settings, &args.kafka_group, &topic_names(&args.topics)?).await?;
    let existing = describe_idle_group(&args.query, &group).await?;
    let home = Home::open(&args.home, address.as_ref(), &group, &settings).await?;
    if kafka.offsets.is_empty() {
        return Err(Failure::failed(format!(
            "Kafka group {} has no offsets of these topics: check its name",
            args.kafka_group
        )));
    }
    if !args.apply {
        show(args, &kafka, None);
        return Ok(());
    }

    let offsets = kafka.offsets.clone();
    kafka.call(move |group| group.check_takes_no_members(&offsets)).await?;

    let client = format!("tenure import-kafka-group {}", args.kafka_group);
    let member =
        Member { query: &args.query, client, group, existing, topics: &kafka.topics, home };
    if !args.advance {
        let step = "if the Kafka group's consumers have processed those records, repeat with --advance; \
                    to process them in Tenure, start its consumers without an import";
        kafka
            .check_is_not_ahead_of(&member.read_offsets().await?)
            .map_err(|failure| failure.next(step))?;
    }

    let imported = member.advance_to(kafka.offsets.clone()).await?;
    show(args, &kafka, Some(&imported));
    Ok(())
}

fn show(args: &ImportArgs, kafka: &KafkaSide, imported: Option<&Offsets>) {
    let mut table = Table::new(&["TOPIC", "PARTITION", "KAFKA", "TENURE"]);
    let mut rows = Vec::new();
    for key in kafka.partitions() {
        let offset = kafka.offsets.get(&key).copied();
        let result = match (offset, imported.and_then(|imported| imported.get(&key).copied())) {
            (None, None) => "no offset: left to the group's reset policy".to_owned(),
            (Some(_), None) if args.advance => "to be imported, unless Tenure is ahead".to_owned(),
            (Some(_), None) => "to be imported, unless it has an offset already".to_owned(),
            (_, Some(home)) if offset == Some(home) => "imported".to_owned(),
            (_, Some(home)) => format!("kept: has {home} already"),
        };

        rows.push(json!({
            "topic": key.0.as_str(),
            "partition": key.1,
            "kafka_offset": offset.map(NextOffset::get),
            "result": result,
        }));
        table.row(vec![key.0.to_string(), key.1.to_string(), optional(offset), result]);
    }

    Cluster::new(&args.query).print(json!({ "applied": args.apply, "partitions": rows }), || {
        table.print();
        if !args.apply {
            line(format_args!("nothing was changed: repeat it with --apply"));
        }
    });
}
