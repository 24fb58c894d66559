//! What keeps a partition, a member or a group from running, and what to do about it. Decided here alone, for the
//! program, the page and whoever else asks.

use std::collections::BTreeSet;

use tenure_core::State;
use tenure_core::command::ReleaseReason;
use tenure_core::deadline::Deadline;
use tenure_core::event::FreeCause;
use tenure_core::history::PastGrant;
use tenure_core::intent::{Intent, IntentId, Scope, Selector};
use tenure_core::reset::OffsetReset;
use tenure_core::state::{Group, Member, Ownership, PartitionState, Topic};
use tenure_model::limits::SINK_UNREACHABLE_AFTER;
use tenure_model::{GroupId, MemberId, Partition, TopicName};
use tenure_proto::v1;

use super::heard::{Heard, held_by};
use super::wire::count;
use crate::leader::member_status::{Held, Phase};
use crate::naming::{partition_name, with_topic_names};

mod legacy;
mod members;
mod problem;

use problem::Problem;

/// From how many owners in a row on that a partition has lost it may be what ends them.
const OWNERS_LOST: usize = 3;

/// How long that is told of, in milliseconds, after the last of them.
const OWNERS_LOST_TOLD_MS: u64 = 600_000;

/// Partitions that a list of groups looks at, of each group.
const LOOKED_AT: usize = 100;

/// One problem, with names and numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Diagnosis {
    problem: Problem,
    cause: String,
    next: String,
}

impl Diagnosis {
    fn new(problem: Problem, cause: String, next: impl Into<String>) -> Self {
        Self { problem, cause, next: next.into() }
    }

    /// Says also that an operator waits for the offset to be moved.
    fn with_reset(mut self, group: &GroupId, name: &str, reset: &OffsetReset) -> Self {
        self.cause += &format!("; its next owner resets its offset to {}", reset.to);
        self.next +=
            &format!("; `tenure offsets undo {group} {name} --reason TEXT` takes the reset back");
        self
    }

