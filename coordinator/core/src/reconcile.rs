//! One pure step per partition: (target, who holds what) → revoke, wait, grant.
//!
//! | owned by        | target        | step                                                         |
//! |-----------------|---------------|--------------------------------------------------------------|
//! | nobody          | none          | wait for a plan                                              |
//! | nobody          | m             | grant to m at the next epoch, which it has acquired where it runs at once; wait while it backs off, is stopped, withheld or is shut by a fence, or m may not own it, is absent, or is full, or leases from before a restore may last, or another has a part of its unit |
//! | a               | a             | nothing                                                      |
//! | a               | none          | revoke                                                       |
//! | a               | m             | revoke; wait while m may not own it, is absent, or is full   |
//! | a, acquired     | m, prepares   | tell m to prepare, and revoke once it is ready, for the whole unit |
//! | a, to register  | anything      | wait for the release; see [`crate::continuity`]              |
//! | a, revoking     | anything      | wait for the release, even where the target is a again        |

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::{Epoch, GroupId, MemberId, Partition};

use crate::event::{Affects, Event, Targets};
use crate::state::{Group, Ownership, State};
use crate::unit::Units;

/// Which partitions of a group to look at again.
#[derive(Default)]
struct Dirty<'a> {
    all: bool,
    /// What was promised to some member may be another's now, which matters where members have caps.
    promises: bool,
    partitions: BTreeSet<Partition>,
    /// Members that may have more room than before.
    members: BTreeSet<&'a MemberId>,
}

impl State {
    /// What can be granted or must be revoked after `events`, which are in the state already.
    pub(crate) fn reconcile(&self, events: &[Event]) -> Vec<Event> {
        let mut counter = self.epoch_counter;
        let mut steps = Vec::new();
        for (id, dirty) in dirty(events) {
            let Some(group) = self.groups.get(id).filter(|group| group.halt.is_none()) else {
                continue;
            };
            let mut capacity = Capacity::new(group);
            let mut units = group.units();
            if dirty.all || (dirty.promises && group.has_caps()) {
                for partition in group.partitions.keys() {
                    steps.extend(call_off(id, group, *partition));
                    let rooms = (&mut capacity, &mut units);
                    let step = step(id, group, *partition, rooms, &mut counter);
                    steps.extend(group.with_acquired(step));
                }
                continue;
            }
            let mut partitions = dirty.partitions;
            for member in dirty.members {
                partitions.extend(group.derived.waiting.get(member).into_iter().flatten());
            }
            units.complete(&mut partitions);
            for partition in partitions {
                steps.extend(call_off(id, group, partition));
                let rooms = (&mut capacity, &mut units);
                let step = step(id, group, partition, rooms, &mut counter);
                steps.extend(group.with_acquired(step));
            }
        }
        steps
    }

    /// Revokes one partition where full members wait for each other in a cycle, which would otherwise never end.
    pub(crate) fn break_cycles(&self, events: &[Event]) -> Vec<Event> {
        dirty(events).into_keys().filter_map(|id| break_cycle(id, self.groups.get(id)?)).collect()
    }

    /// Whether every epoch is used up: nothing can be granted any more.
    #[must_use]
    pub const fn epochs_exhausted(&self) -> bool {
        self.epoch_counter >= Epoch::MAX
    }
}

impl Group {
    fn prepares(&self, member: &MemberId) -> bool {
        self.members.get(member).is_some_and(|record| record.prepares)
    }

    /// A grant to a member that runs at once is acquired in the same step.
    fn with_acquired(&self, step: Option<Event>) -> impl Iterator<Item = Event> {
        let acquired = match &step {
            Some(Event::PartitionGranted { group, partition, member, epoch })
                if self.members.get(member).is_some_and(|record| record.runs_at_once) =>
            {
                Some(Event::PartitionAcquired {
                    group: group.clone(),
                    partition: *partition,
                    member: member.clone(),
                    epoch: *epoch,
                    home_initialised: false,
                    resume: None,
                })
            }
            Some(_) | None => None,
        };
        step.into_iter().chain(acquired)
    }
}

fn dirty(events: &[Event]) -> BTreeMap<&GroupId, Dirty<'_>> {
    let mut all: BTreeMap<&GroupId, Dirty<'_>> = BTreeMap::new();
    for event in events {
        let Affects { partition, candidate, targets, .. } = event.affects();
        let Some(group) = event.group() else { continue };
        if partition.is_none() && candidate.is_none() && targets.is_none() {
            continue;
        }
        let dirty = all.entry(group).or_default();
        dirty.partitions.extend(partition);
        dirty.members.extend(candidate);
        match targets {
            Some(Targets::All) => dirty.all = true,
            Some(Targets::Some(changes)) => {
                dirty.promises = true;
                dirty.partitions.extend(changes.iter().map(|(partition, _)| *partition));
            }
            None => {}
        }
    }
    all
}

