//! Intents on partitions: `tenure pause`, `resume`, `freeze` and `unfreeze`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tenure_proto::v1;

use crate::client::intent::{Kind, change, of, remaining};
use crate::client::operator::{OperatorArgs, Outcome, context};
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
    #[arg(value_name = "PARTITION|TOPIC", value_parser = NonEmptyStringValueParser::new())]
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
    #[arg(value_name = "PARTITION|TOPIC", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    #[command(flatten)]
    operator: OperatorArgs,
}

pub(crate) async fn pause(args: &PauseArgs) -> Result<(), Failure> {
    set(Kind::Pause, "paused", &args.partitions).await
}

pub(crate) async fn resume(args: &ResumeArgs) -> Result<(), Failure> {
    lift(Kind::Pause, "resumed", &args.partitions).await
}

pub(crate) async fn freeze(args: &FreezeArgs) -> Result<(), Failure> {
    set(Kind::Freeze, "frozen", &args.partitions).await
}

pub(crate) async fn unfreeze(args: &UnfreezeArgs) -> Result<(), Failure> {
    lift(Kind::Freeze, "unfrozen", &args.partitions).await
}

async fn set(kind: Kind, state: &str, args: &PartitionsArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let subject = args.subject.as_deref();
    let request = v1::ChangeIntentRequest {
        lasts_ms: args.lasts_ms.unwrap_or(0),
        ..with_subject(&cluster, of(&args.group, kind, false), subject).await?
    };
    let response = change(&cluster, &args.operator, request).await?;

    let outcome = Outcome::new(subject_text(&args.group, subject), state).lasting(args.lasts_ms);
    outcome.print(&cluster, &args.operator, &response);
    Ok(())
}

async fn lift(kind: Kind, state: &str, args: &LiftPartitionsArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let subject = args.subject.as_deref();
    let response = if kind == Kind::Pause && subject.is_none() {
        // This call also resumes a halted group.
        let request = v1::ResumeGroupRequest {
            context: Some(context(&args.operator)),
            group: args.group.clone(),
        };
        cluster.change(Operator::resume_group, request).await?
    } else {
        let request = with_subject(&cluster, of(&args.group, kind, true), subject).await?;
        change(&cluster, &args.operator, request).await?
    };

    let mut outcome = Outcome::new(subject_text(&args.group, subject), state);
    outcome
        .notes
        .extend(remaining(&cluster, &args.operator, &args.group, &[kind, Kind::Fence]).await);
    outcome.print(&cluster, &args.operator, &response);
    Ok(())
}

/// Limits `request` to a partition or a topic.
async fn with_subject(
    cluster: &Cluster,
    mut request: v1::ChangeIntentRequest,
    subject: Option<&str>,
) -> Result<v1::ChangeIntentRequest, Failure> {
    match subject {
        Some(name) if name.contains('/') => {
            request.partition = cluster.partition(&request.group, name).await?.partition
        }
        Some(topic) => request.topic = topic.to_owned(),
        None => {}
    }
    Ok(request)
}

fn subject_text(group: &str, subject: Option<&str>) -> String {
    match subject {
        Some(name) if name.contains('/') => name.to_owned(),
        Some(topic) => format!("topic {topic}"),
        None => format!("group {group}"),
    }
}
