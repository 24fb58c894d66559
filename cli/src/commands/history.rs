//! `tenure history`: past owners.

use clap::Args;
use serde_json::json;
use tenure_model::{TopicId, TopicName};
use tenure_proto::v1;
use tenure_proto::v1::history_request::At;

use crate::client::lookup::find_partition;
use crate::client::{Cluster, Ownership, QueryArgs};
use crate::error::{Failure, exit};
use crate::input::time::unix_ms;
use crate::render::history::{grant_json, grants_table};
use crate::render::{line, time};

/// Show past owners and why each grant ended.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure history billing orders/7 --at-time '10 min ago'")]
pub(crate) struct HistoryArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Partition, as TOPIC/INDEX.
    pub(crate) partition: String,
    /// Show the owner at this revision.
    #[arg(long, value_name = "REVISION", conflicts_with = "at_time")]
    pub(crate) at_revision: Option<u64>,
    /// Show the owner at this time: 2026-12-31T23:59:59Z, '3 min ago' or a Unix time.
    #[arg(long, value_name = "TIME", value_parser = unix_ms, allow_hyphen_values = true)]
    pub(crate) at_time: Option<u64>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

pub(crate) async fn run(args: &HistoryArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let described = cluster.describe(&args.group).await;
    let partition = described.and_then(|group| find_partition(&group, &args.partition));
    let partition = partition.or_else(|failure| match failure.exit {
        exit::USAGE => Err(failure),
        _ => resource(&args.partition).ok_or(failure),
    })?;
    let request = v1::HistoryRequest {
        group: args.group.clone(),
        partition: Some(partition),
        at: args.at_revision.map(At::Revision).or(args.at_time.map(At::TimeUnixMs)),
        explain: false,
    };
    let response = cluster.read(Ownership::history, request).await?;
    let json = json!({
        "topic": response.topic,
        "grants": response.grants.iter().map(grant_json).collect::<Vec<_>>(),
        "known_from_revision": response.known_from_revision,
        "known_from_unix_ms": response.known_from_unix_ms,
        "revision": response.revision,
    });
    cluster.print(json, || {
        grants_table(&response.grants, cluster.wide);
        if response.known_from_revision > 0 {
            let since = match response.known_from_unix_ms {
                0 => String::new(),
                since => format!(" ({})", time(since)),
            };
            line(format_args!(
                "what was before revision {}{since} is forgotten",
                response.known_from_revision
            ));
        }
    });
    Ok(())
}

/// A named resource, such as a lock: the changes may tell of it although it is forgotten.
fn resource(text: &str) -> Option<v1::Partition> {
    let name = TopicName::new(text.strip_suffix("/0")?).ok()?;
    Some(v1::Partition { topic_id: TopicId::of_name(&name).to_string(), index: 0 })
}
