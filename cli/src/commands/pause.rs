//! Intents on partitions: `tenure pause`, `resume`, `freeze` and `unfreeze`.

use clap::Args;
use tenure_proto::v1;

use crate::client::intent::{change, of};
use crate::client::lookup::find_partition;
use crate::client::operator::{OperatorArgs, context, operated};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::input::time::duration_ms;

/// Stop processing partitions and keep their offsets.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure pause billing orders/7 --for 30m -r 'bad records'")]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    partitions: PartitionsArgs,
}

/// Resume paused partitions or a halted group.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure resume billing orders/7 -r 'fix deployed'")]
pub(crate) struct ResumeArgs {
    #[command(flatten)]
    partitions: LiftPartitionsArgs,
}

/// Keep partitions with their current owners.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure freeze billing --for 1h -r 'peak traffic'")]
pub(crate) struct FreezeArgs {
    #[command(flatten)]
    partitions: PartitionsArgs,
}

/// Allow frozen partitions to move again.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure unfreeze billing -r 'peak is over'")]
pub(crate) struct UnfreezeArgs {
    #[command(flatten)]
    partitions: LiftPartitionsArgs,
}

/// What an operator wants of partitions.
#[derive(Debug, Args)]
struct PartitionsArgs {
    /// Name of the group.
    group: String,
    /// A partition, as TOPIC/INDEX, or a topic including its future partitions. Default: the whole group.
    #[arg(value_name = "PARTITION|TOPIC")]
    subject: Option<String>,
    /// Expire after this duration, such as 30m or 2h. Default: no expiry.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    lasts_ms: Option<u64>,
    #[command(flatten)]
    operator: OperatorArgs,
}

/// What an operator wants of partitions no more.
#[derive(Debug, Args)]
struct LiftPartitionsArgs {
    /// Name of the group.
    group: String,
    /// The partition or topic that was paused or frozen. Default: the whole group.
    #[arg(value_name = "PARTITION|TOPIC")]
    subject: Option<String>,
    #[command(flatten)]
    operator: OperatorArgs,
}

pub(crate) async fn pause(args: &PauseArgs) -> Result<(), Failure> {
    of_partitions("pause", &args.partitions).await
}

/// Lifts a pause. Without a part of the group that is named, one that was halted goes on.
pub(crate) async fn resume(args: &ResumeArgs) -> Result<(), Failure> {
    let args = &args.partitions;
    if args.subject.is_some() {
        return lift_of_partitions("pause", args).await;
    }
    let cluster = Cluster::new(&args.operator.query);
    let request = v1::ResumeGroupRequest {
        context: Some(context(&args.operator)),
        group: args.group.clone(),
    };
    let response = cluster.change(Operator::resume_group, request).await?;
    operated(&cluster, &args.operator, &response);
    Ok(())
}

pub(crate) async fn freeze(args: &FreezeArgs) -> Result<(), Failure> {
    of_partitions("freeze", &args.partitions).await
}

pub(crate) async fn unfreeze(args: &UnfreezeArgs) -> Result<(), Failure> {
    lift_of_partitions("freeze", &args.partitions).await
}

async fn of_partitions(kind: &str, args: &PartitionsArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request = of(&args.group, kind, false);
    let request = with_subject(&cluster, request, args.subject.as_deref()).await?;
    let lasts_ms = args.lasts_ms.unwrap_or(0);
    change(&cluster, &args.operator, v1::ChangeIntentRequest { lasts_ms, ..request }).await
}

async fn lift_of_partitions(kind: &str, args: &LiftPartitionsArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request = of(&args.group, kind, true);
    let request = with_subject(&cluster, request, args.subject.as_deref()).await?;
    change(&cluster, &args.operator, request).await
}

/// Names one partition, a topic, or nothing.
async fn with_subject(
    cluster: &Cluster,
    request: v1::ChangeIntentRequest,
    subject: Option<&str>,
) -> Result<v1::ChangeIntentRequest, Failure> {
    Ok(match subject {
        Some(partition) if partition.contains('/') => {
            let group = cluster.describe(&request.group).await?;
            let partition = Some(find_partition(&group, partition)?);
            v1::ChangeIntentRequest { partition, ..request }
        }
        topic => v1::ChangeIntentRequest { topic: topic.unwrap_or_default().to_owned(), ..request },
    })
}
