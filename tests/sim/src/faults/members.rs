//! Members that sleep at the wrong moment, run loops that hear nothing, and operators that move partitions and want things.

use tenure_core::Command;
use tenure_core::command::{ChangeIntent, MovePartition, OperatorContext, ResetOffsets};
use tenure_core::intent::{IntentId, Scope, Selector};
use tenure_core::state::{Group, Ownership};
use tenure_model::{MemberId, NextOffset, OffsetTarget, Partition, RequestId};

use super::super::control::Protection;
use super::super::member::work::Step;
use super::super::network::Host;
use super::super::node::Waiter;
use super::super::rng::nanos;
use super::super::world::{Event, LEASE, World};
use super::{Fault, INSIST_MS};

/// The next member that gets to a step sleeps there.
#[derive(Clone, Copy, Debug)]
pub struct Trap {
    pub step: Step,
    pub length: u64,
    /// How long its run loop hears nothing once it is awake again, in nanoseconds. If it is not 0, the process does not
    /// look at its leases any more either.
    pub deaf_for: u64,
}

/// A member that was trapped with a grant.
#[derive(Clone, Copy, Debug)]
pub struct Sleeper {
    pub member: usize,
    pub boot: u64,
    pub partition: Partition,
}

/// Longest time for which a run loop hears nothing, in milliseconds.
const DEAF_MS_MAX: u64 = 6_000;

impl World {
    pub(super) fn trap(&mut self, length: u64) {
        const STEPS: [Step; 9] = [
            Step::Register,
            Step::Register,
            Step::Register,
            Step::Verify,
            Step::Resume,
            Step::Reset,
            Step::Write,
            Step::Write,
            Step::Commit,
        ];
        let step = STEPS[self.rng.position(STEPS.len())];
        let deaf_for = if self.rng.chance(70) { self.rng.millis(50, DEAF_MS_MAX) } else { 0 };
        self.traps.push(Trap { step, length: length + nanos(LEASE.ttl_ms), deaf_for });
        if matches!(step, Step::Register | Step::Verify | Step::Resume) {
            // So that somebody gets there.
            self.move_somewhere();
        } else if step == Step::Reset {
            self.reset_somewhere();
        }
    }

    /// Whoever sleeps with an older grant of a partition may wake while another takes a step with a newer one.
    pub fn rouse(&mut self, partition: Partition, by: usize, is_acquiring: bool) {
        let percent = if is_acquiring { 35 } else { 5 };
        let is_other = |sleeper: &Sleeper| sleeper.partition == partition && sleeper.member != by;
        let Some(position) = self.sleepers.iter().position(is_other) else { return };
        if self.rng.chance(percent) {
            let sleeper = self.sleepers.swap_remove(position);
            if self.is_of_member(sleeper.member, sleeper.boot) {
                self.resume(Host::Member(sleeper.member));
            }
        }
    }

    pub(super) fn deafen(&mut self, member: usize, length: u64) {
        self.members[member].deaf_until = self.now + length.min(nanos(DEAF_MS_MAX));
    }

    /// A partition leaves its owner and comes back, so that its old grant and its new one are of the same member.
    pub(super) fn there_and_back(&mut self) -> bool {
        let Some((partition, owner)) = self.owned_partition() else { return false };
        let Some(place) = self.members.iter().position(|member| member.id == owner) else {
            return false;
        };
        let Some(other) = self.other_member(&owner) else { return false };
        self.lost_answers.insert(place);
        self.move_to(partition, other);
        let back = self.rng.millis(40, 700);
        for back in [back, back + self.rng.millis(200, 900)] {
            let fault = Fault::Return { partition, to: owner.clone() };
            self.after(back, Event::Mend { fault });
        }
        true
    }

    /// A partition that is held and acquired, with its owner.
    pub(super) fn owned_partition(&mut self) -> Option<(Partition, MemberId)> {
        let group = self.log.state.group(&self.group).ok()?;
        let owned =
            |(partition, found): (&Partition, &tenure_core::state::PartitionState)| match &found
                .ownership
            {
                Ownership::Held { member, acquired: true } => Some((*partition, member.clone())),
                Ownership::Held { .. } | Ownership::Revoking { .. } | Ownership::Free => None,
            };
        let mut owned: Vec<_> = group.partitions.iter().filter_map(owned).collect();
        if owned.is_empty() {
            return None;
        }
        let position = self.rng.position(owned.len());
        Some(owned.swap_remove(position))
    }

    /// A member of the group that is not this one.
    pub(super) fn other_member(&mut self, than: &MemberId) -> Option<MemberId> {
        let group = self.log.state.group(&self.group).ok()?;
        let mut others: Vec<_> =
            group.members.keys().filter(|member| *member != than).cloned().collect();
        if others.is_empty() {
            return None;
        }
        let position = self.rng.position(others.len());
        Some(others.swap_remove(position))
    }

    /// An operator moves a partition to any member, or to who owns it already.
    pub(super) fn move_somewhere(&mut self) -> bool {
        let Ok(group) = self.log.state.group(&self.group) else { return false };
        let mut members: Vec<_> = group.members.keys().cloned().collect();
        if members.is_empty() || self.leading().is_none() {
            return false;
        }
        let to = members.swap_remove(self.rng.position(members.len()));
        let partition = self.partitions[self.rng.position(self.partitions.len())];
        self.move_to(partition, to);
        true
    }

