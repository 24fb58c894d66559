//! Sends an offset reset and waits for its result.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde_json::{Value, json};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{OffsetTarget, RequestId};
use tenure_proto::convert::{offset_target, offset_target_to_wire};
use tenure_proto::v1;
use tokio::time::Instant;

use crate::client::operator::{OperatorArgs, context};
use crate::client::{Cluster, Operator};
use crate::error::{Failure, exit};
use crate::render::tables::{partition_name, reset_json};
use crate::render::{Table, line, optional, or_dash};

/// Between two looks at what has come of a reset.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Offsets by topic id and index.
pub(crate) type Found = HashMap<(String, u32), u64>;

/// What is to be moved, and where.
pub(crate) struct Reset {
    pub(crate) partitions: Vec<v1::Partition>,
    /// Without it, and nothing in `each`: back to where it was before the last reset.
    pub(crate) to: Option<OffsetTarget>,
    /// In place of `to`, a place for each partition.
    pub(crate) each: Vec<OffsetTarget>,
}

/// What the request of this name has moved before, and where to. Who repeats it asks for the same, whatever has become of the
/// group since.
pub(crate) fn asked_before(
    group: &v1::DescribeGroupResponse,
    operator: &OperatorArgs,
) -> Vec<(v1::Partition, OffsetTarget)> {
    let Some(request) = &operator.request_id else { return Vec::new() };
    let moved = group.partitions.iter().filter_map(|info| {
        let reset = info.offset_reset.as_ref()?;
        let is_same = RequestId::new(&reset.request_id).is_ok_and(|id| id.whole() == request);
        let to = offset_target("to", &reset.to?).ok().filter(|_| is_same)?;
        Some((info.partition.clone()?, to))
    });
    moved.collect()
}

/// Asks for a reset, in as many parts as it takes.
async fn send(
    cluster: &Cluster,
    operator: &OperatorArgs,
    group: &str,
    reset: &Reset,
) -> Result<v1::OperatorResponse, Failure> {
    let mut sum = v1::OperatorResponse::default();
    // Without partitions there is one part too.
    let parts = reset.partitions.len().div_ceil(REQUEST_PARTITIONS_MAX).max(1);
    for part in 0..parts {
        let partitions = reset.partitions.iter().skip(part * REQUEST_PARTITIONS_MAX);
        let partitions: Vec<_> = partitions.take(REQUEST_PARTITIONS_MAX).cloned().collect();
        let mut context = context(operator);
        if part == 0 {
            sum.request_id.clone_from(&context.request_id);
        } else {
            context.request_id = format!("{}{}{}", context.request_id, RequestId::PART, part + 1);
        }
        let each = reset.each.iter().skip(part * REQUEST_PARTITIONS_MAX).take(partitions.len());
        let request = v1::ResetOffsetsRequest {
            context: Some(context),
            group: group.to_owned(),
            partitions,
            to: reset.to.map(offset_target_to_wire),
            each: each.copied().map(offset_target_to_wire).collect(),
        };
        let response = cluster.change(Operator::reset_offsets, request).await;
        let response = response.map_err(|failure| {
            if part == 0 || operator.dry_run {
                return failure;
            }
            let message = format!(
                "{}\nthe first {} partitions are reset: `tenure offsets undo {group} --reason TEXT` takes that back",
                failure.message,
                sum.moves.len()
            );
            Failure::unknown(message)
        })?;
        sum.moves.extend(response.moves);
        sum.index = response.index;
    }
    Ok(sum)
}

