//! What keeps a partition, a member or a group from running, and what to do about it. Decided here alone, for the
//! program, the page and whoever else asks.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tenure_core::State;
use tenure_core::deadline::Deadline;
use tenure_core::intent::{Intent, IntentId};
use tenure_core::state::{Group, Member, Ownership, PartitionState, Topic};
use tenure_model::limits::SINK_UNREACHABLE_AFTER;
use tenure_model::{GroupId, Home, MemberId, NextOffset, Partition, TopicName};
use tenure_proto::v1;

use super::crashes::{are_recent, crashing_record};
use super::heard::{Heard, committed};
use super::operations::target_text;
use super::wire::count;
use crate::naming::{member_name, partition_name, with_member_names, with_topic_names};

mod backlog;
mod bottleneck;
mod commands;
mod connection;
mod deferrals;
mod failures;
mod former_owner;
mod letters;
mod members;
mod opinions;
mod owned;
mod problem;
mod progress;
mod rollout;
mod skips;
mod unfenced;
mod unserved;
mod verdict;
mod window;
mod work;

use problem::Problem;
pub(super) use verdict::health;

/// From how many owners in a row on that a partition has lost it may be what ends them.
const OWNERS_LOST: usize = 3;

/// How long that is told of, in milliseconds, after the last of them.
pub(super) const OWNERS_LOST_TOLD_MS: u64 = 600_000;

/// One problem, with names and numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Diagnosis {
    problem: Problem,
    /// Orders diagnoses of the same problem: the largest comes first.
    rank: Reverse<u64>,
    /// The conclusion, and then each piece of evidence on its own line.
    cause: String,
    /// One step, and then each alternative on its own line.
    next: String,
    /// The name of the partition that it concerns; empty: no single one.
    partition: String,
    /// The one record that fails, and whether `next` advises to skip it.
    record: Option<(NextOffset, bool)>,
}

impl Diagnosis {
    fn new(problem: Problem, cause: String, next: impl Into<String>) -> Self {
        let (rank, partition) = (Reverse(0), String::new());
        Self { problem, rank, cause, next: next.into(), partition, record: None }
    }

    /// Whether it is temporary or intended.
    pub(super) fn passes(&self) -> bool {
        self.problem >= Problem::LeasesBeforeRestore
    }

    /// Whether the diagnosis of another partition reports its cause.
    pub(super) fn is_consequence(&self) -> bool {
        self.problem == Problem::TurnAwaited
    }

    /// 0 for the most severe problem.
    pub(super) const fn severity(&self) -> u64 {
        self.problem as u64
    }

    pub(super) fn to_wire(&self, group: &Group) -> v1::Diagnosis {
        let cause = with_member_names(group, &self.cause);
        let next = with_member_names(group, &self.next);
        let lines = |text: &str| {
            if text.contains('\n') { text.lines().map(str::to_owned).collect() } else { Vec::new() }
        };

        v1::Diagnosis {
            problem: self.problem.as_str().to_owned(),
            cause: cause.replace('\n', "; "),
            next: next.replace('\n', "; "),
            cause_lines: lines(&cause),
            next_lines: lines(&next),
            passes: self.passes(),
            partition: self.partition.clone(),
            skip_offset: self.record.filter(|(_, skip)| *skip).map(|(record, _)| record.get()),
        }
    }
}

/// A group, and all that is known of it.
#[derive(Clone, Copy)]
pub(super) struct Known<'a> {
    pub(super) state: &'a State,
    pub(super) id: &'a GroupId,
    pub(super) group: &'a Group,
    pub(super) heard: Heard<'a>,
}

