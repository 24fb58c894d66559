//! What ends by itself at a moment of cluster time, unless something ends it before.
//!
//! Each deadline follows from the state of a partition or a member: it begins when they come into that state, and is
//! gone when they leave it. One command, [`crate::Command::EndDue`], ends what is due.
//!
//! To add one: a variant of [`Deadline`], the last one, the state that it follows from, its length, and what happens at
//! its end, all in this file.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{ClusterSettings, ClusterTime, GroupId, MemberId, Partition, Takeover};

use crate::command::{Failure, GrantRef};
use crate::decide::Draft;
use crate::decide::ownership::{free, revoke_and_back_off};
use crate::event::{Event, FreeCause};
use crate::fault::Fault;
use crate::intent::lift;
use crate::reply::Reply;
use crate::shared_map::{SharedMap, SharedSet};
use crate::state::{Group, Member, Ownership, PartitionState, State};

/// Deadlines that one command ends.
const ENDED_AT_ONCE_MAX: usize = 1_000;

/// Longest back-off after a failure that is not the handler's, so that work resumes soon after an outage.
pub(crate) const OUTAGE_BACKOFF_MS_MAX: u64 = 5_000;

/// One deadline of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Deadline {
    /// The owner was asked to release the partition. At the end it is taken back.
    Drain(Partition),
    /// The owner registers, verifies and resumes. At the end it is asked to release the partition.
    Acquire(Partition),
    /// The next owner prepares. At the end the move goes on without that.
    Prepare(Partition),
    /// An acquire failed. At the end the partition may be granted again.
    Backoff(Partition),
    /// A static member is absent. At the end its place is given up.
    Return(MemberId),
    /// The cluster was restored. Nothing is granted in the group until the end: leases that the restored state does not
    /// know may last that long.
    FormerLeases,
    /// The group has no members. At the end it is removed.
    Retention,
    /// Operators want something for a limited time. At the end the first of these intents is lifted.
    Intents,
    /// Suspects of a crash loop are on trial. At the end they are cleared, or the trial is extended.
    Trial,
}

impl Deadline {
    /// The partition that it is about, if it is about one.
    #[must_use]
    pub const fn partition(&self) -> Option<Partition> {
        match self {
            Self::Drain(partition)
            | Self::Acquire(partition)
            | Self::Prepare(partition)
            | Self::Backoff(partition) => Some(*partition),
            Self::Return(_)
            | Self::FormerLeases
            | Self::Retention
            | Self::Intents
            | Self::Trial => None,
        }
    }
}

/// The deadlines of one group, in both orders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadlines {
    ends: SharedMap<Deadline, ClusterTime>,
    #[serde(skip)]
    by_time: SharedSet<(ClusterTime, Deadline)>,
}

impl Deadlines {
    /// When `deadline` ends; nothing where it is not running.
    #[must_use]
    pub fn end(&self, deadline: &Deadline) -> Option<ClusterTime> {
        self.ends.get(deadline).copied()
    }

    /// All of them, with their ends.
    pub fn iter(&self) -> impl Iterator<Item = (&Deadline, ClusterTime)> {
        self.ends.iter().map(|(deadline, end)| (deadline, *end))
    }

    /// The earliest end.
    #[must_use]
    pub fn first_end(&self) -> Option<ClusterTime> {
        self.by_time.iter().next().map(|(end, _)| *end)
    }

    /// Begins a deadline, or moves its end.
    pub fn set(&mut self, deadline: Deadline, end: ClusterTime) {
        self.clear(&deadline);
        self.by_time.insert((end, deadline.clone()));
        self.ends.insert(deadline, end);
    }

    /// Puts them in the order of time anew, which a snapshot does not hold.
    pub(crate) fn rebuild_order(&mut self) {
        self.by_time = self.iter().map(|(deadline, end)| (end, deadline.clone())).collect();
    }

    pub(crate) fn clear(&mut self, deadline: &Deadline) {
        if let Some(end) = self.ends.remove(deadline) {
            self.by_time.remove(&(end, deadline.clone()));
        }
    }

