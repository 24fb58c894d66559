//! `tenure rollout`.

mod progress;

use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::Args;
use serde_json::json;
use tenure_proto::v1;

use self::progress::{Outcome, Progress};
use crate::client::{Cluster, QueryArgs};
use crate::error::{Failure, exit};
use crate::input::label::label;
use crate::input::time::duration_ms;
use crate::render::tables::{labels, member_json};
use crate::render::{Table, line, or_dash, shown};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Wait until the new members of a group are found good or bad.
#[derive(Debug, Args)]
#[command(after_help = "\
A good member takes two minutes, after any probation. Other problems of the group do not affect the result.
FAILURES counts the records that kept failing for 10 s, and SETBACKS those that were rejected or deferred.
A settled member's counts cover about five minutes.

Exit codes: 0 good, accepted, or too little traffic to judge; 1 the query failed; 3 undecided at the timeout; 4 bad.

Examples:
  tenure rollout billing --label version=42")]
pub(crate) struct RolloutArgs {
    /// Name of the group.
    group: String,
    /// Judge the members with this label, and wait for the first to join. Default: those that are new.
    #[arg(long, value_name = "NAME=VALUE", value_parser = label)]
    label: Option<v1::Label>,
    /// Wait for at most this duration.
    #[arg(long = "wait", value_name = "DURATION", value_parser = duration_ms, default_value = "30m")]
    wait_ms: u64,
    #[command(flatten)]
    query: QueryArgs,
}

pub(crate) async fn run(args: &RolloutArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.query);
    let started = Instant::now();
    let mut progress = Progress::new(args.label.clone());
    let mut members = cluster.overview(&args.group).await?.members;

    let (outcome, text) = loop {
        let (outcome, text) = progress.judge(&members, UNIX_EPOCH.elapsed().unwrap_or_default());
        if outcome != Outcome::Undecided || started.elapsed() >= Duration::from_millis(args.wait_ms)
        {
            break (outcome, text);
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        members = cluster.overview(&args.group).await?.members;
    };

    let json = json!({
        "outcome": outcome.as_str(),
        "cause": text,
        "members": Vec::from_iter(members.iter().map(member_json)),
    });
    cluster.print(json, || {
        line(format_args!("{}\n", shown(&text)));
        print_members(&members, cluster.wide);
    });

    match outcome {
        Outcome::Good | Outcome::Unjudged => Ok(()),
        Outcome::Undecided => Err(Failure::unknown("the rollout is undecided")),
        Outcome::Bad => Err(Failure::new(exit::PROBLEM, "the release is bad")),
    }
}

fn print_members(members: &[v1::MemberInfo], wide: bool) {
    let headings =
        ["MEMBER", "CLIENT", "LABELS", "STATUS", "RECORDS", "FAILURES", "SETBACKS", "ERROR"];
    let mut table = Table::new(&headings).fit(wide, &[]);

    for member in members {
        let Some(rollout) = &member.rollout else { continue };
        table.row(vec![
            member.member.clone(),
            member.client.clone(),
            member.labels.as_ref().map_or_else(String::new, labels),
            if rollout.is_new { "new" } else { "settled" }.to_owned(),
            rollout.records.to_string(),
            rollout.failures.to_string(),
            rollout.setbacks.to_string(),
            or_dash(&rollout.last_error),
        ]);
    }
    table.print();
}
