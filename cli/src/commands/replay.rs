//! `tenure replay`: finds the records that certain members have handled, and has them handled again.

mod retried;

use std::collections::HashMap;

use clap::Args;
use serde_json::{Value, json};
use tenure_model::ErrorCode;
use tenure_model::OffsetTarget;
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_proto::convert::next_offset;
use tenure_proto::v1;

use crate::client::lookup::has_label;
use crate::client::operator::{OperatorArgs, context, print_confirm};
use crate::client::reset::{Reset, Targets, earlier_targets};
use crate::client::{Cluster, Ownership};
use crate::error::{Failure, exit};
use crate::input::label::label;
use crate::input::time::unix_ms;
use crate::render::tables::partition_name;
use crate::render::{Table, complain, line, optional, or_dash, shown, some_of, time, when};
use crate::sinks::stored::DatabaseArgs;

/// Reprocess the records handled by selected members, such as a bad release.
#[derive(Debug, Args)]
#[command(after_help = "\
Each partition returns to the first such record. Later records that other members handled are reprocessed too; \
--dry-run counts them. `tenure offsets undo` reverts a replay.

The deferred records and retried letters that a service has handled are found only with its database.

Exit codes: 0 done; 1 refused, or no records match; 3 no response, or some offsets have not moved yet; 8 the \
history of the listed partitions is too short to find all records.

Examples:
  tenure replay billing --label version=1.4.2 --dry-run -r 'wrong tax'")]
pub(crate) struct ReplayArgs {
    /// Name of the group.
    pub(crate) group: String,
    #[command(flatten)]
    pub(crate) owners: OwnersArgs,
    /// Only partitions of this topic. Default: all of the group.
    #[arg(long)]
    pub(crate) topic: Option<String>,
    #[command(flatten)]
    database: DatabaseArgs,
    #[command(flatten)]
    pub(crate) operator: OperatorArgs,
}

/// Whose records are meant: of owners for which all of this is true.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct OwnersArgs {
    /// Select members that had this label. If repeated, all labels must match.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub(crate) labels: Vec<v1::Label>,
    /// Select this member. `tenure history` lists past members.
    #[arg(long)]
    pub(crate) member: Option<String>,
    /// Select members that owned the partition at or after this time: 2026-12-31T23:59:59Z, '3 hours ago' or a Unix
    /// time.
    #[arg(long, value_name = "TIME", value_parser = unix_ms, allow_hyphen_values = true)]
    pub(crate) since: Option<u64>,
    /// Select members that owned the partition at or before this time.
    #[arg(long, value_name = "TIME", value_parser = unix_ms, allow_hyphen_values = true)]
    pub(crate) until: Option<u64>,
}

/// Most partitions that an error names.
const NAMED_MAX: usize = 20;

pub(crate) async fn run(args: &ReplayArgs) -> Result<(), Failure> {
    let cluster = Cluster::new(&args.operator.query);
    let group = cluster.describe(&args.group).await?;
    let mut places = match args.operator.dry_run {
        true => Targets::new(),
        false => earlier_targets(&group, &args.operator),
    };
    // The last part of a request is not full: where it is there, all was asked for.
    let is_whole = !places.len().is_multiple_of(REQUEST_PARTITIONS_MAX);
    let mut found = Vec::new();
    if !is_whole {
        found = find(&cluster, args).await?;
        retried::add_to(&mut found, &cluster, args, &group).await?;
    }
    if found.is_empty() && places.is_empty() {
        let message = format!(
            "{} handled no records, or all of them are reprocessed or pending already\n\
             next: `tenure offsets show {group}` shows offsets that were moved; `tenure history {group} TOPIC/INDEX \
             --wide` shows who handled what, with which labels",
            meant(&args.owners),
            group = args.group
        );
        return Err(Failure::refused(ErrorCode::NothingToDo, message));
    }
    warn_of_running(args, &group);

    for one in &found {
        let (Some(partition), Some(first)) = (one.partition.clone(), one.first_offset) else {
            continue;
        };
        let first = next_offset("first_offset", first)
            .map_err(|error| Failure::failed(error.to_string()))?;
        places.insert(partition, OffsetTarget::BackTo(first));
    }
    let reset = Reset {
        shift: None,
        cluster: &cluster,
        operator: &args.operator,
        group: &args.group,
        names: &[],
        targets: places,
    };

    if args.operator.dry_run {
        would_come_again(&cluster, args, &found, &reset.token(&group).await?);
    } else if !reset.targets.is_empty() {
        if cluster.prints_tables() {
            line(format_args!("replaying the records of {}", shown(&meant(&args.owners))));
        }
        reset.run(&group, &HashMap::new()).await?;
    }
    too_short(&found).map_or(Ok(()), Err)
}

/// A selected member that still runs can receive the records again.
fn warn_of_running(args: &ReplayArgs, group: &v1::DescribeGroupResponse) {
    let OwnersArgs { labels, member, .. } = &args.owners;
    let mut words = vec!["tenure".to_owned(), "drain".to_owned(), args.group.clone()];
    match (member, labels.first()) {
        (Some(member), _) => words.push(member.clone()),
        (None, Some(label)) => {
            words.extend(["--label".to_owned(), format!("{}={}", label.name, label.value)])
        }
        (None, None) => return,
    }

    let running = group.members.iter().filter(|info| {
        !info.draining
            && member.as_ref().is_none_or(|name| *name == info.member)
            && labels.iter().all(|label| has_label(info, label))
    });
    let names = some_of(running.map(|info| &info.member));
    if !names.is_empty()
        && let Ok(drain) = shlex::try_join(words.iter().map(String::as_str))
    {
        complain(format_args!(
            "warning: selected members are still running and may reprocess these records: {names}"
        ));
        complain(format_args!(
            "next: to prevent that, run `{} --wait --reason TEXT` before a replay",
            shown(&drain)
        ));
    }
}