    fn due(&self, now: ClusterTime) -> impl Iterator<Item = &Deadline> {
        let due = self.by_time.iter().take_while(move |(end, _)| *end <= now);
        due.map(|(_, deadline)| deadline)
    }
}

/// What the ends of new deadlines are computed from.
#[derive(Clone, Copy)]
pub(crate) struct Timing<'a> {
    pub(crate) now: ClusterTime,
    pub(crate) settings: &'a ClusterSettings,
    /// The longest back-off after a failure that is not the handler's, unless `backoff_ms` is longer.
    pub(crate) outage_backoff_ms_max: u64,
}

impl PartitionState {
    /// The deadlines that run in this state: one for its owner or the lack of one, and one for its next owner.
    pub(crate) fn deadlines(&self, partition: Partition) -> [Option<Deadline>; 2] {
        let of_owner = match &self.ownership {
            Ownership::Held { acquired: false, .. } => Some(Deadline::Acquire(partition)),
            Ownership::Revoking { .. } => Some(Deadline::Drain(partition)),
            Ownership::Free if self.is_backing_off() => Some(Deadline::Backoff(partition)),
            Ownership::Free | Ownership::Held { acquired: true, .. } => None,
        };
        let is_preparing = self.preparation.as_ref().is_some_and(|found| !found.ready);
        [of_owner, is_preparing.then_some(Deadline::Prepare(partition))]
    }
}

impl Member {
    /// The deadline that runs in this state.
    pub(crate) fn deadline(&self, name: &MemberId) -> Option<Deadline> {
        self.absence.map(|_| Deadline::Return(name.clone()))
    }
}

impl Group {
    /// The deadline that runs while it has no members. A fence goes on until it is lifted, and the group with it.
    pub(crate) fn retention(&self) -> Option<Deadline> {
        (self.members.is_empty() && !self.is_fenced()).then_some(Deadline::Retention)
    }

    /// Begins and ends deadlines after a partition or a member has changed.
    pub(crate) fn follow_deadlines<const COUNT: usize>(
        &mut self,
        before: [Option<Deadline>; COUNT],
        after: [Option<Deadline>; COUNT],
        timing: Timing<'_>,
    ) {
        for (before, after) in before.into_iter().zip(after) {
            if before == after {
                continue;
            }
            if let Some(before) = before {
                self.deadlines.clear(&before);
            }
            if let Some(after) = after {
                let end = timing.now.after(self.length_ms(&after, timing));
                self.deadlines.set(after, end);
            }
        }
    }

    /// The present grant of a partition, with its owner.
    fn grant(&self, id: &GroupId, partition: Partition) -> Option<(GrantRef, &MemberId)> {
        let state = self.partitions.get(&partition)?;
        let grant = GrantRef { group: id.clone(), partition, epoch: state.epoch? };
        Some((grant, state.ownership.owner()?))
    }

    pub(crate) fn length_ms(&self, deadline: &Deadline, timing: Timing<'_>) -> u64 {
        let settings = timing.settings;
        match deadline {
            Deadline::Drain(partition) => self.drain_length_ms(*partition, settings),
            Deadline::Acquire(_) => settings.acquire_deadline_ms,
            Deadline::Prepare(_) => settings.prepare_deadline_ms,
            Deadline::Backoff(partition) => {
                let state = self.partitions.get(partition);
                let failed = state.and_then(|state| state.failed_acquires.as_ref());
                let doublings = failed.map_or(0, |failed| failed.count.saturating_sub(1));
                let factor = 1_u64.checked_shl(doublings).unwrap_or(u64::MAX);
                let length_ms =
                    settings.backoff_ms.saturating_mul(factor).min(settings.backoff_max_ms);
                let fault = failed.and_then(|failed| failed.last.fault);
                if !matches!(fault, Some(Fault::Handler { .. })) {
                    return length_ms.min(timing.outage_backoff_ms_max.max(settings.backoff_ms));
                }
                length_ms
            }
            Deadline::Return(member) => {
                let absence = self.members.get(member).and_then(|member| member.absence);
                absence.map_or(0, |absence| absence.returning_within_ms)
            }
            Deadline::FormerLeases => self.longest_lease_ms(settings),
            Deadline::Retention => settings.group_retention_ms,
            // Each intent names its own end.
            Deadline::Intents => 0,
            Deadline::Trial => self.bisection.as_ref().map_or(0, |bisection| bisection.trial_ms),
        }
    }

