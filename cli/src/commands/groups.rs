//! `tenure groups`, `describe`, `members` and `partitions`.

use clap::Args;
use serde_json::{Value, json};
use tenure_proto::v1;

use crate::client::{Cluster, Ownership, QueryArgs, metadata};
use crate::error::Failure;
use crate::render::refresh::repeat;
use crate::render::tables::{
    diagnosis_json, fence, groups_table, home, member_json, members_table, not_advancing,
    partitions_json, partitions_table, summary_json,
};
use crate::render::{intents, line, shown};

/// List groups with their lag and problems.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tenure groups
  tenure groups --watch")]
pub(crate) struct GroupsArgs {
    /// Refresh every 2 seconds until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Show the members, partitions and intents of a group.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure describe billing")]
pub(crate) struct DescribeArgs {
    #[command(flatten)]
    group: GroupArgs,
}

/// List the members of a group with their leases, labels and lag.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure members billing")]
pub(crate) struct MembersArgs {
    #[command(flatten)]
    group: GroupArgs,
}

/// List the partitions of a group with their owners, offsets and lag.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure partitions billing --wide")]
pub(crate) struct PartitionsArgs {
    #[command(flatten)]
    group: GroupArgs,
}

#[derive(Debug, Args)]
pub(crate) struct GroupArgs {
    /// Name of the group; `tenure groups` lists them.
    pub(crate) group: String,
    /// Refresh every 2 seconds until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

pub(crate) async fn groups(args: &GroupsArgs) -> Result<(), Failure> {
    repeat(args.watch, || show_groups(&args.query)).await
}

async fn show_groups(query: &QueryArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(query);
    let response = cluster.read(Ownership::list_groups, v1::ListGroupsRequest {}).await?;
    let rows: Vec<Value> = response.groups.iter().map(summary_json).collect();
    cluster.print(json!({ "groups": rows, "revision": response.revision }), || {
        groups_table(&response.groups, cluster.wide);
    });
    Ok(())
}

pub(crate) async fn describe(args: &DescribeArgs) -> Result<(), Failure> {
    repeat(args.group.watch, || show_describe(&args.group)).await
}

async fn show_describe(args: &GroupArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let response = cluster.describe(&args.group).await?;
    let metadata = metadata::read(&cluster, &args.group, &response.partitions).await?;
    let summary = response.summary.clone().unwrap_or_default();
    let json = json!({
        "group": summary_json(&summary),
        "members": response.members.iter().map(member_json).collect::<Vec<_>>(),
        "topics": response.topics.iter().map(|topic| json!({
            "topic": topic.topic,
            "topic_id": topic.topic_id,
            "partition_count": topic.partition_count,
        })).collect::<Vec<_>>(),
        "diagnosis": diagnosis_json(response.diagnosis.as_ref()),
        "intents": response.intents.iter().map(intents::json).collect::<Vec<_>>(),
        "target_epoch": response.target_epoch,
        "revision": response.revision,
    });
    let rows = partitions_json(&response.partitions, &metadata);
    cluster.print_rows(json, "partitions", rows, || {
        let planned =
            if response.target_epoch < summary.group_epoch { " (assignment pending)" } else { "" };
        let paused = match summary.paused {
            0 => String::new(),
            paused => format!(", {paused} paused"),
        };
        line(format_args!(
            "group {}  epoch {}{planned}  home {}  {} unowned{paused}, {} revoking, {} stalled of {} partitions",
            summary.group,
            summary.group_epoch,
            home(summary.settings.as_ref()),
            summary.unowned,
            summary.revoking,
            not_advancing(&summary),
            summary.partitions,
        ));
        if let Some(found) = &summary.fence {
            line(format_args!("fenced {}", shown(&fence(found))));
        }
        let together = summary.settings.as_ref().map_or(&[][..], |known| &known.co_partitioned[..]);
        if !together.is_empty() {
            line(format_args!("co-partitioned: {}", together.join(", ")));
        }
        if let Some(found) = response.diagnosis.as_ref().filter(|found| !found.passes) {
            line(format_args!("problem: {}\nnext: {}", shown(&found.cause), shown(&found.next)));
        }
        line("");
        members_table(&response.members, cluster.wide);
        line("");
        partitions_table(&response.partitions, &metadata, cluster.wide);
        intents::table(&response.intents, cluster.wide);
    });
    Ok(())
}

pub(crate) async fn members(args: &MembersArgs) -> Result<(), Failure> {
    repeat(args.group.watch, || show_members(&args.group)).await
}

async fn show_members(args: &GroupArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let response = cluster.overview(&args.group).await?;
    let rows: Vec<Value> = response.members.iter().map(member_json).collect();
    cluster.print(json!({ "members": rows, "revision": response.revision }), || {
        members_table(&response.members, cluster.wide);
    });
    Ok(())
}

pub(crate) async fn partitions(args: &PartitionsArgs) -> Result<(), Failure> {
    repeat(args.group.watch, || show_partitions(&args.group)).await
}

async fn show_partitions(args: &GroupArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let response = cluster.describe(&args.group).await?;
    let metadata = metadata::read(&cluster, &args.group, &response.partitions).await?;
    let rows = partitions_json(&response.partitions, &metadata);
    cluster.print_rows(json!({ "revision": response.revision }), "partitions", rows, || {
        partitions_table(&response.partitions, &metadata, cluster.wide);
    });
    Ok(())
}
