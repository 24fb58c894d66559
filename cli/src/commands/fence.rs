//! `tenure fence`: shuts the consumers of a group out of its sinks until `tenure unfence`, and says whether that is done.

mod forgotten;
mod member;
mod sinks;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tenure_model::ErrorCode;
use tenure_proto::v1;
use tokio::time::Instant;

use self::forgotten::{Fenced, Forgotten, has_forgotten_owner, is_forgotten};
use self::member::FencingMember;
use crate::client::intent::{self, Kind};
use crate::client::operator::{OperatorArgs, Outcome, context};
use crate::client::{Cluster, Operator};
use crate::error::{Failure, exit};
use crate::input::address::Address;
use crate::input::time::duration_ms;
use crate::render::tables::partition_name;
use crate::render::{Table, line, or_dash, shown};

/// Block all writes of a group to its sinks, also by suspended consumers.
#[derive(Debug, Args)]
#[command(after_help = "\
Owners finish their current batch. Each partition then gets a new epoch, which is registered at every sink, so \
the sinks refuse earlier owners. The fence lasts until `tenure unfence`. With --sink, it also covers a group \
or topic that the cluster has forgotten.

Exit codes: 0 no consumer can write; 1 refused, or a sink does not enforce epochs; 3 fencing is still in \
progress: repeat the command with --wait.

Examples:
  tenure fence billing --wait -r 'database restore'")]
pub(crate) struct FenceArgs {
    /// Name of the group.
    pub(crate) group: String,
    /// Wait until all partitions are fenced, for 2 minutes or the given duration.
    #[arg(
        long = "wait", value_name = "DURATION", value_parser = duration_ms, num_args = 0..=1, require_equals = true,
        default_missing_value = "2m"
    )]
    pub(crate) wait_ms: Option<u64>,
    /// The group's sinks, as space-separated NAME=URL, so that this process can fence them when no member runs.
    /// A sink's default name is `postgres`, `mysql`, `sqlite` or `redis`.
    /// Default: TENURE_FENCE_SINKS. Use --sink-file or the variable to hide a password from `ps`.
    #[arg(long, value_name = "NAME=URL", conflicts_with = "sink_file")]
    pub(crate) sink: Option<Address>,
    /// File that holds the same, or one NAME=URL per line.
    #[arg(long, value_name = "FILE")]
    pub(crate) sink_file: Option<PathBuf>,
    /// Fence table of these sinks.
    #[arg(long, default_value = "tenure_fence")]
    pub(crate) table: String,
    /// Accept a sink that has no fence of this group, such as a database that was just emptied.
    #[arg(long)]
    pub(crate) allow_empty_sink: bool,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

/// Between two looks at how far the fence is.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// How long this process registers by itself, where it is not told.
const OWN_WAIT: Duration = Duration::from_secs(120);

/// Partitions that a message names; the table has all.
const NAMED_MAX: usize = 5;