    /// Where only the lease protects, a drain outlasts the lease of an owner that never heard of it.
    fn drain_length_ms(&self, partition: Partition, settings: &ClusterSettings) -> u64 {
        let owner = self.partitions.get(&partition).and_then(|state| state.ownership.owner());
        let owner = owner.and_then(|owner| self.members.get(owner));
        let ttl_ms = owner.map_or(0, |owner| owner.ttl_ms);
        let usual_ms = match self.settings.takeover {
            Takeover::Fence => settings.drain_deadline_ms,
            Takeover::Lease => settings.drain_deadline_ms.max(settings.drain_least_ms(ttl_ms)),
        };

        let declared_ms = owner.and_then(|owner| {
            // A suspended owner with a long lease must not delay a move for longer than any other.
            let may_be_lost = owner.silent_until.is_some() && ttl_ms > usual_ms;
            owner.drain_ms.filter(|_| !may_be_lost && !self.must_stop(partition))
        });
        usual_ms.max(declared_ms.unwrap_or(0))
    }

    /// Whether a partition is revoked to stop its owner, and not merely to move it.
    fn must_stop(&self, partition: Partition) -> bool {
        let is_faulty = self.partitions.get(&partition).is_some_and(|state| {
            state.offset_reset.as_ref().is_some_and(|reset| reset.is_pending())
                || state.is_backing_off()
                || state.is_stopped()
        });
        is_faulty || self.is_fenced() || self.paused_by(partition).is_some()
    }

    /// The drains of a hung member that could end sooner, each with that end.
    #[must_use]
    pub fn drains_to_cut(
        &self,
        name: &MemberId,
        settings: &ClusterSettings,
        now: ClusterTime,
    ) -> Vec<(Deadline, ClusterTime)> {
        let Some(member) = self.members.get(name) else { return Vec::new() };
        // Unless sinks refuse all its effects, a member that misses the new deadline must lose its lease first.
        let is_fenced = member.continues || self.settings.takeover == Takeover::Fence;
        let end = now.after(if is_fenced { 0 } else { settings.drain_least_ms(member.ttl_ms) });

        let drains = member.owned.iter().map(|partition| Deadline::Drain(*partition));
        drains.filter(|drain| self.deadlines.end(drain) > Some(end)).map(|one| (one, end)).collect()
    }

    pub(crate) fn cut_drains(&mut self, name: &MemberId, timing: Timing<'_>) {
        for (drain, end) in self.drains_to_cut(name, timing.settings, timing.now) {
            self.deadlines.set(drain, end);
        }
    }

    /// Limits the drain of a member that has declared its own time to what a new revocation would allow.
    fn shorten_drain(&mut self, partition: Partition, timing: Timing<'_>) {
        let owner = self.partitions.get(&partition).and_then(|state| state.ownership.owner());
        let declared_ms = owner.and_then(|owner| self.members.get(owner)?.drain_ms);
        let drain = Deadline::Drain(partition);

        if let Some(end) = declared_ms.and(self.deadlines.end(&drain)) {
            let new_end = timing.now.after(self.length_ms(&drain, timing));
            self.deadlines.set(drain, end.min(new_end));
        }
    }
}

impl State {
    /// Starts every deadline at its full duration, for a migrated state: release 0.1.0 did not store deadlines.
    pub fn start_deadlines(&mut self) {
        let outage_backoff_ms_max = OUTAGE_BACKOFF_MS_MAX;
        let timing = Timing { now: self.time, settings: &self.settings, outage_backoff_ms_max };
        for group in self.groups.values_mut().map(Arc::make_mut) {
            let mut deadlines = vec![group.retention()];
            deadlines.extend(group.members.iter().map(|(id, member)| member.deadline(id)));
            deadlines.extend(group.partitions.iter().flat_map(|(id, state)| state.deadlines(*id)));

            for deadline in deadlines {
                group.follow_deadlines([None], [deadline], timing);
            }
        }
    }

