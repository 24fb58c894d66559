//! `tenure history`: past owners of a partition, a topic or a group.

use std::num::NonZeroUsize;

use clap::Args;
use serde_json::json;
use tenure_model::{TopicId, TopicName};
use tenure_proto::v1;
use tenure_proto::v1::{group_history_request, history_request};

use crate::client::lookup::PAGE_PARTITIONS;
use crate::client::{Cluster, Ownership, QueryArgs};
use crate::error::{Failure, exit};
use crate::input::time::unix_ms;
use crate::render::history::{grant_json, grants_table, named_grants_table};
use crate::render::tables::partition_name;
use crate::render::{count, line, some_of, time};

/// Grants of a group or topic that are shown without `--limit`.
const DEFAULT_LIMIT: usize = 100;

/// Show past owners and why each grant ended.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tenure history billing
  tenure history billing orders/7 --at-time '10 min ago'")]
pub(crate) struct HistoryArgs {
    /// Name of the group.
    group: String,
    /// A partition, as TOPIC/INDEX, or a topic. Default: the whole group.
    #[arg(value_name = "PARTITION|TOPIC")]
    partition: Option<String>,
    /// Show the owners at this revision.
    #[arg(long, value_name = "REVISION", conflicts_with = "at_time")]
    at_revision: Option<u64>,
    /// Show the owners at this time: 2026-12-31T23:59:59Z, '3 min ago' or a Unix time.
    #[arg(long, value_name = "TIME", value_parser = unix_ms, allow_hyphen_values = true)]
    at_time: Option<u64>,
    /// Show only this many grants, the most recent ones. Default: 100 for a group or topic, unless --at-time or
    /// --at-revision is given.
    #[arg(long, value_name = "COUNT")]
    limit: Option<NonZeroUsize>,
    #[command(flatten)]
    query: QueryArgs,
}

pub(crate) async fn run(args: &HistoryArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    match args.partition.as_deref().unwrap_or_default() {
        name if name.contains('/') => of_partition(&cluster, args, name).await,
        topic => of_group(&cluster, args, topic).await,
    }
}

async fn of_partition(cluster: &Cluster, args: &HistoryArgs, name: &str) -> Result<(), Failure> {
    use history_request::At;

    let partition = match cluster.partition(&args.group, name).await {
        Ok(info) => info.partition,
        Err(failure) if failure.exit == exit::USAGE => return Err(failure),
        Err(failure) => Some(resource(name).ok_or(failure)?),
    };
    let at = args.at_revision.map(At::Revision).or(args.at_time.map(At::TimeUnixMs));
    let request = v1::HistoryRequest { group: args.group.clone(), partition, at, explain: false };
    let mut response = cluster.read(Ownership::history, request).await?;
    keep_last(&mut response.grants, args.limit.map(usize::from));

    let json = json!({
        "topic": response.topic,
        "at_time": args.at_time.map(time),
        "grants": response.grants.iter().map(grant_json).collect::<Vec<_>>(),
        "known_from_revision": response.known_from_revision,
        "known_from_unix_ms": response.known_from_unix_ms,
        "revision": response.revision,
    });
    cluster.print(json, || {
        echo_time(args);
        grants_table(&response.grants, cluster.wide);
        if response.known_from_revision > 0 {
            let since = match response.known_from_unix_ms {
                0 => String::new(),
                since => format!(" ({})", time(since)),
            };
            line(format_args!(
                "the history before revision {}{since} is not retained",
                response.known_from_revision
            ));
        }
    });
    Ok(())
}

/// A named resource, such as a lock. Its history can outlive it.
fn resource(text: &str) -> Option<v1::Partition> {
    let name = TopicName::new(text.strip_suffix("/0")?).ok()?;
    Some(v1::Partition { topic_id: TopicId::of_name(&name).to_string(), index: 0 })
}

/// The most recent grants of several partitions, in the order of their last change.
#[derive(Default)]
struct Grants {
    named: Vec<(String, v1::GrantRecord)>,
    omitted: usize,
    /// Partitions whose history does not reach back far enough.
    incomplete: Vec<String>,
    revision: u64,
}

async fn of_group(cluster: &Cluster, args: &HistoryArgs, topic: &str) -> Result<(), Failure> {
    let Grants { named, omitted, incomplete, revision } = read_grants(cluster, args, topic).await?;

    let json = json!({
        "at_time": args.at_time.map(time),
        "omitted": omitted,
        "incomplete_partitions": incomplete,
        "revision": revision,
    });
    let rows = named.iter().map(|(name, grant)| {
        let mut row = grant_json(grant);
        row["partition"] = json!(name);
        row
    });
    cluster.print_rows(json, "grants", rows, || {
        echo_time(args);
        if !named.is_empty() || incomplete.is_empty() {
            named_grants_table(
                named.iter().map(|(name, grant)| (Some(name.as_str()), grant)),
                cluster.wide,
            );
        }
        if omitted > 0 {
            line(format_args!("{} not shown: raise --limit", count(omitted, "older grant")));
        }
        if !incomplete.is_empty() {
            line(format_args!("older history is not retained for {}", some_of(&incomplete)));
        }
    });
    Ok(())
}

async fn read_grants(
    cluster: &Cluster,
    args: &HistoryArgs,
    topic: &str,
) -> Result<Grants, Failure> {
    use group_history_request::At;

    let at = args.at_revision.map(At::Revision).or(args.at_time.map(At::TimeUnixMs));
    let limit = args.limit.map(usize::from).or(at.is_none().then_some(DEFAULT_LIMIT));
    let mut request = v1::GroupHistoryRequest {
        group: args.group.clone(),
        topic: topic.to_owned(),
        at,
        from: None,
        limit: PAGE_PARTITIONS,
    };

    let mut grants = Grants::default();
    loop {
        let page = cluster.read(Ownership::group_history, request.clone()).await?;
        if request.from.is_none() {
            grants.revision = page.revision;
        }
        for history in page.partitions {
            let name = partition_name(history.partition.as_ref(), &history.topic);
            grants.named.extend(history.grants.into_iter().map(|grant| (name.clone(), grant)));
            grants.incomplete.extend(history.incomplete.then_some(name));
        }

        grants.named.sort_by_key(|(_, grant)| {
            (grant.end.as_ref().map_or(grant.granted_revision, |end| end.revision), grant.epoch)
        });
        grants.omitted += keep_last(&mut grants.named, limit);
        if page.next.is_none() {
            return Ok(grants);
        }
        request.from = page.next;
    }
}

/// Returns how many items were removed.
fn keep_last<T>(items: &mut Vec<T>, limit: Option<usize>) -> usize {
    let excess = limit.map_or(0, |limit| items.len().saturating_sub(limit));
    items.drain(..excess).count()
}

fn echo_time(args: &HistoryArgs) {
    if let Some(at) = args.at_time {
        line(format_args!("at {}:", time(at)));
    }
}