    /// An operator wants something to stay true for `length`, in nanoseconds.
    pub(super) fn intend(&mut self, length: u64) -> bool {
        let Ok(group) = self.log.state.group(&self.group) else { return false };
        let mut members: Vec<_> = group.members.keys().cloned().collect();
        let Some(node) = self.leading().filter(|_| !members.is_empty()) else { return false };
        let members = Selector::Member(members.swap_remove(self.rng.position(members.len())));
        let partition = self.partitions[self.rng.position(self.partitions.len())];
        let id = match self.rng.position(6) {
            0 | 1 if length.is_multiple_of(2) => IntentId::Fence,
            0 => IntentId::Freeze(Scope::Group),
            1 => IntentId::Pause(Scope::Group),
            2 => IntentId::Pause(Scope::Partition(partition)),
            3 => IntentId::Drain(members),
            4 => IntentId::Cordon(members),
            _ => IntentId::Cap(members),
        };
        let command = Command::ChangeIntent(ChangeIntent {
            operator: self.operator(),
            group: self.group.clone(),
            lift: false,
            most: matches!(id, IntentId::Cap(_)).then_some(1),
            lasts_ms: (id != IntentId::Fence).then_some((length / nanos(1)).max(1)),
            id: id.clone(),
        });
        self.submit(node, command, Waiter::Nobody);
        if id == IntentId::Fence {
            self.after(length, Event::Mend { fault: Fault::Unfence });
        }
        true
    }

    /// A fence never ends by itself, and may be on its way into the log: so this goes on until a while after the last fault.
    pub(super) fn unfence(&mut self) {
        let is_fenced = self.log.state.group(&self.group).is_ok_and(Group::is_fenced);
        if let Some(node) = self.leading().filter(|_| is_fenced) {
            let command = Command::ChangeIntent(ChangeIntent {
                operator: self.operator(),
                group: self.group.clone(),
                id: IntentId::Fence,
                lift: true,
                most: None,
                lasts_ms: None,
            });
            self.submit(node, command, Waiter::Nobody);
        }
        let pause = nanos(INSIST_MS);
        if is_fenced || self.healed_at.is_none_or(|healed_at| self.now < healed_at + 2 * pause) {
            self.after(pause, Event::Mend { fault: Fault::Unfence });
        }
    }

    pub(super) fn operator(&self) -> OperatorContext {
        let request = format!("operator-{}-{}", self.now, self.event_count);
        OperatorContext {
            request: RequestId::new(&request).expect("a name"),
            reason: "a test".to_owned(),
            actor: "the simulator".to_owned(),
        }
    }

    /// An operator moves a partition away from its owner.
    pub(super) fn move_away(&mut self) {
        if let Some((partition, owner)) = self.owned_partition()
            && let Some(other) = self.other_member(&owner)
        {
            self.move_to(partition, other);
        }
    }

    /// An operator moves the offset of a partition to any place, or back to where it was.
    pub(super) fn reset_somewhere(&mut self) -> bool {
        // Who does not verify hears of no reset: that would be found in place of the other damage.
        let is_heard = self.plan.without != Some(Protection::Verify);
        let Some(node) =
            self.leading().filter(|_| is_heard && self.log.state.group(&self.group).is_ok())
        else {
            return false;
        };
        let mut partitions = vec![self.partitions[self.rng.position(self.partitions.len())]];
        if self.rng.chance(30) {
            partitions.push(self.partitions[self.rng.position(self.partitions.len())]);
            partitions.sort_unstable();
            partitions.dedup();
        }
        let places: Vec<_> =
            partitions.into_iter().map(|partition| (partition, self.place(partition))).collect();
        let (operator, group) = (self.operator(), self.group.clone());
        let reset = ResetOffsets { shift: None, operator, group, partitions: places };
        self.submit(node, Command::ResetOffsets(reset), Waiter::Nobody);
        true
    }

    /// Where an operator may want the offset of a partition; nothing: back to where it was.
    fn place(&mut self, partition: Partition) -> Option<OffsetTarget> {
        let place = |place| NextOffset::new(place).expect("a run is short");
        let written = self.sinks.get(&partition).map_or(0, |sink| sink.written);
        match self.rng.below(7) {
            0 => Some(OffsetTarget::Earliest),
            1 => Some(OffsetTarget::Latest),
            2 | 3 => Some(OffsetTarget::At(place(self.rng.within(0, self.record_count())))),
            4 => Some(OffsetTarget::Past(place(written))),
            5 => Some(OffsetTarget::BackTo(place(self.rng.within(0, self.record_count())))),
            _ => None,
        }
    }

    pub(super) fn move_to(&mut self, partition: Partition, to: MemberId) {
        let Some(node) = self.leading() else { return };
        let (operator, group) = (self.operator(), self.group.clone());
        let command = Command::MovePartition(MovePartition {
            operator,
            group,
            partition,
            to,
            lasts_ms: None,
        });
        self.submit(node, command, Waiter::Nobody);
    }
}