fn step(
    id: &GroupId,
    group: &Group,
    partition: Partition,
    (capacity, units): (&mut Capacity<'_>, &mut Units<'_>),
    counter: &mut u64,
) -> Option<Event> {
    let state = group.partitions.get(&partition)?;
    let target = group.target.get(&partition);
    match (&state.ownership, target) {
        (Ownership::Free, Some(member)) => {
            let may = group.may_be_granted(member, partition) && !group.awaits_former_leases();
            let is_stopped = state.is_stopped() && !group.is_fenced();
            if is_stopped || state.is_backing_off() || group.is_shut(state) || !may {
                return None;
            }
            if group.would_ignore_pending(member, state) || group.is_withheld(partition) {
                return None;
            }
            let room = units.room(partition, member)?;
            if !capacity.has_room(member, room) {
                return None;
            }
            let epoch = Epoch::new(counter.checked_add(1)?).ok()?;
            *counter = epoch.get();
            capacity.take(member, room);
            units.grant(partition);
            Some(Event::PartitionGranted {
                group: id.clone(),
                partition,
                member: member.clone(),
                epoch,
            })
        }
        (Ownership::Held { .. }, _) if state.only_registers() => None,
        (Ownership::Held { member: owner, .. }, None) => revoke(id, group, partition, owner),
        (Ownership::Held { member: owner, acquired }, Some(next)) if owner != next => {
            let room = units.room_to_come(partition, next);
            if !group.may_be_granted(next, partition) || !capacity.has_room(next, room) {
                return None;
            }
            let preparation = state.preparation.as_ref().filter(|found| found.member == *next);
            match preparation {
                Some(preparation) if !preparation.ready => return None,
                // An owner that does not run yet has nothing to go on with meanwhile.
                None if *acquired && group.prepares(next) => {
                    return Some(Event::PreparationBegun {
                        group: id.clone(),
                        partition,
                        member: next.clone(),
                    });
                }
                Some(_) | None => {}
            }
            if !units.is_prepared(partition, next) {
                return None;
            }
            capacity.take(next, 1);
            units.ask(partition);
            revoke(id, group, partition, owner)
        }
        (Ownership::Free, None)
        | (Ownership::Held { .. }, Some(_))
        | (Ownership::Revoking { .. }, _) => None,
    }
}

/// Ends a preparation by a member that the target does not name any more.
fn call_off(id: &GroupId, group: &Group, partition: Partition) -> Option<Event> {
    let preparation = group.partitions.get(&partition)?.preparation.as_ref()?;
    if group.target.get(&partition) == Some(&preparation.member) {
        return None;
    }
    let member = preparation.member.clone();
    Some(Event::PreparationCalledOff { group: id.clone(), partition, member })
}

fn revoke(id: &GroupId, group: &Group, partition: Partition, owner: &MemberId) -> Option<Event> {
    let epoch = group.partitions.get(&partition)?.epoch?;
    Some(Event::PartitionRevoked { group: id.clone(), partition, member: owner.clone(), epoch })
}

/// How many partitions more members may own, those that are promised to them taken off; nothing: as many as they like.
struct Capacity<'a> {
    group: &'a Group,
    rooms: BTreeMap<MemberId, Option<usize>>,
}

impl<'a> Capacity<'a> {
    const fn new(group: &'a Group) -> Self {
        Self { group, rooms: BTreeMap::new() }
    }

    fn has_room(&mut self, member: &MemberId, count: usize) -> bool {
        let Some(record) = self.group.members.get(member) else { return false };
        if record.partitions_max.is_none() && self.group.intents.is_empty() {
            return true;
        }
        if !self.rooms.contains_key(member) {
            let room = self.group.partitions_max(member).map(|most| {
                (most as usize).saturating_sub(record.owned.len() + self.promised(member))
            });
            self.rooms.insert(member.clone(), room);
        }
        self.rooms.get(member).is_some_and(|room| room.is_none_or(|room| room >= count))
    }

    /// Partitions that others were asked to release for `member`.
    fn promised(&self, member: &MemberId) -> usize {
        let waiting = self.group.derived.waiting.get(member).into_iter().flatten();
        let states = waiting.filter_map(|partition| self.group.partitions.get(partition));
        states.filter(|state| state.ownership.is_revoking()).count()
    }

    fn take(&mut self, member: &MemberId, count: usize) {
        if let Some(Some(room)) = self.rooms.get_mut(member) {
            *room = room.saturating_sub(count);
        }
    }
}

/// Follows full members that wait for each other until one comes round again, and revokes what it has to give.
fn break_cycle(id: &GroupId, group: &Group) -> Option<Event> {
    let is_at_rest = group.revoking().next().is_none() && group.target_epoch == group.epoch;
    if !is_at_rest || !group.has_caps() {
        return None;
    }
    for start in group.derived.waiting.keys() {
        let mut seen = BTreeSet::new();
        let mut member = start;
        while let Some((partition, next)) = leaving(group, member) {
            if !seen.insert(member) {
                return revoke(id, group, partition, member);
            }
            member = next;
        }
    }
    None
}

/// The first partition that `member` holds and another should own, with that other.
fn leaving<'a>(group: &'a Group, member: &MemberId) -> Option<(Partition, &'a MemberId)> {
    group.members.get(member)?.owned.iter().find_map(|partition| {
        let next = group.target.get(partition)?;
        (next != member).then_some((*partition, next))
    })
}
