//! Another life of a cluster, begun with the state of an earlier one.
//!
//! What happened after that state was saved is lost: grants to members that it does not know, and moves between those that
//! it knows. So all memberships end, epochs go on above all that were given, and no partition has an owner again before
//! every lease from before has ended.

use std::sync::Arc;

use tenure_model::{ClusterSettings, ClusterTime, Epoch, GroupId, Incarnation, Timestamp};

use crate::command::Context;
use crate::deadline::Deadline;
use crate::decide::Draft;
use crate::decide::membership::free_all;
use crate::event::{Event, FreeCause};
use crate::history::Changes;
use crate::state::{Group, PartitionState, State};

impl State {
    /// First epoch of an incarnation that begins at `time`: by the clock, and above all that this state knows.
    #[must_use]
    pub fn next_first_epoch(&self, time: Timestamp) -> Option<Epoch> {
        let known = self.epoch_counter.max(self.incarnation.0);
        Some(Epoch::first_at(time).max(Epoch::new(known + 1).ok()?))
    }

    /// Begins another incarnation. Only while no node runs with this state: it is no entry of the log.
    ///
    /// `context` stands at an index above all that the earlier incarnation can have reached.
    pub fn restore(&mut self, context: Context, first_epoch: Epoch) {
        self.follow_context(context);
        let mut events = vec![Event::ClusterRestored { first_epoch }];
        let mut draft = Draft::default();
        for (id, group) in &self.groups {
            for (name, member) in &group.members {
                free_all((id, group), name, member.owned.iter(), FreeCause::Expired, &mut draft);
                draft.push(Event::MemberExpired { group: id.clone(), member: name.clone() });
                draft.replan(id);
            }
        }
        events.extend(draft.finish(self));
        let touched = self.touched_resources(&events);
        self.evolve_all(&events);
        let settled = self.settle_resources(touched);
        self.evolve_all(&settled);
        if cfg!(debug_assertions) {
            self.check_touched(&events);
        }
    }

    /// Epochs go on from `first_epoch`, or above those that are known.
    pub(crate) fn begin_incarnation(&mut self, first_epoch: Epoch) {
        self.incarnation = Incarnation(first_epoch.get());
        self.epoch_counter = self.epoch_counter.max(first_epoch.get() - 1);
    }

    /// What operators wanted of offsets may be done since the backup: done again, it would move offsets once more. And where a
    /// fence was registered, it may have been lifted since, and higher epochs given.
    pub(crate) fn forget_what_may_be_over(&mut self) {
        let is_pending = |state: &PartitionState| {
            state.offset_reset.as_ref().is_some_and(|reset| reset.is_pending())
        };
        for group in self.groups.values_mut() {
            let is_outdated = |state: &PartitionState| {
                is_pending(state) || state.is_registered() || state.home_offset.is_some()
            };
            if !group.partitions.values().any(is_outdated) {
                continue;
            }
            for state in Arc::make_mut(group).partitions.values_mut() {
                if is_pending(state) {
                    state.offset_reset = None;
                }
                state.forget_registration();
                state.home_offset = None;
            }
        }
    }

    /// Nothing is granted for as long as a lease from before may last. Watchers list anew.
    pub(crate) fn await_all_former_leases(&mut self) {
        self.changes = Changes { compacted: self.applied, ..Changes::default() };
        self.former_leases_end = self.time.after(self.settings.ttl_ms);
        let ends: Vec<(GroupId, ClusterTime)> = self
            .groups
            .iter()
            .map(|(id, group)| {
                (id.clone(), self.time.after(group.longest_lease_ms(&self.settings)))
            })
            .collect();
        for (id, end) in ends {
            self.await_former_leases(&id, end);
        }
    }

    pub(crate) fn await_former_leases(&mut self, id: &GroupId, end: ClusterTime) {
        self.change_group(id, |group, _| {
            group.deadlines.set(Deadline::FormerLeases, end);
            Ok(())
        });
    }

    /// How many members there are in all groups.
    #[must_use]
    pub fn member_count(&self) -> usize {
        self.groups.values().map(Arc::as_ref).map(|group| group.members.len()).sum()
    }
}

impl Group {
    /// Whether leases from before a restore may last, so that nothing is granted.
    #[must_use]
    pub fn awaits_former_leases(&self) -> bool {
        self.deadlines.end(&Deadline::FormerLeases).is_some()
    }

    /// The longest ttl that is known here. A member that named none has the one of the settings.
    pub(crate) fn longest_lease_ms(&self, settings: &ClusterSettings) -> u64 {
        let known = self.members.values().map(|member| member.ttl_ms).max();
        known.unwrap_or(0).max(settings.ttl_ms)
    }
}
