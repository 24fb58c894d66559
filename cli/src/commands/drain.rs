//! Intents on members: `tenure drain`, `cordon`, `cap` and their opposites.

use clap::Args;
use tenure_proto::v1;

use crate::client::Cluster;
use crate::client::intent::{change, of};
use crate::client::operator::OperatorArgs;
use crate::error::Failure;
use crate::input::label::{Label, label};
use crate::input::time::duration_ms;

/// Move all partitions off members.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure drain billing --label zone=a -r 'host maintenance'")]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    members: MembersArgs,
}

/// Stop assigning new partitions to members.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure cordon billing worker-2 -r 'disk errors'")]
pub(crate) struct CordonArgs {
    #[command(flatten)]
    members: MembersArgs,
}

/// Limit the number of partitions per member.
#[derive(Debug, Args)]
#[command(after_help = "\
If a member sets its own limit, the lower limit applies.

Examples:
  tenure cap billing --label version=1.5.0 --most 2 -r canary")]
pub(crate) struct CapArgs {
    /// Maximum number of partitions per member.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    most: u32,
    #[command(flatten)]
    members: MembersArgs,
}

/// End a drain; select the members as you did for `drain`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure undrain billing --label zone=a -r 'maintenance finished'"
)]
pub(crate) struct UndrainArgs {
    #[command(flatten)]
    members: LiftMembersArgs,
}

/// End a cordon; select the members as you did for `cordon`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure uncordon billing worker-2 -r 'disk replaced'")]
pub(crate) struct UncordonArgs {
    #[command(flatten)]
    members: LiftMembersArgs,
}

/// Remove a cap; select the members as you did for `cap`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure uncap billing --label version=1.5.0 -r 'canary passed'"
)]
pub(crate) struct UncapArgs {
    #[command(flatten)]
    members: LiftMembersArgs,
}

/// What an operator wants of members.
#[derive(Debug, Args)]
struct MembersArgs {
    /// Name of the group.
    group: String,
    #[command(flatten)]
    members: SelectorArgs,
    /// Expire after this duration, such as 30m or 2h. Default: no expiry.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration_ms)]
    lasts_ms: Option<u64>,
    #[command(flatten)]
    operator: OperatorArgs,
}

/// What an operator wants of members no more.
#[derive(Debug, Args)]
struct LiftMembersArgs {
    /// Name of the group.
    group: String,
    #[command(flatten)]
    members: SelectorArgs,
    #[command(flatten)]
    operator: OperatorArgs,
}

/// Whom an operator means.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct SelectorArgs {
    /// Select one member until its process ends; `tenure members GROUP` lists them.
    // Of a group that is required, the usage would name the member before the group that it is in.
    #[arg(required_unless_present_any = ["instance", "label"])]
    member: Option<String>,
    /// Select current and future members with this instance ID.
    #[arg(long, value_name = "ID")]
    instance: Option<String>,
    /// Select current and future members with this label.
    #[arg(long, value_name = "NAME=VALUE", value_parser = label)]
    label: Option<Label>,
}

pub(crate) async fn drain(args: &DrainArgs) -> Result<(), Failure> {
    of_members("drain", 0, &args.members).await
}

pub(crate) async fn undrain(args: &UndrainArgs) -> Result<(), Failure> {
    lift_of_members("drain", &args.members).await
}

pub(crate) async fn cordon(args: &CordonArgs) -> Result<(), Failure> {
    of_members("cordon", 0, &args.members).await
}

pub(crate) async fn uncordon(args: &UncordonArgs) -> Result<(), Failure> {
    lift_of_members("cordon", &args.members).await
}

pub(crate) async fn cap(args: &CapArgs) -> Result<(), Failure> {
    of_members("cap", args.most, &args.members).await
}

pub(crate) async fn uncap(args: &UncapArgs) -> Result<(), Failure> {
    lift_of_members("cap", &args.members).await
}

/// `most` is of a cap, and 0 else.
async fn of_members(kind: &str, most: u32, args: &MembersArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request = with_members(of(&args.group, kind, false), &args.members);
    let lasts_ms = args.lasts_ms.unwrap_or(0);
    change(&cluster, &args.operator, v1::ChangeIntentRequest { most, lasts_ms, ..request }).await
}

async fn lift_of_members(kind: &str, args: &LiftMembersArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let request = with_members(of(&args.group, kind, true), &args.members);
    change(&cluster, &args.operator, request).await
}

fn with_members(
    request: v1::ChangeIntentRequest,
    members: &SelectorArgs,
) -> v1::ChangeIntentRequest {
    let label = members.label.clone();
    v1::ChangeIntentRequest {
        member: members.member.clone().unwrap_or_default(),
        instance_id: members.instance.clone().unwrap_or_default(),
        label: label.map(|label| v1::Label { name: label.name, value: label.value }),
        ..request
    }
}