    /// Restores the cluster's drain deadline where `event` has turned a planned move into a stop.
    #[allow(clippy::wildcard_enum_match_arm, reason = "other events stop no owner")]
    pub(crate) fn shorten_drains(&mut self, event: &Event) {
        let (id, only) = match event {
            Event::IntentSet { group, .. } | Event::MemberSilenced { group, .. } => (group, None),
            Event::OffsetResetChanged { group, partition, .. }
            | Event::PartitionBackedOff { group, partition, .. } => (group, Some(*partition)),
            _ => return,
        };

        self.change_group(id, |group, timing| {
            for partition in only.map_or_else(|| group.revoking().collect(), |one| vec![one]) {
                group.shorten_drain(partition, timing);
            }
            Ok(())
        });
    }

    /// When the first deadline of the cluster ends.
    #[must_use]
    pub fn first_deadline(&self) -> Option<ClusterTime> {
        self.first_deadlines.first().map(|(end, _)| *end)
    }

    /// Ends what is due by now; the rest of it, where that is much, comes with the next command.
    pub(crate) fn end_due(&self) -> (Reply, Vec<Event>) {
        let groups = self.first_deadlines.iter().take_while(|(end, _)| *end <= self.time);
        let due = groups.filter_map(|(_, id)| Some((id, self.groups.get(id)?)));
        let due = due.flat_map(|(id, group)| {
            let retained_until = group.deadlines.end(&Deadline::Retention);
            // Nothing else can end in a group that is removed.
            let is_over = retained_until.is_some_and(|end| end <= self.time);
            let due = group.deadlines.due(self.time);
            let due = due.filter(move |due| !is_over || **due == Deadline::Retention);
            due.map(move |due| (id, group, due))
        });
        let mut draft = Draft::default();
        for (id, group, deadline) in due.take(ENDED_AT_ONCE_MAX) {
            end(self, (id, group), deadline, &mut draft);
        }
        (Reply::Done, draft.finish(self))
    }
}

/// What happens at the end of a deadline.
fn end(state: &State, (id, group): (&GroupId, &Group), deadline: &Deadline, draft: &mut Draft) {
    match deadline {
        Deadline::Drain(partition) => {
            if let Some((grant, owner)) = group.grant(id, *partition) {
                free(&grant, owner, FreeCause::DrainDeadline, None, draft);
            }
        }
        Deadline::Acquire(partition) => {
            let Some((grant, owner)) = group.grant(id, *partition) else { return };
            let failure = Failure::of("not acquired before the deadline");
            match group.settings.takeover {
                // Its lease may well be live: it is asked to stop, and the drain outlasts the lease.
                Takeover::Lease => revoke_and_back_off(&grant, owner, failure, draft),
                Takeover::Fence => {
                    free(&grant, owner, FreeCause::AcquireDeadline, Some(failure), draft);
                }
            }
        }
        Deadline::Prepare(partition) => {
            let state = group.partitions.get(partition);
            if let Some(preparation) = state.and_then(|state| state.preparation.as_ref()) {
                let (group, member) = (id.clone(), preparation.member.clone());
                draft.push(Event::PreparationReady { group, partition: *partition, member });
            }
        }
        Deadline::Backoff(partition) => {
            draft.push(Event::BackoffEnded { group: id.clone(), partition: *partition });
            if group.all_failed(*partition) {
                draft.replan(id);
            }
        }
        Deadline::Return(member) => {
            draft.push(Event::MemberExpired { group: id.clone(), member: member.clone() });
            draft.replan(id);
        }
        Deadline::FormerLeases => draft.push(Event::FormerLeasesEnded { group: id.clone() }),
        Deadline::Retention => draft.push(Event::GroupRemoved { group: id.clone() }),
        Deadline::Intents => {
            lift(id, group, &group.intents_until(state.time), draft);
            draft.replan(id);
        }
        Deadline::Trial => state.check_trial(id, group, draft),
    }
}
