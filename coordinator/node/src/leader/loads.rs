//! What partitions do, in groups that are even by the records that members process: seen from the positions in heartbeats.
//!
//! Soft state. A new raft leader knows nothing, and moves nothing for load, before it has looked for a whole window.
//!
//! A partition that moves stands still for a moment, and its next owner catches up. Both are in one window nearly always,
//! so that neither looks like less or more load.

use std::collections::BTreeMap;

use tenure_core::State;
use tenure_core::state::{Group, Member};
use tenure_model::limits::WEIGHT_MAX;
use tenure_model::{GroupId, LoadUnit, MemberId, Partition};

use super::Leader;
use super::member_status::Phase;
use super::messages::Output;
use super::meters::{GroupLoad, LOOKS};
use super::planner_input::Measured;

impl Leader {
    /// What the partitions of a group do; empty where that does not matter, or is not known yet.
    pub fn measured(&self, id: &GroupId, state: &State) -> Measured {
        let health = self.health.judgement(id, state, self.time);
        let (Some(load), Ok(group)) = (self.loads.groups.get(id), state.group(id)) else {
            return Measured { health, ..Measured::default() };
        };
        Measured { loads: load.meter.loads(group.members.len()), moves_max: None, health }
    }

    /// Records per second of each member of a group that is even by them, over the last window.
    pub(super) fn rates(&self, id: &GroupId, state: &State) -> BTreeMap<MemberId, u64> {
        let (Some(load), Ok(group)) = (self.loads.groups.get(id), state.group(id)) else {
            return BTreeMap::new();
        };
        let mut rates: BTreeMap<MemberId, u64> = BTreeMap::new();
        for (partition, records) in load.meter.records() {
            let found = group.partitions.get(&partition);
            if let Some(owner) = found.and_then(|found| found.ownership.owner()) {
                *rates.entry(owner.clone()).or_default() += records;
            }
        }
        rates.values_mut().for_each(|rate| *rate = *rate * 1_000 / state.settings.load_window_ms);
        rates
    }

    /// Notes how many partitions a plan moves.
    pub(super) fn note_moves(&mut self, group: &GroupId, moves: usize) {
        if let Some(load) = self.loads.groups.get_mut(group) {
            load.moves_left = load.moves_left.map(|left| left.saturating_sub(moves as u64));
        }
    }

    /// Looks at the positions of groups that are even by records, a few times in each window, and plans those that are not
    /// even any more.
    pub(super) fn look_at_loads(&mut self, state: &State, out: &mut Vec<Output>) {
        // Before the first settings are in, a window would have another length.
        if !state.is_founded || self.time < self.loads.next_look {
            return;
        }
        let pause_ms = state.settings.load_window_ms / LOOKS as u64;
        self.loads.next_look = self.time.after(pause_ms);
        let by_records = |group: &Group| group.settings.load.unit == LoadUnit::Records;
        let groups = state.groups.iter().filter(|(_, group)| by_records(group));
        let mut before = std::mem::take(&mut self.loads.groups);
        self.loads.groups =
            groups.map(|(id, _)| (id.clone(), before.remove(id).unwrap_or_default())).collect();
        for (named, status) in &self.statuses {
            let Some(GroupLoad { meter, .. }) = self.loads.groups.get_mut(&named.group) else {
                continue;
            };
            let Ok(group) = state.group(&named.group) else { continue };
            for held in status.held.iter().filter(|held| held.phase == Phase::Running) {
                // What an operator's reset skips is no work.
                if group.partitions.get(&held.partition).is_some_and(|found| {
                    let owned_ms = state.now.0.saturating_sub(found.granted.time.0);
                    found.offset_reset.is_some() && owned_ms < state.settings.load_window_ms
                }) {
                    meter.forget(held.partition);
                }
                meter.hear(held.partition, held.progress());
            }
        }
        for (id, GroupLoad { meter, moves_left, is_held_up }) in &mut self.loads.groups {
            meter.look();
            let Ok(group) = state.group(id) else { continue };
            if group.target_epoch < group.epoch {
                // It is planned anyway.
                continue;
            }
            let loads = meter.loads(group.members.len());
            let is_uneven = is_uneven(group, &loads);
            *is_held_up = is_uneven && *moves_left == Some(0);
            if !is_uneven {
                *moves_left = None;
                continue;
            }
            // What a look does not use up is not saved, and fractions of a move are not lost.
            let moves_per_minute = u64::from(group.settings.load.moves_per_minute);
            let until = |time_ms: u64| time_ms * moves_per_minute / 60_000;
            let budget = until(self.time.0) - until(self.time.0.saturating_sub(pause_ms));
            let budget = budget.min(moves_per_minute);
            if budget == 0 {
                continue;
            }
            *moves_left = Some(budget);
            let moves_max = Some(u32::try_from(budget).unwrap_or(u32::MAX));
            let health = self.health.judgement(id, state, self.time);
            let measured = Measured { loads, moves_max, health };
            out.push(Output::Plan { group: id.clone(), partial: false, measured });
        }
    }
}

/// Whether a member has so much more or less than its share that it is worth a plan.
fn is_uneven(group: &Group, loads: &BTreeMap<Partition, u64>) -> bool {
    let is_able = |member: &Member| !member.draining && !member.topics.is_empty();
    let members = group.members.iter().filter(|(_, member)| is_able(member));
    let weight = |member: &Member| u128::from(member.weight.clamp(1, WEIGHT_MAX));
    let mut work: BTreeMap<&MemberId, (u128, u128)> =
        members.map(|(name, member)| (name, (weight(member), 0))).collect();
    for (partition, load) in loads {
        let owner = group.partitions.get(partition).and_then(|found| found.ownership.owner());
        if let Some((_, sum)) = owner.and_then(|owner| work.get_mut(owner)) {
            *sum += u128::from(*load);
        }
    }
    let all: u128 = work.values().map(|(_, sum)| sum).sum();
    let weights: u128 = work.values().map(|(weight, _)| weight).sum();
    let heaviest = u128::from(loads.values().max().copied().unwrap_or(0));
    let most_weight = work.values().map(|(weight, _)| *weight).max().unwrap_or(1);
    let act_percent = u128::from(100 + group.settings.load.slack_percent);
    work.values().any(|(weight, sum)| {
        let is_above = |share: u128, parts: u128| sum * parts * 100 > share * weight * act_percent;
        let is_starving =
            sum * weights * 100 < all * weight * u128::from(tenure_planner::STARVING_PERCENT);
        is_above(all, weights) && is_above(heaviest, most_weight) || is_starving
    })
}