impl Known<'_> {
    pub(super) fn of_group(&self) -> Option<Diagnosis> {
        let id = self.id;
        if self.heard.is_disk_full() {
            return Some(Diagnosis::new(
                Problem::DiskFull,
                "the disk of the raft leader is nearly full: offsets and new members are refused"
                    .to_owned(),
                "free disk space there, and writes resume automatically\n`tenure cluster` shows the leader",
            ));
        }
        let Some(halt) = &self.group.halt else {
            let refused = self.heard.refused(id)?;
            let why = with_topic_names(self.state, id, &refused.why);
            return Some(Diagnosis::new(
                Problem::TargetRefused,
                format!("the last {} plans of group {id} were refused: {why}", refused.count),
                format!(
                    "{} shows the intents: remove the conflicting one, or report a bug with the log of the raft leader",
                    self.query("describe", None)
                ),
            ));
        };
        let what = with_topic_names(self.state, id, &halt.what);
        Some(Diagnosis::new(
            Problem::GroupHalted,
            format!("group {id} is halted since entry {}: {what}", halt.index),
            format!(
                "report a bug with the log of the raft leader, then run {}",
                self.change("resume", None, &[])
            ),
        ))
    }

    /// Members that have more to do than others, for longer than need be.
    pub(super) fn of_moves(&self) -> Option<Diagnosis> {
        let (id, load) = (self.id, &self.group.settings.load);
        self.heard.is_held_up(id).then(|| {
            Diagnosis::new(
                Problem::MovesUsedUp,
                format!(
                    "the load of {id} is unbalanced, and its limit of {} moves per minute is reached",
                    load.moves_per_minute
                ),
                "wait, or raise `moves_per_minute` in the service's `load` settings",
            )
        })
    }

    /// A process that is not let into the group.
    pub(super) fn of_refused_join(&self) -> Option<Diagnosis> {
        let refused = self.heard.refused_join(self.id)?;
        Some(Diagnosis::new(
            Problem::JoinRefused,
            format!(
                "{} failed to join group {} {} ago: {}",
                refused.member,
                self.id,
                seconds(refused.ago_ms),
                refused.error
            ),
            "correct the settings of that process and restart it",
        ))
    }

    pub(super) fn of_partition(
        &self,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let name = partition_name(self.state, self.id, partition);
        let diagnosis = self.of_ownership(&name, partition, found);
        let diagnosis = self.of_progress(&name, partition, found, diagnosis);
        let mut diagnosis = self.of_window(&name, partition, found, diagnosis)?;
        diagnosis = self.with_former_owner(&name, partition, found, diagnosis);
        if let Some(owner) = found.ownership.owner() {
            diagnosis = self.with_halt(owner, diagnosis);
        }
        if diagnosis.partition.is_empty() && self.of_group().is_none() {
            diagnosis.partition = name;
        }
        Some(diagnosis)
    }

    fn of_ownership(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        if let Some(seen) = self.state.epoch_not_given(found) {
            let counter = self.state.epoch_counter;
            return Some(Diagnosis::new(
                Problem::EpochAboveCounter,
                format!(
                    "a sink of {name} has seen {seen}, but this cluster has granted none above e{counter}"
                ),
                format!("`tenure raise-epoch-floor {} --reason TEXT`", seen.get()),
            ));
        }
        let topic = self.group.topics.get(&partition.topic_id)?;
        if topic.deleted_at.is_some() && !self.group.is_fenced() {
            return None;
        }
        if let Some(divergence) = &found.divergence
            && found.is_stopped()
            && topic.frozen_by.is_none()
        {
            return Some(self.of_divergence(name, **divergence));
        }
        let diagnosis = match &found.ownership {
            Ownership::Free => {
                self.of_group().or_else(|| self.of_free(name, topic, partition, found))
            }
            Ownership::Held { member, .. } | Ownership::Revoking { member } => self
                .of_owned(name, member, partition, found)
                .or_else(|| self.of_pausing(name, member, partition)),
        };
        let mut diagnosis = self.with_lost_owners(name, partition, found, diagnosis)?;
        if let Some(reset) = found.offset_reset.as_ref().filter(|reset| reset.is_pending()) {
            diagnosis.cause += &match reset.shift {
                Some(shift) => format!("\nits next owner shifts its offset by {shift}"),
                None => format!("\nits next owner resets its offset to {}", target_text(reset.to)),
            };
            diagnosis.next +=
                &format!("\n{} cancels the reset", self.change("offsets undo", Some(name), &[]));
        }
        Some(diagnosis)
    }

    /// Combines `diagnosis` with the recent loss of several owners.
    fn with_lost_owners(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
        diagnosis: Option<Diagnosis>,
    ) -> Option<Diagnosis> {
        match (diagnosis, self.of_lost_owners(name, partition, found)) {
            // The last replica has exited too, so a pause would protect no member.
            (Some(mut empty), Some(lost)) if empty.problem == Problem::NoMembers => {
                empty.cause = format!("{}\n{}", empty.cause, lost.cause);
                empty.next += "\ncheck why the processes of those owners exited";
                Some(empty)
            }
            (diagnosis, lost) => diagnosis.into_iter().chain(lost).min(),
        }
    }

    /// Whether it may be the partition itself that ends its owners.
    fn of_lost_owners(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let lost = self.lost_owners(found)?.into_iter().collect::<Vec<_>>().join(", ");
        let (suspect, undo) = self.crashing_stored_record(partition, found).unwrap_or_default();
        Some(Diagnosis::new(
            Problem::OwnersLost,
            format!("{name} has lost {OWNERS_LOST} owners in a row: {lost}{suspect}"),
            format!(
                "{undo}check why their processes exited\nif a record of this partition crashes them, {} protects the other members\na crash also affects the other partitions of its process\nwithout another loss, this report ends within {} minutes",
                self.change("pause", Some(name), &[]),
                OWNERS_LOST_TOLD_MS / 60_000
            ),
        ))
    }

    /// The last owners, where each of them was lost not long ago.
    fn lost_owners<'f>(&self, found: &'f PartitionState) -> Option<BTreeSet<&'f str>> {
        let lost = self.group.lost_owners(found, OWNERS_LOST)?;
        are_recent(&lost, self.state.now)
            .then(|| lost.iter().map(|grant| grant.member.as_str()).collect())
    }

    fn of_free(
        &self,
        name: &str,
        topic: &Topic,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let (id, group) = (self.id, self.group);
        let diagnosis = |problem, why: String, next: String| {
            Some(Diagnosis::new(problem, format!("{name} has no owner: {why}"), next))
        };
        if group.is_shut(found) {
            let why = format!("the group is fenced{}", self.by(&IntentId::Fence));
            return diagnosis(Problem::PartitionFenced, why, self.lift(&IntentId::Fence));
        }
        if let Some(later) = topic.frozen_by.filter(|_| !group.is_fenced()) {
            let why = format!("its topic was recreated as {later}");
            return diagnosis(
                Problem::TopicReplaced,
                why,
                "nothing: the group reads the new topic".into(),
            );
        }
        let topic_name = &topic.name;
        if let Some(pause) = group.paused_by(partition) {
            if let Some(intent) = group.intents.get(&pause).filter(|found| found.is_automatic()) {
                let again = intent.until.map_or(0, |until| until.since(self.state.time));
                let (suspect, step) = match self.crashing_stored_record(partition, found) {
                    Some((suspect, undo)) => (suspect, undo + "then"),
                    None => (
                        suspects(group, found, self.may_have_had_due_records()),
                        "check why their processes exited\nafter the fix,".to_owned(),
                    ),
                };
                let lift = self.lift(&pause);
                let next = format!("{step} run {lift}\nthe next retry is in {}", seconds(again));
                return diagnosis(Problem::Quarantined, intent.reason.clone() + &suspect, next);
            }
            let why = format!("it is paused{}", self.by(&pause));
            return diagnosis(Problem::PartitionPaused, why, self.lift(&pause));
        }
        let mut subscribers =
            group.members.iter().filter(|(_, member)| member.subscribes_to(topic_name)).peekable();
        let Some((first, _)) = subscribers.peek().copied() else {
            return match (topic.is_resource(partition.topic_id), group.members.is_empty()) {
                (true, _) => None,
                (false, true) if self.heard.refused_join(id).is_some() => self.of_refused_join(),
                (false, true) => diagnosis(
                    Problem::NoMembers,
                    format!("group {id} has no members"),
                    match group.is_fenced() {
                        true => self.change("fence", None, &[("--sink", "NAME=URL")]),
                        false => format!("start a consumer of group {id}"),
                    },
                ),
                (false, false) => diagnosis(
                    Problem::NoSubscriber,
                    format!("no member of group {id} reads {topic_name}"),
                    format!(
                        "start a member that reads it, or remove it with {}",
                        self.change("delete topic", Some(topic_name.as_str()), &[])
                    ),
                ),
            };
        };
        if subscribers.all(|(_, member)| member.draining) {
            let drain = group.drained_by(first).map(IntentId::Drain);
            let by = drain.map_or_else(String::new, |drain| self.by(&drain));
            let why = format!("all members that read {topic_name} are drained{by}");
            let undrain = self.undrain(first).map(|undrain| format!(", or {undrain}"));
            let next = format!("start another{}", undrain.unwrap_or_default());
            return diagnosis(Problem::AllDrained, why, next);
        }
        if let Some(bisection) = group.bisection.as_ref().filter(|_| group.is_withheld(partition)) {
            let (on_trial, withheld) = (bisection.on_trial.len(), bisection.withheld.len());
            let why = format!(
                "it is withheld to find the partition that crashes members\n{on_trial} of {} suspects are granted",
                on_trial + withheld
            );
            let next = format!(
                "check why their processes exited\nit is granted again once the others have run for {}",
                seconds(bisection.trial_ms)
            );
            return diagnosis(Problem::Quarantined, why, next);
        }
        if let Some(wait) = self.until(&Deadline::FormerLeases) {
            let why = format!("leases from before the restore may last {wait}");
            return diagnosis(Problem::LeasesBeforeRestore, why, "wait".into());
        }
        if let Some(incomplete) = self.of_unit(name, topic_name, partition) {
            return Some(incomplete);
        }
        if let Some(failing) = self.of_failed(name, partition, found) {
            return Some(failing);
        }
        let target = group.target.get(&partition);
        if let Some(member) = target
            && group.members.get(member).is_some_and(|record| record.absence.is_some())
        {
            let wait = self.until(&Deadline::Return(member.clone())).unwrap_or_default();
            let why = format!("it is reserved for {member} for {wait}");
            return diagnosis(Problem::MemberAway, why, format!("restart {member}, or wait"));
        }
        if target.is_none() && group.target_epoch == group.epoch {
            return Some(self.of_room(name, topic_name));
        }
        let other = group.units().unit(partition).into_iter().find_map(|part| {
            let owner = group.partitions.get(&part)?.ownership.owner()?;
            (Some(owner) != target).then_some((part, owner))
        });
        if let Some((part, owner)) = other {
            let part = partition_name(self.state, id, part);
            let why = format!("{owner} still has {part}, which is co-partitioned with it");
            return diagnosis(Problem::UnitWaits, why, self.query("why", Some(&part)));
        }
        diagnosis(Problem::PlanDue, "the next plan assigns one".into(), "check again".into())
    }

    /// Why nobody can have a partition of topics that are read together.
    fn of_unit(&self, name: &str, topic: &TopicName, partition: Partition) -> Option<Diagnosis> {
        let (id, group) = (self.id, self.group);
        let together = group.co_partitioned();
        if !together.contains(topic) {
            return None;
        }
        let (count, fewest) = group.unit_count()?;
        let diagnosis = |why: String, next: String| {
            let cause = format!("{name} has no owner: {why}");
            Some(Diagnosis::new(Problem::UnitIncomplete, cause, next))
        };
        if partition.index.get() >= count {
            return diagnosis(
                format!("{topic} is co-partitioned with {fewest}, which has {count} partitions"),
                format!("give {fewest} as many partitions as {topic}"),
            );
        }
        let has_all = |member: &Member| together.iter().all(|topic| member.subscribes_to(topic));
        let names: Vec<&str> = together.iter().map(|topic| topic.as_str()).collect();
        let names = names.join(", ");
        if group.members.values().any(has_all) {
            return None;
        }
        diagnosis(
            format!("no member reads all of {names}, which are co-partitioned"),
            format!("start a member of group {id} that reads them all"),
        )
    }

    /// Why a plan gives a partition to none of the members that read its topic.
    fn of_room(&self, name: &str, topic: &TopicName) -> Diagnosis {
        let group = self.group;
        let able = || {
            let able = group.members.iter().filter(|(_, member)| {
                member.subscribes_to(topic) && !member.draining && member.absence.is_none()
            });
            able.map(|(name, _)| name)
        };
        // Asked for each partition: members are gone through only where there are such intents.
        let has = |kind: fn(&IntentId) -> bool| group.intents.keys().any(kind);
        if has(|id| matches!(id, IntentId::Cordon(_)))
            && let Some(first) = able().next().and_then(|member| group.cordoned_by(member))
            && able().all(|member| group.cordoned_by(member).is_some())
        {
            let cordon = IntentId::Cordon(first);
            let by = self.by(&cordon);
            return Diagnosis::new(
                Problem::AllCordoned,
                format!("{name} has no owner: all members that read {topic} are cordoned{by}"),
                format!("start another, or {}", self.lift(&cordon)),
            );
        }
        let has_caps = has(|id| matches!(id, IntentId::Cap(_)));
        let cap = has_caps
            .then(|| {
                able().find_map(|member| {
                    // The member's own limit may be the lower one.
                    group
                        .cap(member)
                        .filter(|(most, _)| group.partitions_max(member) == Some(*most))
                })
            })
            .flatten();
        let why = format!("{name} has no owner: every member that reads {topic} has reached its");
        let (why, next) = match cap {
            None => (format!("{why} partition limit"), "raise their `partitions_max`".to_owned()),
            Some((most, cap)) => {
                (format!("{why} cap of {most}, set{}", self.by(&cap)), self.lift(&cap))
            }
        };
        Diagnosis::new(Problem::AllFull, why, format!("start another member, or {next}"))
    }

    fn who(&self, name: &MemberId) -> String {
        member_name(self.group, name)
    }

    /// Who made an intent, and why.
    fn by(&self, id: &IntentId) -> String {
        let intent = self.group.intents.get(id);
        let by = |Intent { actor, reason, .. }: &Intent| format!(" by {actor} ({reason})");
        intent.map_or_else(String::new, by)
    }

    /// How long a deadline still runs.
    fn until(&self, deadline: &Deadline) -> Option<String> {
        self.group.deadlines.end(deadline).map(|end| seconds(end.since(self.state.time)))
    }
}