/// Asks until all partitions are told.
async fn find(cluster: &Cluster, args: &ReplayArgs) -> Result<Vec<v1::HandledRecords>, Failure> {
    let OwnersArgs { labels, member, since, until } = &args.owners;
    let mut request = v1::FindRecordsRequest {
        group: args.group.clone(),
        labels: labels.clone(),
        member: member.clone().unwrap_or_default(),
        since_unix_ms: since.unwrap_or(0),
        until_unix_ms: until.unwrap_or(0),
        topic: args.topic.clone().unwrap_or_default(),
        from: None,
    };
    let mut found = Vec::new();
    loop {
        let response = cluster.read(Ownership::find_records, request.clone()).await?;
        found.extend(response.partitions);
        if response.next.is_none() {
            return Ok(found);
        }
        request.from = response.next;
    }
}

/// Whose records are meant, in words.
fn meant(owners: &OwnersArgs) -> String {
    let OwnersArgs { labels, member, since, until } = owners;
    let mut text =
        member.as_ref().map_or_else(|| "members".to_owned(), |one| format!("member {one}"));
    for (at, label) in labels.iter().enumerate() {
        text += if at == 0 { " with " } else { " and " };
        text += &format!("{}={}", label.name, label.value);
    }
    if let Some(since) = since {
        text += &format!(" since {}", time(*since));
    }
    if let Some(until) = until {
        text += &format!(" until {}", time(*until));
    }
    text
}

fn would_come_again(
    cluster: &Cluster,
    args: &ReplayArgs,
    found: &[v1::HandledRecords],
    token: &str,
) {
    let rows = found.iter().map(|one| {
        json!({
            "partition": partition_name(one.partition.as_ref(), &one.topic),
            "to": one.first_offset,
            "records": one.records,
            "records_of_others": one.records_of_others,
            "others": one.others,
            "left_out": one.left_out,
            "known_from": (one.known_from_unix_ms > 0).then(|| time(one.known_from_unix_ms)),
        })
    });
    let json = json!({
        "request_id": context(&args.operator).request_id,
        "dry_run": true,
        "confirm": token,
        "partitions": rows.collect::<Vec<Value>>(),
    });
    cluster.print(json, || {
        let records: u64 = found.iter().filter_map(|one| one.records).sum();
        let is_known = found.iter().all(|one| one.first_offset.is_none() || one.records.is_some());
        line(format_args!(
            "dry run: {}{records} records that {} handled would be reprocessed, and {} that others handled after them; nothing \
             changed",
            if is_known { "" } else { "at least " },
            meant(&args.owners),
            found.iter().map(|one| one.records_of_others).sum::<u64>(),
        ));
        let headings = ["PARTITION", "BACK TO", "RECORDS", "OF OTHERS", "SKIPPED", "KNOWN SINCE", "OTHERS"];
        let mut table = Table::new(&headings).fit(cluster.wide, &[]);
        let some = |count: u64| if count == 0 { "-".to_owned() } else { count.to_string() };
        for one in found {
            let unknown = || if one.first_offset.is_some() { "unknown" } else { "-" }.to_owned();
            let cells = vec![
                partition_name(one.partition.as_ref(), &one.topic),
                optional(one.first_offset),
                one.records.map_or_else(unknown, some),
                some(one.records_of_others),
                some(one.left_out),
                when(one.known_from_unix_ms, cluster.wide),
                or_dash(one.others.join(", ")),
            ];
            table.checked_row(one.known_from_unix_ms > 0, cells);
        }
        table.print();
        line("the records of others grow until the replay is applied, also with --confirm");
        print_confirm(token);
    });
}

/// Names the partitions whose history does not reach back far enough.
fn too_short(found: &[v1::HandledRecords]) -> Option<Failure> {
    let short: Vec<&v1::HandledRecords> =
        found.iter().filter(|one| one.known_from_unix_ms > 0).collect();
    let newest = short.iter().map(|one| one.known_from_unix_ms).max()?;
    let names = short.iter().take(NAMED_MAX);
    let names: Vec<String> =
        names.map(|one| partition_name(one.partition.as_ref(), &one.topic)).collect();
    let more = match short.len() - names.len() {
        0 => String::new(),
        more => format!(" and {more} more, which --dry-run names"),
    };
    let message = format!(
        "the history of {}{more} is too short: such members may have handled older records, which it no longer covers\n\
         next: if none did before that, pass --since {}; if some did, `tenure offsets reset` goes back to any time",
        names.join(", "),
        time(newest)
    );
    Some(Failure::new(exit::HISTORY_TOO_SHORT, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_with_too_short_a_history_are_named_and_end_the_command_with_a_code_of_their_own()
    {
        let found = |index, known_from_unix_ms| v1::HandledRecords {
            partition: Some(v1::Partition { topic_id: "id".to_owned(), index }),
            topic: "orders".to_owned(),
            first_offset: Some(7),
            known_from_unix_ms,
            ..v1::HandledRecords::default()
        };
        assert!(too_short(&[found(0, 0), found(1, 0)]).is_none());
        let Failure { message, exit, .. } =
            too_short(&[found(0, 1_000), found(1, 0), found(2, 2_000)]).unwrap();
        assert!(message.starts_with("the history of orders/0, orders/2 is too short"), "{message}");
        assert!(message.contains("--since 1970-01-01T00:00:02.000Z"), "{message}");
        assert_eq!(exit, exit::HISTORY_TOO_SHORT);
        let many: Vec<v1::HandledRecords> = (0..30).map(|index| found(index, 1)).collect();
        assert!(too_short(&many).unwrap().message.contains("orders/19 and 10 more"));
    }
}