    pub(super) fn to_wire(&self) -> v1::Diagnosis {
        v1::Diagnosis {
            problem: self.problem.as_str().to_owned(),
            cause: self.cause.clone(),
            next: self.next.clone(),
            passes: self.problem >= Problem::LeasesBeforeRestore,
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
                "make room there, it goes on by itself; `tenure cluster` shows which node leads",
            ));
        }
        let Some(halt) = &self.group.halt else {
            let refused = self.heard.refused(id)?;
            let why = with_topic_names(self.state, id, &refused.why);
            return Some(Diagnosis::new(
                Problem::TargetRefused,
                format!("the last {} plans of group {id} were refused: {why}", refused.count),
                format!(
                    "`tenure describe {id}` shows the intents: lift the one in question, or report it with the log of the raft leader"
                ),
            ));
        };
        let what = with_topic_names(self.state, id, &halt.what);
        Some(Diagnosis::new(
            Problem::GroupHalted,
            format!("group {id} is halted since entry {}: {what}", halt.index),
            format!(
                "report it with the log of the raft leader, then `tenure resume {id} --reason TEXT`"
            ),
        ))
    }

    /// The gravest problem, as far as a look at a few partitions tells: for lists of many groups.
    pub(super) fn at_a_glance(&self) -> Option<Diagnosis> {
        let group = self.group;
        // Its consumers may have ended for good.
        if group.members.is_empty() {
            return self.of_group().or_else(|| self.of_refused_join());
        }
        let looked = |partition| {
            let found = group.partitions.get(&partition)?;
            self.of_partition(partition, found)
        };
        // Failures first: of what only does not run there may be many for one good reason.
        let (mut failed, mut suspects) = (Vec::new(), Vec::new());
        for (partition, found) in &group.partitions {
            let may_be_wrong = || {
                !found.runs() || found.preparation.is_some() || self.lost_owners(found).is_some()
            };
            if found.failed_acquires.is_some() {
                failed.push(*partition);
            } else if suspects.len() < LOOKED_AT && may_be_wrong() {
                suspects.push(*partition);
            }
            if failed.len() == LOOKED_AT {
                break;
            }
        }
        let suspects = group.quarantined().take(LOOKED_AT).chain(failed).chain(suspects);
        let members = group.members.iter();
        let wrong = members.clone().filter_map(|(name, _)| self.heard.report(self.id, name));
        let wrong = wrong
            .flat_map(|report| report.held.iter())
            .filter(|held| !held.error.is_empty() || held.is_stalled(self.heard.stalled_after_ms));
        let wrong = wrong.map(|held| held.partition).take(LOOKED_AT);
        let of_members = members.filter_map(|(name, member)| self.of_member(name, member));
        let all = suspects.chain(wrong).filter_map(looked).chain(of_members);
        let all = all.chain(self.of_refused_join()).chain(self.of_moves());
        self.of_group().or_else(|| all.min())
    }

    /// Members that have more to do than others, for longer than need be.
    pub(super) fn of_moves(&self) -> Option<Diagnosis> {
        let (id, load) = (self.id, &self.group.settings.load);
        self.heard.is_held_up(id).then(|| {
            Diagnosis::new(
                Problem::MovesUsedUp,
                format!(
                    "members of {id} are not evenly loaded, and the {} moves a minute that it may make for that are used up",
                    load.moves_per_minute
                ),
                "wait: it goes on by itself; with a higher `moves_per_minute` in the `load` of its service it is done sooner",
            )
        })
    }

    /// A process that is not let into the group.
    pub(super) fn of_refused_join(&self) -> Option<Diagnosis> {
        let refused = self.heard.refused_join(self.id)?;
        Some(Diagnosis::new(
            Problem::JoinRefused,
            format!(
                "{} was not let into group {} {} ago: {}",
                refused.member,
                self.id,
                seconds(refused.ago_ms),
                refused.error
            ),
            "change the settings of that process as the message says, and start it again",
        ))
    }

    pub(super) fn of_partition(
        &self,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let name = partition_name(self.state, self.id, partition);
        if let Some(seen) = self.state.epoch_not_given(found) {
            let counter = self.state.epoch_counter;
            return Some(Diagnosis::new(
                Problem::EpochAboveCounter,
                format!(
                    "a sink of {name} has seen {seen}, this cluster has given none above e{counter}"
                ),
                format!("`tenure raise-epoch-floor {} --reason TEXT`", seen.get()),
            ));
        }
        let topic = self.group.topics.get(&partition.topic_id)?;
        let diagnosis = match &found.ownership {
            Ownership::Free => {
                self.of_group().or_else(|| self.of_free(&name, topic, partition, found))
            }
            Ownership::Held { member, .. } | Ownership::Revoking { member } => {
                self.of_owned(&name, member, partition, found)
            }
        };
        let diagnosis = diagnosis.into_iter().chain(self.of_lost_owners(&name, found)).min();
        diagnosis.map(|diagnosis| match &found.offset_reset {
            Some(reset) if reset.is_pending() => diagnosis.with_reset(self.id, &name, reset),
            Some(_) | None => diagnosis,
        })
    }

    /// Whether it may be the partition itself that ends its owners.
    fn of_lost_owners(&self, name: &str, found: &PartitionState) -> Option<Diagnosis> {
        let lost = self.lost_owners(found)?.into_iter().collect::<Vec<_>>().join(", ");
        Some(Diagnosis::new(
            Problem::OwnersLost,
            format!("{name} has lost {OWNERS_LOST} owners in a row: {lost}"),
            format!(
                "look at how their processes ended; if a record ends them, `tenure pause {} {name} --reason TEXT` keeps it \
                 from the others",
                self.id
            ),
        ))
    }

    /// The last owners, where each of them was lost not long ago.
    fn lost_owners<'f>(&self, found: &'f PartitionState) -> Option<BTreeSet<&'f str>> {
        let lost = found.lost_owners(OWNERS_LOST)?;
        let is_recent = |grant: &&PastGrant| {
            self.state.now.0.saturating_sub(grant.ended.time.0) < OWNERS_LOST_TOLD_MS
        };
        let is_told = lost.iter().all(is_recent);
        is_told.then(|| lost.iter().map(|grant| grant.member.as_str()).collect())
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
            let why = format!("its topic was created anew as {later}");
            return diagnosis(Problem::TopicReplaced, why, "nothing: the new one is read".into());
        }
        let topic_name = &topic.name;
        if let Some(pause) = group.paused_by(partition) {
            if let Some(found) = group.intents.get(&pause).filter(|found| found.is_automatic()) {
                let again = found.until.map_or(0, |until| until.since(self.state.time));
                let next = format!(
                    "look at how their processes ended; once that is mended, {}; it is tried again in {}",
                    self.lift(&pause),
                    seconds(again)
                );
                return diagnosis(Problem::Quarantined, found.reason.clone(), next);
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
                        true => format!("`tenure fence {id} --sink NAME=URL --reason TEXT`"),
                        false => format!("start a consumer of group {id}"),
                    },
                ),
                (false, false) => diagnosis(
                    Problem::NoSubscriber,
                    format!("no member of group {id} reads {topic_name}"),
                    format!(
                        "start a member that reads it; if nobody is to, `tenure delete topic {id} {topic_name} \
                         --reason TEXT`"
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
        if let Some(wait) = self.until(&Deadline::FormerLeases) {
            let why = format!("leases from before the restore may last {wait}");
            return diagnosis(Problem::LeasesBeforeRestore, why, "wait".into());
        }
        if let Some(too_old) = self.of_legacy_members(name, topic_name, partition, found) {
            return Some(too_old);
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
            let why = format!("it is kept {wait} for the return of {member}");
            return diagnosis(Problem::MemberAway, why, format!("start {member} again, or wait"));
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
            let why = format!("{owner} still has {part}, which is read together with it");
            return diagnosis(Problem::UnitWaits, why, format!("`tenure why {id} {part}`"));
        }
        diagnosis(Problem::PlanDue, "the next plan gives it one".into(), "look again".into())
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
                format!("{topic} is read together with {fewest}, which has {count} partitions"),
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
            format!("no member reads all of {names}, which are read together"),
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
        let why = format!("{name} has no owner: every member that reads {topic} has all that it");
        let (why, next) = match cap {
            None => (format!("{why} takes"), "raise `partitions_max` of those there".to_owned()),
            Some((most, cap)) => {
                (format!("{why} may have, {most} by the cap{}", self.by(&cap)), self.lift(&cap))
            }
        };
        Diagnosis::new(Problem::AllFull, why, format!("start another member, or {next}"))
    }

    /// Why nobody could acquire it since it last ran.
    fn of_failed(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let failed = found.failed_acquires.as_ref()?;
        let (count, error) = (failed.count, &failed.last.error);
        let again = match self.until(&Deadline::Backoff(partition)) {
            Some(wait) => format!("it is tried again in {wait}"),
            None => "it is being tried again".to_owned(),
        };
        if found.freed_by == Some(FreeCause::Released(ReleaseReason::HandlerFailed)) {
            return Some(Diagnosis::new(
                Problem::HandlerFails,
                format!("{name} does not run: its handler failed: {error}"),
                format!("mend the handler, or {}; {again}", self.skip(name)),
            ));
        }
        let sink = failed.last.sink.as_ref();
        Some(match sink.filter(|_| is_sink_unreachable(self.group, partition, found)) {
            Some(sink) => Diagnosis::new(
                Problem::SinkUnreachable,
                format!(
                    "{name} does not run: no member can register at the sink {sink}: {}",
                    // The SDK names the sink too.
                    error.strip_prefix(&format!("sink {sink}: ")).unwrap_or(error)
                ),
                format!("mend the sink {sink}; {again}"),
            ),
            None => Diagnosis::new(
                Problem::AcquireFails,
                format!("{name} does not run: {count} acquires failed in a row: {error}"),
                format!("mend what the error names; {again}"),
            ),
        })
    }

    fn of_owned(
        &self,
        name: &str,
        owner: &MemberId,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let id = self.id;
        if let Some(silent) = self.of_silent(owner) {
            return Some(silent);
        }
        let report = self.heard.report(id, owner);
        let held = report.and_then(|report| held_by(report, partition, found));
        let phase = held.as_ref().map_or_else(String::new, |Held { phase, phase_ms, .. }| {
            format!(", {} for {}", phase.as_str(), seconds(*phase_ms))
        });
        let most = |deadline| {
            let wait = self.until(&deadline).unwrap_or_else(|| "moments".to_owned());
            format!("wait: it is taken back in {wait} at the latest")
        };
        if found.ownership.is_revoking() {
            let next_owner = self.group.target.get(&partition).filter(|next| *next != owner);
            let waits =
                next_owner.map_or_else(String::new, |next| format!(", {next} waits for it"));
            return Some(Diagnosis::new(
                Problem::Releasing,
                format!("{owner} was asked to release {name}{phase}{waits}"),
                most(Deadline::Drain(partition)),
            ));
        }
        if !found.runs() {
            let acquiring = || match held.as_ref().filter(|held| !held.error.is_empty()) {
                Some(held) => Diagnosis::new(
                    Problem::AcquireFails,
                    format!("{owner} cannot acquire {name} yet: {}", held.error),
                    "mend what the error names; it is tried again by itself",
                ),
                None => Diagnosis::new(
                    Problem::Acquiring,
                    format!("{owner} is acquiring {name}{phase}"),
                    most(Deadline::Acquire(partition)),
                ),
            };
            return Some(self.of_failed(name, partition, found).unwrap_or_else(acquiring));
        }
        let held = held?;
        let error = match held.error.as_str() {
            "" => String::new(),
            error => format!(": {error}"),
        };
        let stands = format!("{name} is owned by {owner} and not read{error}");
        match held.phase {
            Phase::Parked => {
                let next = format!("mend the handler, or {}", self.skip(name));
                return Some(Diagnosis::new(Problem::Parked, stands, next));
            }
            Phase::Frozen => {
                let next = format!(
                    "see what is lost, then `tenure offsets reset {id} {name} --to earliest --reason TEXT`"
                );
                return Some(Diagnosis::new(Problem::Unreadable, stands, next));
            }
            Phase::Registering
            | Phase::Verifying
            | Phase::Resuming
            | Phase::Running
            | Phase::Draining => {}
        }
        if held.is_stalled(self.heard.stalled_after_ms) {
            return Some(Diagnosis::new(
                Problem::Stalled,
                format!(
                    "{name} has stood still for {}, its owner {owner} lives{error}",
                    seconds(held.still_ms)
                ),
                format!(
                    "look at the handler of {owner}; `tenure move {id} {name} --to MEMBER --reason TEXT` gives it away"
                ),
            ));
        }
        if !error.is_empty() {
            return Some(Diagnosis::new(
                Problem::ErrorReported,
                format!("{owner} runs {name} and reports an error{error}"),
                format!("look at the log of {owner}"),
            ));
        }
        let preparation = found.preparation.as_ref().filter(|one| !one.ready)?;
        Some(Diagnosis::new(
            Problem::Preparing,
            format!("{name} moves from {owner} to {}, which prepares for it", preparation.member),
            "wait",
        ))
    }

    /// The command that leaves out the record at which a partition stands.
    fn skip(&self, name: &str) -> String {
        format!("`tenure offsets skip {} {name} --reason TEXT` leaves the record out", self.id)
    }

    /// Who made an intent, and why.
    fn by(&self, id: &IntentId) -> String {
        let intent = self.group.intents.get(id);
        let by = |Intent { actor, reason, .. }: &Intent| format!(" by {actor} ({reason})");
        intent.map_or_else(String::new, by)
    }

    /// The command that ends an intent.
    fn lift(&self, id: &IntentId) -> String {
        let subject = match id {
            IntentId::Pin(partition)
            | IntentId::Freeze(Scope::Partition(partition))
            | IntentId::Pause(Scope::Partition(partition)) => {
                format!(" {}", partition_name(self.state, self.id, *partition))
            }
            IntentId::Freeze(Scope::Topic(topic)) | IntentId::Pause(Scope::Topic(topic)) => {
                format!(" {topic}")
            }
            IntentId::Fence | IntentId::Freeze(Scope::Group) | IntentId::Pause(Scope::Group) => {
                String::new()
            }
            IntentId::Drain(members) | IntentId::Cordon(members) | IntentId::Cap(members) => {
                match members {
                    Selector::Member(member) => format!(" {member}"),
                    Selector::Instance(instance) => format!(" --instance {instance}"),
                    Selector::Label { name, value } => format!(" --label {name}={value}"),
                }
            }
        };
        format!("`tenure {} {}{subject} --reason TEXT`", id.action(true).as_str(), self.id)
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

fn seconds(ms: u64) -> String {
    format!("{} s", ms.div_ceil(1_000))
}

#[cfg(test)]
mod tests;