pub(crate) async fn run(args: &FenceArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let (group, unknown) = match cluster.describe(&args.group).await {
        Err(failure) if failure.has_code(ErrorCode::UnknownGroup) => {
            (Default::default(), Some(failure))
        }
        described => (described?, None),
    };
    let sinks = sinks::open(args, &group).await?;
    let forgotten = Forgotten::find(args, &group, sinks.as_deref().unwrap_or_default()).await?;
    if let Some(failure) = unknown.filter(|_| forgotten.is_empty()) {
        let advice = match sinks {
            Some(_) => {
                "the sinks have no fence of this group either: check its name, the URLs and --table"
            }
            None => {
                "to stop a member of a group that the cluster has forgotten, repeat the command with --sink"
            }
        };
        return Err(Failure { message: format!("{}; {advice}", failure.message), ..failure });
    }

    let (mut since, mut fence_epoch) = (0, 0);
    // Whoever names the sinks once all is done wants it done again: they may have been restored from a backup.
    let is_again = sinks.is_some() && fence_of(&group).is_some_and(|fence| fence.missing == 0);
    let covers_forgotten =
        !forgotten.is_empty() || (sinks.is_some() && has_forgotten_owner(&group));
    if args.operator.dry_run || is_again || covers_forgotten || fence_of(&group).is_none() {
        let request = v1::ChangeIntentRequest {
            context: Some(context(&args.operator)),
            covers_forgotten,
            ..intent::of(&args.group, Kind::Fence, false)
        };
        let response = cluster.change(Operator::change_intent, request).await?;
        if args.operator.dry_run {
            Outcome::new(&args.group, "fenced").print(&cluster, &args.operator, &response);
            forgotten.note_dry_run();
            return Ok(());
        }
        (since, fence_epoch) = (response.index, response.fence_epoch);
    }

    // A failure here does not keep the known partitions from being fenced.
    let forgotten = forgotten.register(fence_epoch).await;
    let member = match sinks.filter(|_| !group.partitions.is_empty()) {
        Some(sinks) => Some(FencingMember::start(args, &group, sinks)?),
        None => None,
    };
    let has_member = member.is_some();
    let looked = look(args, &cluster, since, member.as_ref()).await;
    if let Some(member) = member {
        member.stop().await?;
    }
    tell(args, &cluster, &looked?, &forgotten?, has_member)
}

fn fence_of(group: &v1::DescribeGroupResponse) -> Option<&v1::FenceInfo> {
    group.summary.as_ref()?.fence.as_ref()
}

