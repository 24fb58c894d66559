//! `tenure groups`, `describe`, `members` and `partitions`.

use std::num::NonZeroUsize;

use clap::Args;
use serde_json::{Value, json};
use tenure_proto::v1;

use crate::client::lookup::unknown_member;
use crate::client::{Cluster, Ownership, QueryArgs, metadata};
use crate::error::Failure;
use crate::render::diagnosis::diagnosis_text;
use crate::render::letters::stored_line;
use crate::render::refresh::repeat;
use crate::render::tables::{
    diagnosis_json, fence, groups_table, home, member_json, members_table, not_advancing,
    partitions_json, partitions_table, summary_json, topic_json, topics_table, urgency,
};
use crate::render::{intents, length, line, shown};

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
#[command(after_help = "\
Problems come first, then the largest lags. JSON and YAML are sorted so only with --limit.

Examples:
  tenure partitions billing --wide
  tenure partitions billing --topic orders --lagging --limit 10")]
pub(crate) struct PartitionsArgs {
    #[command(flatten)]
    group: GroupArgs,
    /// List only the partitions of this topic.
    #[arg(long)]
    topic: Option<String>,
    /// List only the partitions that this member owns.
    #[arg(long)]
    member: Option<String>,
    /// List only partitions with a problem.
    #[arg(long)]
    problems: bool,
    /// List only partitions with a lag above 0.
    #[arg(long)]
    lagging: bool,
    /// List at most this many partitions.
    #[arg(long, value_name = "COUNT")]
    limit: Option<NonZeroUsize>,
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
        "topics": response.topics.iter().map(topic_json).collect::<Vec<_>>(),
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
            line(format_args!("problem: {}", diagnosis_text(found)));
        }
        if let Some(letters) = summary.dead_letters.as_ref().filter(|letters| letters.count > 0) {
            let v1::DeadLetters { count, last_record, last_reason, last_ago_ms, .. } = letters;
            let (record, ago) = (shown(last_record), length(*last_ago_ms));
            let separator = if last_reason.is_empty() { "" } else { ": " };
            line(format_args!(
                "dead letters since the members started: {count}; the last was {record}, {ago} ago{separator}{}",
                shown(last_reason)
            ));
        }
        if let Some(stored) = summary.stored_letters.and_then(stored_line) {
            line(stored);
        }
        if let Some(rows) = summary.deferred.as_ref().filter(|rows| rows.pending > 0) {
            let recent = summary.deferrals.as_ref().map_or(0, |deferrals| deferrals.last_minute);
            line(format_args!(
                "deferred records: {} wait for a retry; {recent} were deferred in the last minute",
                rows.pending
            ));
        }
        if response.topics.len() > 1 {
            line("");
            topics_table(&response.topics, cluster.wide);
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
    repeat(args.group.watch, || show_partitions(args)).await
}

async fn show_partitions(args: &PartitionsArgs) -> Result<(), Failure> {
    let (cluster, group) = (Cluster::new(&args.group.query), &args.group.group);
    let response = cluster.describe(group).await?;
    args.check_names(&response)?;

    let mut partitions = response.partitions;
    partitions.retain(|info| args.selects(info));
    let total = partitions.len();
    if let Some(limit) = args.limit {
        partitions.sort_by_key(urgency);
        partitions.truncate(limit.get());
    }

    let metadata = metadata::read(&cluster, group, &partitions).await?;
    let rows = partitions_json(&partitions, &metadata);
    let json = json!({ "revision": response.revision, "total": total });
    cluster.print_rows(json, "partitions", rows, || {
        partitions_table(&partitions, &metadata, cluster.wide);
        if total > partitions.len() {
            line(format_args!("and {} more", total - partitions.len()));
        }
    });
    Ok(())
}

impl PartitionsArgs {
    /// A mistyped name must not look like an empty result.
    fn check_names(&self, found: &v1::DescribeGroupResponse) -> Result<(), Failure> {
        let group = &self.group.group;
        if let Some(name) = &self.member
            && found.members.iter().all(|member| member.member != *name)
        {
            return Err(unknown_member(group, name, &found.members));
        }
        if let Some(name) = &self.topic
            && found.topics.iter().all(|topic| topic.topic != *name)
        {
            let failure = Failure::failed(format!("group {group} has no topic {}", shown(name)));
            return Err(failure.next("`tenure describe` lists the topics of a group"));
        }
        Ok(())
    }

    fn selects(&self, info: &v1::PartitionInfo) -> bool {
        self.topic.as_ref().is_none_or(|topic| info.topic == *topic)
            && self.member.as_ref().is_none_or(|member| info.member == *member)
            && (!self.problems || info.diagnosis.as_ref().is_some_and(|found| !found.passes))
            && (!self.lagging || info.lag.is_some_and(|lag| lag.records > 0))
    }
}