/// Asks for a reset, and tells what comes of it.
pub(crate) async fn ask(
    cluster: &Cluster,
    operator: &OperatorArgs,
    group: &v1::DescribeGroupResponse,
    reset: Reset,
    found: &Found,
) -> Result<(), Failure> {
    let name = group.summary.as_ref().map_or("", |summary| summary.group.as_str());
    let until = Instant::now() + cluster.timeout;
    let response = send(cluster, operator, name, &reset).await?;
    let to = reset.to;
    if operator.dry_run {
        would_move(cluster, group, &response, to, found);
        return Ok(());
    }
    let moved = response.moves.iter().filter_map(|step| step.partition.as_ref());
    let moved: HashSet<(&str, u32)> = moved.map(key).collect();
    let waits =
        |info: &v1::PartitionInfo| info.offset_reset.as_ref().is_some_and(|reset| !reset.done);
    // Nobody gets the partitions for now.
    let is_stuck = |after: &v1::DescribeGroupResponse| {
        let mut waiting = after.partitions.iter().filter(|info| waits(info));
        after.members.is_empty() || waiting.all(|info| info.paused)
    };
    let after = loop {
        let described = cluster.describe(name).await;
        let mut after = described.map_err(|failure| Failure { exit: exit::UNKNOWN, ..failure })?;
        after.partitions.retain(|info| {
            info.partition.as_ref().is_some_and(|partition| moved.contains(&key(partition)))
        });
        // A node that is behind tells of earlier resets.
        let is_new = after.revision >= response.index;
        if (is_new && is_stuck(&after)) || Instant::now() >= until {
            break after;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    };
    let rows: Vec<Value> = after
        .partitions
        .iter()
        .map(|info| {
            json!({
                "partition": partition_name(info.partition.as_ref(), &info.topic),
                "reset": info.offset_reset.as_ref().map(reset_json),
            })
        })
        .collect();
    let json = json!({
        "request_id": response.request_id,
        "dry_run": false,
        "index": response.index,
        "partitions": rows,
    });
    let waiting = after.partitions.iter().filter(|info| waits(info)).count();
    cluster.print(json, || {
        let mut table = Table::new(&["PARTITION", "OFFSET"]);
        for info in &after.partitions {
            let reset = info.offset_reset.as_ref();
            table.row(vec![
                partition_name(info.partition.as_ref(), &info.topic),
                reset.map_or_else(|| "not reset any more".to_owned(), state),
            ]);
        }
        table.print();
        if waiting > 0 {
            let why = if after.members.is_empty() {
                "the group has no members"
            } else if after.summary.as_ref().is_some_and(|summary| summary.fence.is_some()) {
                "the group is fenced"
            } else if is_stuck(&after) {
                "they are paused"
            } else {
                "not done yet"
            };
            line(format_args!(
                "{waiting} of {} wait for an owner: {why}; `tenure offsets show {name}` tells, `tenure offsets undo {name} \
                 --reason TEXT` takes it back",
                after.partitions.len()
            ));
        }
    });
    let stayed = |info: &v1::PartitionInfo| {
        let found = info.offset_reset.as_ref().and_then(|reset| reset.found.filter(|_| reset.done));
        found.is_some_and(|found| found.from == Some(found.to))
    };
    let (message, exit) = if waiting > 0 && !is_stuck(&after) {
        ("not all offsets have moved yet", exit::UNKNOWN)
    } else if matches!(to, Some(OffsetTarget::Past(_))) && after.partitions.iter().any(stayed) {
        ("no record was left out: the partition does not stand there", exit::FAILED)
    } else {
        return Ok(());
    };
    Err(Failure { message: message.to_owned(), exit })
}

fn key(partition: &v1::Partition) -> (&str, u32) {
    (&partition.topic_id, partition.index)
}

/// One line of a dry run.
struct Planned<'a> {
    partition: String,
    at: Option<u64>,
    to: String,
    /// What that is now, where somebody looked.
    offset: Option<u64>,
    member: &'a str,
}

impl Planned<'_> {
    /// How many records would come again, or never.
    fn difference(&self) -> Option<String> {
        let (at, offset) = (self.at?, self.offset?);
        match offset.abs_diff(at) {
            0 => None,
            count if offset < at => Some(format!("{count} come again")),
            count => Some(format!("{count} left out")),
        }
    }
}

/// Tells where the offsets are that would move, and who would be asked.
fn would_move(
    cluster: &Cluster,
    group: &v1::DescribeGroupResponse,
    response: &v1::OperatorResponse,
    to: Option<OffsetTarget>,
    found: &Found,
) {
    let info_of = |planned: &v1::PlannedMove| {
        group.partitions.iter().find(|info| info.partition == planned.partition)
    };
    let to = |info: Option<&v1::PartitionInfo>| match to {
        Some(to) => to.to_string(),
        None => info
            .and_then(|info| info.offset_reset.as_ref()?.found?.from)
            .map_or_else(|| "where it is".to_owned(), |from| from.to_string()),
    };
    let planned = response.moves.iter().map(|planned| {
        let (info, wanted) = (info_of(planned), planned.partition.as_ref());
        Planned {
            partition: partition_name(wanted, &planned.topic),
            at: info.and_then(|info| info.committed.or(info.position)),
            to: to(info),
            offset: wanted.and_then(|one| found.get(&(one.topic_id.clone(), one.index)).copied()),
            member: planned.from_member.as_str(),
        }
    });
    let planned: Vec<Planned<'_>> = planned.collect();
    let json = planned.iter().map(|Planned { partition, at, to, offset, member }| {
        json!({ "partition": partition, "at": at, "to": to, "to_offset": offset, "member": member })
    });
    let json = json!({
        "request_id": response.request_id,
        "dry_run": true,
        "index": response.index,
        "partitions": json.collect::<Vec<_>>(),
    });
    cluster.print(json, || {
        line(format_args!("dry run: {} offsets would move, nothing changed", planned.len()));
        let headings = ["PARTITION", "AT", "TO", "OFFSET", "RECORDS", "OWNER"];
        let mut table = Table::new(&headings).fit(cluster.wide, &[]);
        for one in planned {
            table.row(vec![
                one.partition.clone(),
                optional(one.at),
                one.to.clone(),
                optional(one.offset),
                optional(one.difference()),
                or_dash(one.member),
            ]);
        }
        table.print();
    });
}

fn target(reset: &v1::OffsetReset) -> String {
    let to = offset_target("to", &reset.to.unwrap_or_default());
    to.map_or_else(|_| "?".to_owned(), |to| to.to_string())
}

pub(crate) fn state(reset: &v1::OffsetReset) -> String {
    let from = |from: Option<u64>| from.map_or_else(|| "none".to_owned(), |from| from.to_string());
    match (&reset.found, reset.done) {
        (Some(found), true) => format!("{} to {}", from(found.from), found.to),
        _ => format!("waits to go to {}", target(reset)),
    }
}
