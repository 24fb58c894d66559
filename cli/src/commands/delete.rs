//! `tenure delete`: groups and topics that are over.

use clap::{Args, Subcommand};
use serde_json::json;
use tenure_model::{ErrorCode, GroupId, TopicName};
use tenure_proto::v1;

use crate::client::operator::{OperatorArgs, context, print_confirm};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::render::tables::home;
use crate::render::{complain, line};
use crate::sinks::stored::{DatabaseArgs, Stored};

const ROWS: &str = "deferred records, dead letters and outbox rows, which stay in the database";

/// Delete an unused group or topic and its offsets.
#[derive(Debug, Subcommand)]
pub(crate) enum DeleteCommand {
    /// Delete a group that has no members.
    #[command(after_help = "Examples:\n  tenure delete group billing -r 'service retired'")]
    Group(DeleteGroupArgs),
    /// Delete a topic from a group in which no member subscribes to it.
    #[command(after_help = "Examples:\n  tenure delete topic billing refunds -r 'topic retired'")]
    Topic(DeleteTopicArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DeleteGroupArgs {
    /// Name of the group.
    pub(crate) group: String,
    #[command(flatten)]
    rows: RowsArgs,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteTopicArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Name of the topic, or of the lock or schedule.
    pub(crate) topic: String,
    #[command(flatten)]
    rows: RowsArgs,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

#[derive(Debug, Args)]
struct RowsArgs {
    #[command(flatten)]
    database: DatabaseArgs,
    /// Proceed although the database holds deferred records, dead letters or outbox rows. They stay there.
    #[arg(long)]
    leave_rows: bool,
}

pub(crate) async fn run(command: &DeleteCommand) -> Result<(), Failure> {
    match command {
        DeleteCommand::Group(args) => {
            let cluster = Cluster::new(&args.operator.query);
            let request = v1::DeleteGroupRequest {
                context: Some(context(&args.operator)),
                group: args.group.clone(),
            };
            let warning = check(&cluster, &args.rows, &args.group, None).await?;
            let response = cluster.change(Operator::delete_group, request).await?;
            warning.into_iter().for_each(complain);
            report(&cluster, &args.operator, &format!("group {}", args.group), &response);
        }
        DeleteCommand::Topic(args) => {
            let cluster = Cluster::new(&args.operator.query);
            let request = v1::DeleteTopicRequest {
                context: Some(context(&args.operator)),
                group: args.group.clone(),
                topic: args.topic.clone(),
            };
            let warning = check(&cluster, &args.rows, &args.group, Some(&args.topic)).await?;
            let response = cluster.change(Operator::delete_topic, request).await?;
            warning.into_iter().for_each(complain);
            let what = format!("topic {} of group {}", args.topic, args.group);
            report(&cluster, &args.operator, &what, &response);
        }
    }
    Ok(())
}

/// Fails if stored rows would be left behind, and returns a warning for after the deletion.
async fn check(
    cluster: &Cluster,
    args: &RowsArgs,
    name: &str,
    topic: Option<&str>,
) -> Result<Option<String>, Failure> {
    let group = match cluster.describe(name).await {
        Ok(group) => group,
        // The deletion reports any error itself, or repeats the response to an earlier request.
        Err(failure) if failure.has_code(ErrorCode::UnknownGroup) => return Ok(None),
        Err(_) => return Ok(Some(format!("note: not checked: {ROWS}"))),
    };

    // A group or topic that is in use keeps its position.
    let reads = |topics: &[String]| topic.is_none_or(|topic| topics.iter().any(|own| own == topic));
    if !group.members.iter().any(|member| reads(&member.topics)) {
        check_rows(args, &GroupId::new(name).map_err(Failure::usage)?, &group, topic).await?;
    }
    Ok(former_owners(name, &group.partitions, topic))
}

async fn check_rows(
    args: &RowsArgs,
    id: &GroupId,
    group: &v1::DescribeGroupResponse,
    topic: Option<&str>,
) -> Result<(), Failure> {
    let Some(database) = args.database.open(id, group, ROWS).await? else { return Ok(()) };
    // The deletion refuses an invalid name.
    let Ok(topic) = topic.map(TopicName::new).transpose() else { return Ok(()) };

    let mut stored = Stored::count(&database, id, topic.as_slice()).await?;
    if topic.is_some() {
        stored.outbox = 0;
    }
    stored.require_none(id, args.leave_rows, "or repeat with --leave-rows")
}

/// A warning if a member that is cut off may outlive the deletion.
fn former_owners(
    name: &str,
    partitions: &[v1::PartitionInfo],
    topic: Option<&str>,
) -> Option<String> {
    let deleted = partitions.iter().filter(|info| topic.is_none_or(|topic| info.topic == topic));
    let count = deleted.filter(|info| info.former_owner_may_write && !info.replaced).count();

    (count > 0).then(|| {
        format!(
            "warning: for {count} of the partitions, a former owner may still be writing; \
             deleting does not stop it, so make sure that its process has exited, or run \
             `tenure fence {name} --sink NAME=URL --reason TEXT`"
        )
    })
}

/// Says what is gone, and what stays in sinks.
fn report(cluster: &Cluster, args: &OperatorArgs, what: &str, response: &v1::DeleteResponse) {
    let deleted = response.deleted.as_ref();
    let settings = deleted.and_then(|deleted| deleted.settings.as_ref());
    let home = home(settings);
    let sinks: Vec<&str> =
        settings.iter().flat_map(|known| &known.sinks).map(|sink| sink.name.as_str()).collect();
    let json = json!({
        "request_id": response.request_id,
        "dry_run": args.dry_run,
        "confirm": response.confirm,
        "index": response.index,
        "deleted": deleted.map(|deleted| json!({
            "partitions": deleted.partitions,
            "offsets": deleted.offsets,
            "earlier_lives_only": deleted.earlier_lives_only,
            "home": home,
            "sinks": sinks,
        })),
    });
    cluster.print(json, || {
        let Some(deleted) = deleted else {
            return line(format_args!("{what} was removed by this request before"));
        };
        let done = match (deleted.earlier_lives_only, args.dry_run) {
            (true, true) => "is in use, its previous topic IDs would be removed",
            (true, false) => "is in use, its previous topic IDs are removed",
            (false, true) => "would be removed",
            (false, false) => "is removed",
        };
        line(format_args!(
            "{what} {done}: {} partitions, {} offsets stored by the coordinator",
            deleted.partitions, deleted.offsets
        ));
        if home != "coordinator" {
            line(format_args!(
                "its offsets remain in their home ({home}): a new group with this name resumes from them"
            ));
        }
        if !sinks.is_empty() {
            line(format_args!(
                "its fences remain in {}: do not delete them",
                sinks.join(", ")
            ));
        }
        print_confirm(&response.confirm);
    });
}
