//! Intents on members: `tenure drain`, `cordon`, `cap` and their opposites.

use std::fmt;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tenure_model::ErrorCode;
use tenure_proto::v1;
use tokio::time::Instant;

use crate::client::Cluster;
use crate::client::intent::{Kind, change, of, remaining};
use crate::client::lookup::has_label;
use crate::client::operator::{OperatorArgs, Outcome, context};
use crate::error::Failure;
use crate::input::label::label;
use crate::input::time::duration_ms;
use crate::render::progress::StatusLine;
use crate::render::{count, some_of};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Move all partitions off members.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenure drain billing --label zone=a --wait -r 'host maintenance'"
)]
pub(crate) struct DrainArgs {
    /// Wait until the members own no partitions, for 2 minutes or the given duration. Exits with 3 on timeout, and with 1 if
    /// no member matches.
    #[arg(
        long = "wait", value_name = "DURATION", value_parser = duration_ms, num_args = 0..=1, require_equals = true,
        default_missing_value = "2m"
    )]
    wait_ms: Option<u64>,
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
    label: Option<v1::Label>,
}

impl SelectorArgs {
    fn request(&self, group: &str, kind: Kind, lift: bool) -> v1::ChangeIntentRequest {
        v1::ChangeIntentRequest {
            member: self.member.clone().unwrap_or_default(),
            instance_id: self.instance.clone().unwrap_or_default(),
            label: self.label.clone(),
            ..of(group, kind, lift)
        }
    }

    fn matching<'a>(&self, group: &'a v1::DescribeGroupResponse) -> Vec<&'a v1::MemberInfo> {
        group.members.iter().filter(|info| self.matches(info)).collect()
    }

    fn matches(&self, info: &v1::MemberInfo) -> bool {
        self.member.as_ref() == Some(&info.member)
            || self.instance.as_ref() == Some(&info.instance_id)
            || self.label.as_ref().is_some_and(|label| has_label(info, label))
    }

    /// The outcome of an intent on these members, with the names of those that match.
    fn outcome(&self, kind: Kind, state: &str, group: &v1::DescribeGroupResponse) -> Outcome {
        let names: Vec<&String> =
            self.matching(group).into_iter().map(|info| &info.member).collect();

        let mut outcome = Outcome::new(format!("the {kind} of {self}"), state);
        outcome.json["matched_members"] = json!(names);
        outcome.notes.push(match names.len() {
            0 => "0 members matched: this affects only members that join later".to_owned(),
            matched => format!("{} matched: {}", count(matched, "member"), some_of(&names)),
        });
        outcome
    }
}

impl fmt::Display for SelectorArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.label, &self.instance) {
            (Some(label), _) => write!(f, "label {}={}", label.name, label.value),
            (None, Some(instance)) => write!(f, "instance {instance}"),
            (None, None) => f.write_str(self.member.as_deref().unwrap_or_default()),
        }
    }
}

pub(crate) async fn drain(args: &DrainArgs) -> Result<(), Failure> {
    match args.wait_ms.filter(|_| !args.members.operator.dry_run) {
        Some(wait_ms) => drain_and_wait(&args.members, Duration::from_millis(wait_ms)).await,
        None => set(Kind::Drain, 0, &args.members).await,
    }
}

pub(crate) async fn undrain(args: &UndrainArgs) -> Result<(), Failure> {
    lift(Kind::Drain, &args.members).await
}

pub(crate) async fn cordon(args: &CordonArgs) -> Result<(), Failure> {
    set(Kind::Cordon, 0, &args.members).await
}

pub(crate) async fn uncordon(args: &UncordonArgs) -> Result<(), Failure> {
    lift(Kind::Cordon, &args.members).await
}

pub(crate) async fn cap(args: &CapArgs) -> Result<(), Failure> {
    set(Kind::Cap, args.most, &args.members).await
}

pub(crate) async fn uncap(args: &UncapArgs) -> Result<(), Failure> {
    lift(Kind::Cap, &args.members).await
}

/// `most` is the limit of a cap, and 0 for other kinds.
async fn set(kind: Kind, most: u32, args: &MembersArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let before = cluster.overview(&args.group).await?;
    let response = send(&cluster, kind, most, args).await?;

    let state = if most == 0 { "active".to_owned() } else { count(most, "partition") };
    let mut outcome = args.members.outcome(kind, &state, &before).lasting(args.lasts_ms);
    if kind == Kind::Drain && !args.operator.dry_run && !response.moves.is_empty() {
        outcome.notes.push(
            "the handoffs may still be in progress: repeat with --wait to wait for them".to_owned(),
        );
    }
    outcome.print(&cluster, &args.operator, &response);
    Ok(())
}

