//! Sends an offset reset, waits for it and prints the result.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use serde_json::{Value, json};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{ErrorCode, NextOffset, OffsetTarget, RequestId};
use tenure_proto::convert::{offset_target, offset_target_to_wire};
use tenure_proto::v1;
use tokio::time::Instant;

use crate::client::home::may_have_rows;
use crate::client::operator::{OperatorArgs, context, print_confirm};
use crate::client::{Cluster, Operator};
use crate::error::Failure;
use crate::render::reset::{Effect, Move, reset_state, target_text};
use crate::render::tables::{name_of, reset_json};
use crate::render::{Table, complain, count, line, optional, or_dash, skip, some_of};

type Group = v1::DescribeGroupResponse;

/// The target of each partition.
pub(crate) type Targets = HashMap<v1::Partition, OffsetTarget>;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long the release of a partition can extend the default timeout. The drain deadline normally ends it much sooner.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(300);

/// From this duration on, the command explains that it waits for a release.
const SLOW_RELEASE: Duration = Duration::from_secs(2);

/// One reset request.
pub(crate) struct Reset<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) operator: &'a OperatorArgs,
    pub(crate) group: &'a str,
    /// The topics and partitions to poll for the result. Empty: the whole group.
    pub(crate) names: &'a [String],
    /// Empty: revert the last reset of `names`, or of the group.
    pub(crate) targets: Targets,
    /// Set if the owners are to move each offset by this much. `targets` are then estimates.
    pub(crate) shift: Option<i64>,
}

/// The targets that an earlier request with the same ID set. A retry sends the same ones, although the offsets have moved.
pub(crate) fn earlier_targets(group: &Group, operator: &OperatorArgs) -> Targets {
    let Some(request) = &operator.request_id else { return Targets::new() };
    let moved = group.partitions.iter().filter_map(|info| {
        let reset = info.offset_reset.as_ref()?;
        let is_same = RequestId::new(&reset.request_id).is_ok_and(|id| id.whole() == request);
        let to = offset_target("to", &reset.to?).ok().filter(|_| is_same)?;
        Some((info.partition.clone()?, to))
    });
    moved.collect()
}