/// Looks until all is fenced, nobody is there to do it, or the wait is over.
async fn look(
    args: &FenceArgs,
    cluster: &Cluster,
    since: u64,
    member: Option<&FencingMember>,
) -> Result<v1::DescribeGroupResponse, Failure> {
    let own_wait = if member.is_some() { OWN_WAIT } else { Duration::ZERO };
    let until = Instant::now() + args.wait_ms.map_or(own_wait, Duration::from_millis);
    loop {
        let described = cluster.describe(&args.group).await;
        let group = described.map_err(|failure| Failure { exit: exit::UNKNOWN, ..failure })?;
        // A node that is behind does not know of the fence yet.
        if group.revision >= since {
            let Some(fence) = fence_of(&group) else {
                let message = format!("another request lifted the fence of {}", args.group);
                return Err(Failure::failed(message));
            };
            let is_alone = group.members.is_empty() && member.is_none();
            let has_ended = member.is_some_and(FencingMember::has_ended);
            if fence.missing == 0 || is_alone || has_ended || Instant::now() >= until {
                return Ok(group);
            }
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Prints how far the fence is with each partition. An error: it does not hold everywhere.
fn tell(
    args: &FenceArgs,
    cluster: &Cluster,
    group: &v1::DescribeGroupResponse,
    forgotten: &Fenced,
    has_member: bool,
) -> Result<(), Failure> {
    let verdict = verdict(args, group, forgotten, has_member);
    let mut rows: Vec<Value> = group
        .partitions
        .iter()
        .map(|info| {
            json!({
                "partition": partition_name(info.partition.as_ref(), &info.topic),
                "fenced": info.fenced,
                "epoch": info.epoch,
                "why_not": why_not(info),
            })
        })
        .collect();
    rows.extend(forgotten.partitions.iter().map(|partition| {
        json!({ "partition": partition, "fenced": true, "epoch": forgotten.epoch, "why_not": "" })
    }));
    let json = json!({ "group": args.group, "fenced": verdict.is_ok(), "partitions": rows });
    cluster.print(json, || {
        let mut table = Table::new(&["PARTITION", "FENCED AT", "WHY NOT"]).fit(cluster.wide, &[]);
        for info in &group.partitions {
            let epoch = if info.fenced { format!("e{}", info.epoch) } else { "-".to_owned() };
            let partition = partition_name(info.partition.as_ref(), &info.topic);
            table.checked_row(!info.fenced, vec![partition, epoch, or_dash(why_not(info))]);
        }
        for partition in &forgotten.partitions {
            table.row(vec![partition.clone(), format!("e{}", forgotten.epoch), "-".to_owned()]);
        }
        table.print();
        if let Ok(done) = &verdict {
            line(done);
        }
    });
    verdict.map(drop)
}

/// What keeps the fence from a partition, with what its owner says of the sink that it does not reach.
fn why_not(info: &v1::PartitionInfo) -> String {
    let Some(found) = info.diagnosis.as_ref().filter(|_| !info.fenced) else {
        return String::new();
    };
    // Its name stands beside it.
    let name = partition_name(info.partition.as_ref(), &info.topic);
    let cause = found.cause.strip_prefix(&name).map_or(found.cause.as_str(), str::trim_start);
    match info.error.as_deref() {
        Some(error) if !cause.contains(error) => format!("{cause}: {error}"),
        Some(_) | None => cause.to_owned(),
    }
}

/// What the fence keeps from changing, or why it does not do that everywhere.
fn verdict(
    args: &FenceArgs,
    group: &v1::DescribeGroupResponse,
    forgotten: &Fenced,
    has_member: bool,
) -> Result<String, Failure> {
    let name = &args.group;
    let done = |sinks: String| {
        Ok(format!(
            "{name} is fenced: its consumers change nothing in {sinks} until `tenure unfence {name} --reason TEXT`; \
             a program that calls `retry_dead_letters` still writes"
        ))
    };
    if is_forgotten(group) && !forgotten.sinks.is_empty() {
        return done(Vec::from_iter(forgotten.sinks.iter().map(String::as_str)).join(", "));
    }

    let left: Vec<&v1::PartitionInfo> =
        group.partitions.iter().filter(|info| !info.fenced).collect();
    let settings = group.summary.as_ref().and_then(|summary| summary.settings.as_ref());
    let sinks = settings.map(|settings| &settings.sinks[..]).unwrap_or_default();
    // Without members and sinks, nobody is there to register, and nothing to register at.
    let is_over = sinks.is_empty() && group.members.is_empty();
    if !left.is_empty() && !is_over {
        return Err(not_done(name, group, &left, has_member));
    }
    if has_forgotten_owner(group) {
        let message = format!(
            "the partitions of {name} are fenced, but a former owner of a deleted topic may still be writing"
        );
        return Err(Failure::unknown(message).next("repeat the command with --sink"));
    }

    let names = |enforces: bool| {
        let named = sinks.iter().filter(|sink| sink.enforces_epoch == enforces);
        named.map(|sink| sink.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let refuses_nobody = match (sinks.is_empty(), names(false)) {
        (true, _) => "the group names no sink, and whatever else its consumers write to".to_owned(),
        (false, unfenced) if unfenced.is_empty() => return done(names(true)),
        (false, unfenced) => unfenced,
    };
    let message = format!(
        "no partition of {name} has an owner, but {refuses_nobody} refuses no consumer that wakes up late\n\
         next: see that the processes of {name} have ended; the fence keeps new ones from writing"
    );
    Err(Failure::failed(message))
}

/// Names what is not fenced yet, and what to do about it.
fn not_done(
    name: &str,
    group: &v1::DescribeGroupResponse,
    left: &[&v1::PartitionInfo],
    has_member: bool,
) -> Failure {
    let named = left.iter().take(NAMED_MAX).map(|info| {
        let name = partition_name(info.partition.as_ref(), &info.topic);
        let why = why_not(info);
        if why.is_empty() { name } else { format!("{name}: {}", shown(&why)) }
    });
    let more = match left.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!("\n  and {more} more"),
    };
    // This process was one, and has left.
    let others = group.members.len().saturating_sub(usize::from(has_member));
    let next = if has_member && others == 0 {
        "no other member is running: repeat the command with a longer --wait"
    } else if others == 0 {
        "no member is running: repeat the command with --sink, or start a consumer, which only registers the epochs"
    } else {
        "fencing continues, and no new owner can write: repeat the command with --wait"
    };
    let message = format!(
        "{} of {} partitions of {name} are not fenced yet, so their former owners may still write:\n  {}{more}\nnext: {next}",
        left.len(),
        group.partitions.len(),
        named.collect::<Vec<_>>().join("\n  "),
    );
    Failure::unknown(message)
}