/// Whether one member after the other could not reach a sink. The partition is tried again all the same, ever more
/// rarely, and by each member that may own it.
pub(super) fn is_sink_unreachable(
    group: &Group,
    partition: Partition,
    found: &PartitionState,
) -> bool {
    let Some(failed) = found.failed_acquires.as_ref() else { return false };
    let may_own = |member: &&MemberId| group.may_own(member, partition);
    let members = count(group.members.keys().filter(may_own).count()).max(1);
    failed.last.sink.is_some() && failed.count >= members.min(SINK_UNREACHABLE_AFTER)
}

/// Where the owners of a partition stopped, or else where the last one started.
fn first_unprocessed(found: &PartitionState) -> Option<u64> {
    let mut past = found.past.iter().flat_map(|past| past.grants.iter().rev());
    committed(found, None)
        .or_else(|| past.find_map(|grant| grant.records.first).map(NextOffset::get))
}

/// The end of a quarantine's cause: the records that may be crashing the owners.
fn suspects(group: &Group, found: &PartitionState, may_be_stored: bool) -> String {
    let record = crashing_record(group, found).filter(|_| group.settings.home == Home::Sink);
    let of_topic = match (record, first_unprocessed(found)) {
        (Some(offset), _) => format!(
            "\nthe cause is the record at offset {offset} if the members run a `Service`, and otherwise any record from there on"
        ),
        (None, Some(offset)) => format!(
            "\nthe cause may be any record from offset {offset} on, so do not skip before you have found it"
        ),
        (None, None) => return String::new(),
    };

    let stored = "\nbut if a deferred record or a retried letter was due at the crashes, that is the likelier cause";
    if may_be_stored { of_topic + stored } else { of_topic }
}

fn seconds(ms: u64) -> String {
    format!("{} s", ms.div_ceil(1_000))
}

#[cfg(test)]
mod tests;