impl Reset<'_> {
    /// Applies the reset, or previews it. `resolved` holds the target offsets that were looked up in Kafka.
    pub(crate) async fn run(
        &self,
        before: &Group,
        resolved: &HashMap<v1::Partition, u64>,
    ) -> Result<(), Failure> {
        let response = self.send(&self.partitions(before)).await?;
        if self.operator.dry_run {
            self.print_preview(before, &response, resolved);
            return Ok(());
        }

        let after = self.wait(&response).await?;
        self.print_result(&after, &response);
        if self.targets.is_empty() {
            warn_of_cleared(before, &after);
        }

        if after.partitions.iter().any(is_pending) && obstacle(&after).is_none() {
            return Err(Failure::unknown("not all offsets have moved yet"));
        }
        if self.is_skip()
            && after.partitions.iter().map(moved).any(|one| one.to.is_some() && one.from == one.to)
        {
            return Err(Failure::failed(
                "no record was skipped: the partition is not at that offset",
            ));
        }
        self.check_finished_are_repeated(before, &after)
    }

    /// Sends a dry run, and returns its token. It is empty without targets, and for a caller who may only observe.
    pub(crate) async fn token(&self, before: &Group) -> Result<String, Failure> {
        if self.targets.is_empty() {
            return Ok(String::new());
        }

        match self.send(&self.partitions(before)).await {
            Err(failure) if failure.has_code(ErrorCode::PermissionDenied) => Ok(String::new()),
            result => Ok(result?.confirm),
        }
    }

    /// Only a backward move repeats the records that are finished beyond an offset, and a log's start allows none.
    fn check_finished_are_repeated(&self, before: &Group, after: &Group) -> Result<(), Failure> {
        let with_finished = before.partitions.iter().filter(|info| info.finished_count > 0);
        let with_finished: HashSet<_> = with_finished.map(|info| &info.partition).collect();

        let is_kept = |info: &&v1::PartitionInfo| {
            let Move { from, to, .. } = moved(info);
            let goes_back = match info.partition.as_ref().and_then(|at| self.targets.get(at)) {
                Some(OffsetTarget::BackTo(target)) => Some(target.get()) <= from,
                Some(OffsetTarget::Earliest) => true,
                Some(_) | None => false,
            };
            goes_back && from.is_some() && from == to && with_finished.contains(&info.partition)
        };
        let names = some_of(after.partitions.iter().filter(is_kept).map(name_of));
        if names.is_empty() {
            return Ok(());
        }

        Err(Failure::failed(format!(
            "the offset of {names} is at the start of the log, so the records that are finished beyond it are not reprocessed"
        ))
        .next("fix or skip the record at that offset, and then repeat this command"))
    }

    fn partitions(&self, before: &Group) -> Vec<v1::Partition> {
        let mut partitions: Vec<v1::Partition> =
            if self.targets.is_empty() && !self.names.is_empty() {
                before.partitions.iter().filter_map(|info| info.partition.clone()).collect()
            } else {
                self.targets.keys().cloned().collect()
            };
        partitions.sort_by(|a, b| (&a.topic_id, a.index).cmp(&(&b.topic_id, b.index)));
        partitions
    }

    fn is_skip(&self) -> bool {
        matches!(self.common_target(), Some(OffsetTarget::Past(_)))
    }

    fn common_target(&self) -> Option<OffsetTarget> {
        let first = *self.targets.values().next().filter(|_| self.shift.is_none())?;
        self.targets.values().all(|to| *to == first).then_some(first)
    }

    /// Sends the request in as many parts as its size requires.
    async fn send(&self, partitions: &[v1::Partition]) -> Result<v1::OperatorResponse, Failure> {
        let mut parts = partitions.chunks(REQUEST_PARTITIONS_MAX);
        let mut sum = self.send_part(1, parts.next().unwrap_or_default()).await?;

        for (number, part) in (2..).zip(parts) {
            let response = match self.send_part(number, part).await {
                Ok(response) => response,
                Err(failure) if self.operator.dry_run => return Err(failure),
                Err(failure) => {
                    let (message, done) = (failure.message, sum.moves.len());
                    return Err(Failure::unknown(format!(
                        "{message}\nthe first {done} partitions are reset: {}",
                        self.undo_hint()
                    )));
                }
            };
            sum.moves.extend(response.moves);
            sum.index = response.index;
            // A token covers one request.
            sum.confirm.clear();
        }
        Ok(sum)
    }

    async fn send_part(
        &self,
        number: usize,
        partitions: &[v1::Partition],
    ) -> Result<v1::OperatorResponse, Failure> {
        let mut context = context(self.operator);
        if number > 1 {
            context.request_id += &format!("{}{number}", RequestId::PART);
        }

        let targets = partitions.iter().filter_map(|partition| self.targets.get(partition));
        let request = v1::ResetOffsetsRequest {
            context: Some(context),
            group: self.group.to_owned(),
            partitions: partitions.to_vec(),
            to: None,
            each: targets.copied().map(offset_target_to_wire).collect(),
            shift: self.shift,
        };
        self.cluster.change(Operator::reset_offsets, request).await
    }

    /// Polls until no further offset can move or the timeout passes. Returns the group with the affected partitions.
    async fn wait(&self, response: &v1::OperatorResponse) -> Result<Group, Failure> {
        let started = Instant::now();
        let mut deadline = started + self.cluster.timeout;
        let mut is_explained = false;
        let affected: HashSet<_> = response.moves.iter().map(|step| &step.partition).collect();

        loop {
            let described = self.cluster.describe_named(self.group, self.names).await;
            let mut after = described.map_err(|failure| Failure::unknown(failure.message))?;
            after.partitions.retain(|info| affected.contains(&info.partition));

            // An operator skips a record whose call hangs, which lasts longer than the default timeout.
            let revoking = some_of(after.partitions.iter().filter(awaits_release).map(name_of));
            let may_extend =
                self.operator.query.timeout_ms.is_none() && started.elapsed() < RELEASE_TIMEOUT;
            if may_extend && !revoking.is_empty() {
                deadline = Instant::now() + self.cluster.timeout;
            }
            if !is_explained && !revoking.is_empty() && started.elapsed() >= SLOW_RELEASE {
                complain(format_args!(
                    "waiting for the release of {revoking}; a call that hangs is cancelled at the drain deadline, by default after 30 s"
                ));
                is_explained = true;
            }

            // A node that is behind reports earlier resets.
            let is_current = after.revision >= response.index;
            let is_settled = !after.partitions.iter().any(is_pending) || obstacle(&after).is_some();
            let is_late = Instant::now() >= deadline;
            if is_current && (is_settled || is_late) {
                return Ok(after);
            }
            if is_late {
                return Err(Failure::unknown(
                    "the reset was accepted, but the responding node is behind",
                )
                .next(format!("`tenure offsets show {}`", self.group)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn undo_hint(&self) -> String {
        format!("`tenure offsets undo {} --reason TEXT` reverts the reset", self.group)
    }

    fn json(&self, response: &v1::OperatorResponse, effect: &Effect) -> Value {
        json!({
            "request_id": response.request_id,
            "dry_run": self.operator.dry_run,
            "confirm": response.confirm,
            "index": response.index,
            "target": self.common_target().map(target_text),
            "records": effect.json(),
        })
    }

    fn print_result(&self, after: &Group, response: &v1::OperatorResponse) {
        let effect = Effect::of(after.partitions.iter().map(moved));
        let rows = after.partitions.iter().map(|info| {
            json!({ "partition": name_of(info), "reset": info.offset_reset.as_ref().map(reset_json) })
        });

        self.cluster.print_rows(self.json(response, &effect), "partitions", rows, || {
            if let Some(to) = self.common_target() {
                line(format_args!("target: {}", target_text(to)));
            }

            let mut table = Table::new(&["PARTITION", "OFFSET", "RECORDS"]);
            for info in &after.partitions {
                let state = info
                    .offset_reset
                    .as_ref()
                    .map_or_else(|| "reset cancelled".to_owned(), reset_state);
                table.row(vec![name_of(info), state, moved(info).cell()]);
            }
            table.print_excerpt(self.cluster.wide);
            line(&effect);
            if self.is_skip() {
                after
                    .partitions
                    .iter()
                    .filter_map(|info| skip::result(self.group, info, may_have_rows(after)))
                    .for_each(line);
            }

            let pending = after.partitions.iter().filter(|info| is_pending(info)).count();
            if pending > 0 {
                let why = obstacle(after).unwrap_or(
                    "the owners have not applied it yet; a running call can delay that until the drain deadline",
                );
                line(format_args!(
                    "pending for {pending} of {}: {why}",
                    count(after.partitions.len(), "partition")
                ));
                line(format_args!(
                    "next: `tenure offsets show {}` shows the progress; {}",
                    self.group,
                    self.undo_hint()
                ));
            }
        });
    }

    fn print_preview(
        &self,
        before: &Group,
        response: &v1::OperatorResponse,
        resolved: &HashMap<v1::Partition, u64>,
    ) {
        let affected: HashSet<_> = response.moves.iter().map(|step| &step.partition).collect();
        let planned: Vec<Planned<'_>> = before
            .partitions
            .iter()
            .filter(|info| affected.contains(&info.partition))
            .filter_map(|info| self.plan(info, resolved))
            .collect();
        let effect = Effect::of(planned.iter().map(Planned::as_move));

        let has_database = may_have_rows(before);
        let is_passed = planned.iter().all(|one| one.at == one.offset);
        let is_ahead = planned.iter().any(|one| match (one.at, one.to) {
            (Some(at), Some(OffsetTarget::Past(record))) => at < record.get(),
            _ => false,
        });
        let would_keep = skip::would_keep(before, has_database);
        let mut head = self.json(response, &effect);
        if self.is_skip() {
            head["kept"] = json!(would_keep);
        }

        self.cluster.print_rows(head, "partitions", planned.iter().map(Planned::json), || {
            line(format_args!(
                "dry run: {} would move, nothing changed",
                count(planned.len(), "offset")
            ));

            let mut table = Table::new(&["PARTITION", "AT", "TO", "OFFSET", "RECORDS", "OWNER"])
                .fit(self.cluster.wide, &[]);
            for one in &planned {
                table.row(one.cells());
            }
            table.print_excerpt(self.cluster.wide);

            line(&effect);
            if !self.is_skip() {
                line("these counts change until the owners apply the reset, also with --confirm");
            }
            if self.common_target() == Some(OffsetTarget::Latest) {
                line("records that arrive until you run the command are skipped too; to prevent that, pause the group and give an offset");
            }
            if resolved.is_empty() && matches!(self.common_target(), Some(OffsetTarget::At(_))) {
                line("an offset outside the log becomes its nearer end; --kafka BROKERS checks that");
            }
            if self.is_skip() && is_passed {
                line("no record would be skipped: the partition has passed that offset");
            } else if is_ahead {
                line("the skip would be refused: it takes only the oldest unfinished record, at the partition's offset");
            } else if self.is_skip() {
                line(skip::preview(before, has_database));
            } else if self.targets.is_empty() && has_database {
                planned
                    .iter()
                    .filter_map(|one| skip::instead_of_undo(self.group, one.info))
                    .for_each(line);
            }
            if planned.iter().any(|one| one.to.is_some() && one.offset.is_none()) {
                line("next: add --kafka BROKERS to look up the target offsets");
            }
            print_confirm(&response.confirm);
        });
    }

    fn plan<'a>(
        &self,
        info: &'a v1::PartitionInfo,
        resolved: &HashMap<v1::Partition, u64>,
    ) -> Option<Planned<'a>> {
        let partition = info.partition.as_ref()?;
        let at = info.committed;
        let to = self.targets.get(partition).copied().or_else(|| undo_target(info));

        let estimate = match to {
            None => at,
            Some(OffsetTarget::At(to)) => Some(to.get().min(info.end_offset.unwrap_or(u64::MAX))),
            Some(OffsetTarget::BackTo(to)) => Some(to.get().min(at.unwrap_or(u64::MAX))),
            // The record has succeeded since its failure was reported. A skip never moves the offset back.
            Some(OffsetTarget::Past(record)) => at.max(Some(record.get() + 1)),
            Some(OffsetTarget::Latest) => info.end_offset,
            Some(OffsetTarget::Earliest | OffsetTarget::Since(_)) => None,
        };
        let offset = resolved.get(partition).copied().or(estimate);

        // A time or `earliest` that was not looked up is taken to lie before the offset.
        let goes_back = at.is_some() && offset < at && to != Some(OffsetTarget::Latest);
        let is_truncated =
            info.diagnosis.as_ref().is_some_and(|found| found.problem == "log-diverged");
        let repeated_count = match &info.offset_reset {
            _ if goes_back || is_truncated => info.finished_count,
            // The undo of a backward reset restores the offset, but not what was finished beyond it.
            Some(undone) if self.targets.is_empty() => undone
                .cleared_count
                .saturating_sub(if offset == at { info.finished_count } else { 0 }),
            Some(_) | None => 0,
        };
        Some(Planned { info, at, to, offset, repeated_count })
    }
}

/// An undo that moves an offset forward again does not restore what was finished beyond it.
fn warn_of_cleared(before: &Group, after: &Group) {
    let forward = after.partitions.iter().filter(|info| moved(info).from <= moved(info).to);
    let forward: HashSet<_> = forward.map(|info| &info.partition).collect();
    let undone = before.partitions.iter().filter(|info| forward.contains(&info.partition));
    let cleared = undone.filter_map(|info| Some(info.offset_reset.as_ref()?.cleared_count));

    let cleared_count = cleared.fold(0, u64::saturating_add);
    if cleared_count > 0 {
        complain(format_args!(
            "warning: the undo does not keep {} from being repeated, which parallel keys had finished before the reset",
            count(cleared_count, "record")
        ));
    }
}

fn undo_target(info: &v1::PartitionInfo) -> Option<OffsetTarget> {
    let from = info.offset_reset.as_ref()?.found?.from?;
    NextOffset::new(from).ok().map(OffsetTarget::At)
}

fn is_pending(info: &v1::PartitionInfo) -> bool {
    info.offset_reset.as_ref().is_some_and(|reset| !reset.done)
}

fn awaits_release(info: &&v1::PartitionInfo) -> bool {
    is_pending(info) && info.state() == v1::OwnershipState::Revoking
}

/// What a completed reset has done.
fn moved(info: &v1::PartitionInfo) -> Move {
    match info.offset_reset {
        Some(v1::OffsetReset { done: true, found: Some(found), cleared_count, .. }) => {
            Move { from: found.from, to: Some(found.to), repeated_count: cleared_count }
        }
        Some(_) | None => Move::default(),
    }
}

/// Why the pending resets cannot proceed.
fn obstacle(group: &Group) -> Option<&'static str> {
    if group.members.is_empty() {
        Some("the group has no members")
    } else if group.summary.as_ref().is_some_and(|summary| summary.fence.is_some()) {
        Some("the group is fenced")
    } else {
        let mut pending = group.partitions.iter().filter(|info| is_pending(info));
        pending.all(|info| info.paused).then_some("they are paused")
    }
}

/// One row of a dry run.
struct Planned<'a> {
    info: &'a v1::PartitionInfo,
    at: Option<u64>,
    /// `None` cancels a pending reset.
    to: Option<OffsetTarget>,
    offset: Option<u64>,
    repeated_count: u64,
}

impl Planned<'_> {
    const fn as_move(&self) -> Move {
        Move { from: self.at, to: self.offset, repeated_count: self.repeated_count }
    }

    fn json(&self) -> Value {
        json!({
            "partition": name_of(self.info),
            "at": self.at,
            "to": self.to.map_or_else(|| "where it is".to_owned(), |to| to.to_string()),
            "to_offset": self.offset,
            "member": self.info.member,
        })
    }

    fn cells(&self) -> Vec<String> {
        vec![
            name_of(self.info),
            optional(self.at),
            self.to.map_or_else(|| "unchanged".to_owned(), target_text),
            optional(self.offset),
            self.as_move().cell(),
            or_dash(&self.info.member),
        ]
    }
}
