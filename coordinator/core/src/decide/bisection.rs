//! Starts, advances and ends the search of [`crate::bisection`].

use std::collections::BTreeSet;

use tenure_model::{GroupId, Partition};

use super::Draft;
use super::quarantine::{is_one_unit, is_paused_by_itself};
use crate::bisection::Bisection;
use crate::command::MemberRef;
use crate::event::Event;
use crate::state::{Group, Member, PartitionState, State};

/// A record crashes an owner soon after the grant. A lost grant that lasted more TTLs than this, its lease included, has
/// another cause, and withholding partitions would only add to the harm.
const CRASH_TTLS_MAX: u64 = 4;

/// How often a trial that has run its time checks whether a silent owner is back.
const RECHECK_MS: u64 = 1_000;

impl State {
    /// Handles a lost member whose loss is explained by an earlier blame or by a trial. Returns false if it is not.
    pub(super) fn continue_bisection(
        &self,
        lost: &MemberRef,
        (group, member): (&Group, &Member),
        draft: &mut Draft,
    ) -> bool {
        let mut has_relapsed = false;
        for partition in &member.owned {
            let Some(state) = group.partitions.get(partition) else { continue };
            if state.blame_count > 0 && self.is_early_loss(state, member) {
                self.blame(lost, group, (*partition, state.blame_count), draft);
                has_relapsed = true;
            }
        }

        let Some(bisection) = group.bisection.as_deref().filter(|_| !has_relapsed) else {
            return has_relapsed;
        };
        let Some(&suspect) = member.owned.iter().find(|owned| bisection.on_trial.contains(owned))
        else {
            return true;
        };

        let next = if bisection.has_passed && is_one_unit(group, &bisection.on_trial) {
            self.blame(lost, group, (suspect, 0), draft);
            bisection.after_verdict(self.time)
        } else {
            Some(bisection.after_crash(group, self.time))
        };
        self.begin_trial(&lost.group, next, draft);
        true
    }

    /// Starts a search among partitions that the last lost members all owned.
    pub(super) fn start_bisection(
        &self,
        id: &GroupId,
        (group, member): (&Group, &Member),
        suspects: BTreeSet<Partition>,
        draft: &mut Draft,
    ) {
        let states = suspects.iter().filter_map(|suspect| group.partitions.get(suspect));
        let early = states.filter(|state| self.is_early_loss(state, member));
        let Some(lasted_ms) = early.map(|state| self.grant_age_ms(state)).max() else { return };

        let trial_ms = trial_ms(lasted_ms, member);
        let first = Bisection::new(suspects, trial_ms, self.time).after_crash(group, self.time);
        self.begin_trial(id, Some(first), draft);
    }

    /// Ends the trial if its owners have outlived it, and otherwise sets the time of the next check.
    pub(crate) fn check_trial(&self, id: &GroupId, group: &Group, draft: &mut Draft) {
        let bisection = group.bisection.as_deref().filter(|bisection| {
            self.settings.quarantine_owners > 0
                && self.time.since(bisection.since) <= self.settings.quarantine_window_ms
        });
        let Some(bisection) = bisection else { return self.begin_trial(id, None, draft) };

        let waits =
            bisection.on_trial.iter().map(|on_trial| self.wait_ms(group, bisection, *on_trial));
        match waits.max().unwrap_or(0) {
            0 => self.begin_trial(id, bisection.after_verdict(self.time), draft),
            wait_ms => {
                let until = self.time.after(wait_ms);
                draft.push(Event::TrialExtended { group: id.clone(), until });
            }
        }
    }

    /// How much longer the trial of `partition` lasts at least.
    fn wait_ms(&self, group: &Group, bisection: &Bisection, partition: Partition) -> u64 {
        let Some(state) = group.partitions.get(&partition) else { return 0 };
        let owner = state.ownership.owner().and_then(|owner| group.members.get(owner));
        let is_unplanned = group.target_epoch == group.epoch
            && !group.target.contains_key(&partition)
            && !group.members.is_empty();

        let left_ms = bisection.trial_ms.saturating_sub(self.grant_age_ms(state));
        let is_silent = owner.is_some_and(|owner| owner.silent_until.is_some());

        match owner {
            Some(_) if is_silent => {
                self.old_wait_for_silent_owner_ms(bisection).unwrap_or(left_ms.max(RECHECK_MS))
            }
            // Its owners live to report a failure.
            _ if state.failed_acquires.is_some() && !group.members.is_empty() => 0,
            Some(_) => left_ms,
            None if is_unplanned || state.is_stopped() => 0,
            None => bisection.trial_ms,
        }
    }

    fn begin_trial(&self, id: &GroupId, bisection: Option<Bisection>, draft: &mut Draft) {
        draft.push(Event::BisectionChanged {
            group: id.clone(),
            bisection: bisection.map(Box::new),
        });
    }

    /// Quarantines a partition that was blamed `count` times in a row before.
    fn blame(
        &self,
        lost: &MemberRef,
        group: &Group,
        (partition, count): (Partition, u32),
        draft: &mut Draft,
    ) {
        if !is_paused_by_itself(group, partition) {
            return;
        }

        let reason = format!("members crash only when they own it, {} last", lost.member);
        let duration_ms = self.doubled_quarantine_ms(count as usize);
        self.pause_suspect((&lost.group, group), partition, reason, duration_ms, draft);
        let count = count.saturating_add(1);
        draft.push(Event::PartitionBlamed { group: lost.group.clone(), partition, count });
    }

    fn is_early_loss(&self, state: &PartitionState, owner: &Member) -> bool {
        self.grant_age_ms(state) <= owner.ttl_ms * CRASH_TTLS_MAX
    }

    const fn grant_age_ms(&self, state: &PartitionState) -> u64 {
        self.now.0.saturating_sub(state.granted.time.0)
    }
}

/// The length of a trial, after `lost` was lost with a grant that had lasted `lasted_ms`.
///
/// The margin of at least half a TTL lets an owner that has crashed become silent.
fn trial_ms(lasted_ms: u64, lost: &Member) -> u64 {
    let with_lease_ms = lasted_ms.max(lost.ttl_ms);
    let is_replaced_early = lost.silence_max_ms.is_some();
    let noticed_ms = if is_replaced_early { lasted_ms } else { with_lease_ms };
    noticed_ms + with_lease_ms / 2
}