async fn send(
    cluster: &Cluster,
    kind: Kind,
    most: u32,
    args: &MembersArgs,
) -> Result<v1::OperatorResponse, Failure> {
    let request = v1::ChangeIntentRequest {
        most,
        lasts_ms: args.lasts_ms.unwrap_or(0),
        ..args.members.request(&args.group, kind, false)
    };
    let response = change(cluster, &args.operator, request).await;
    cluster.suggest_member(response, &args.group, &args.members.to_string()).await
}

async fn lift(kind: Kind, args: &LiftMembersArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let before = cluster.overview(&args.group).await?;
    let response =
        change(&cluster, &args.operator, args.members.request(&args.group, kind, true)).await?;

    let mut outcome = args.members.outcome(kind, "removed", &before);
    outcome.notes.extend(
        remaining(&cluster, &args.operator, &args.group, &[Kind::Drain, Kind::Cordon, Kind::Cap])
            .await,
    );
    outcome.print(&cluster, &args.operator, &response);
    Ok(())
}

async fn drain_and_wait(args: &MembersArgs, wait: Duration) -> Result<(), Failure> {
    let MembersArgs { group, members, .. } = args;
    let cluster = Cluster::new(&args.operator.query);
    let before = cluster.overview(group).await?;

    // A script that waits is about to stop a host, so a mistyped label must not pass for a finished drain.
    if members.member.is_none()
        && members.matching(&before).is_empty()
        && active_drain(args, &before).is_none_or(|drain| drain.never_matched)
    {
        return Err(Failure::failed(format!("0 members matched {members}; nothing changed")).next(
            format!(
                "`tenure members {group}` lists the members; omit --wait to drain future members"
            ),
        ));
    }

    let response = match send(&cluster, Kind::Drain, 0, args).await {
        Err(failure) if failure.has_code(ErrorCode::NothingToDo) => v1::OperatorResponse {
            request_id: context(&args.operator).request_id,
            group_epoch: before.summary.as_ref().map_or(0, |summary| summary.group_epoch),
            index: before.revision,
            ..Default::default()
        },
        response => response?,
    };
    let after =
        wait_until_drained(&cluster, args, owned(members, &before), response.index, wait).await?;

    let lasts_ms = active_drain(args, &after).and_then(|drain| drain.ends_in_ms);
    let mut outcome = members.outcome(Kind::Drain, "active", &before).lasting(lasts_ms);
    outcome.notes.push("drained: the matched members own no partitions".to_owned());
    let unowned = after.summary.map_or(0, |summary| summary.unowned);
    outcome.json["unowned"] = json!(unowned);
    if unowned > 0 {
        outcome.notes.push(format!(
            "{} without an owner: see `tenure why {group}`",
            count(unowned, "partition")
        ));
    }
    outcome.print(&cluster, &args.operator, &response);
    Ok(())
}

/// Polls until the members own nothing, at `revision` or later. They owned `total` partitions.
async fn wait_until_drained(
    cluster: &Cluster,
    args: &MembersArgs,
    total: u64,
    revision: u64,
    wait: Duration,
) -> Result<v1::DescribeGroupResponse, Failure> {
    let MembersArgs { group, members, .. } = args;
    let started = Instant::now();
    let mut status = StatusLine::default();

    loop {
        let now =
            cluster.overview(group).await.map_err(|failure| Failure::unknown(failure.message))?;
        let left = owned(members, &now);
        if now.revision >= revision {
            if left == 0 {
                return Ok(now);
            }
            if active_drain(args, &now).is_none() {
                return Err(Failure::unknown(format!(
                    "the drain of {members} expired or was removed before it finished"
                )));
            }
        }

        if started.elapsed() >= wait {
            return Err(Failure::unknown(format!(
                "timed out with {} still on {members}; the drain continues",
                count(left, "partition")
            ))
            .next(format!("repeat the command to keep waiting, or see `tenure why {group}`")));
        }
        status.show_bar(total.saturating_sub(left), total.max(left), "partitions released");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn owned(members: &SelectorArgs, group: &v1::DescribeGroupResponse) -> u64 {
    members.matching(group).iter().map(|info| u64::from(info.owned)).sum()
}

fn active_drain<'a>(
    args: &MembersArgs,
    group: &'a v1::DescribeGroupResponse,
) -> Option<&'a v1::Intent> {
    let wanted = args.members.request(&args.group, Kind::Drain, false);
    group.intents.iter().find(|intent| {
        Kind::Drain.is_of(intent)
            && intent.member == wanted.member
            && intent.instance_id == wanted.instance_id
            && intent.label == wanted.label
    })
}
