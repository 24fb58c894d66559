//! From a committed entry to verdicts and events.

use std::collections::BTreeSet;

use tenure_model::GroupId;

use crate::command::{Command, Context};
use crate::event::Event;
use crate::reply::Applied;
use crate::state::State;

/// In a debug build the invariants of groups up to this size are checked after every command; a release build, and
/// larger groups, leave it to whoever calls [`State::invariants`].
const CHECKED_PARTITIONS_MAX: usize = 2_000;

/// Difference between the wall clocks of two nodes that counts as normal, in milliseconds.
const CLOCK_SKEW_MS: u64 = 2_000;

impl State {
    /// Applies one command of a committed entry: the verdict, and everything that follows from it.
    ///
    /// What can be granted or must be revoked because of the command is in the same [`Applied`], so that a release
    /// by one member and the grant to the next are one entry. After a rejection nothing but `applied` and the times has
    /// changed.
    pub fn apply(&mut self, context: Context, command: &Command) -> Applied {
        self.follow_context(context);
        match self.decide_at_level(context, command) {
            Ok((reply, mut events)) => {
                let touched = self.touched_resources(&events);
                self.evolve_all(&events);
                let settled = self.settle_resources(touched);
                self.evolve_all(&settled);
                events.extend(settled);
                let follow_ups = self.reconcile(&events);
                self.evolve_all(&follow_ups);
                events.extend(follow_ups);
                let registrations = self.grant_registrations(&events);
                self.evolve_all(&registrations);
                events.extend(registrations);
                let opened = self.break_cycles(&events);
                self.evolve_all(&opened);
                events.extend(opened);
                if cfg!(debug_assertions) {
                    self.check_touched(&events);
                }
                Applied { result: Ok(reply), events }
            }
            Err(rejection) => Applied { result: Err(rejection), events: Vec::new() },
        }
    }

    /// Applies the commands of one entry in order, each with its own verdict.
    pub fn apply_batch(&mut self, context: Context, commands: &[Command]) -> Vec<Applied> {
        self.follow_context(context);
        commands.iter().map(|command| self.apply(context, command)).collect()
    }

    /// Cluster time never runs backwards. The wall clock does so only to undo the effect of a clock that was ahead.
    pub(crate) fn follow_context(&mut self, context: Context) {
        self.applied = context.index;
        // Entries that Raft itself appends carry no time.
        let was_ahead =
            (1..self.now.0.saturating_sub(CLOCK_SKEW_MS)).contains(&context.proposed_at.0);
        if context.proposed_at > self.now || (was_ahead && !self.old_clock_never_goes_back()) {
            self.now = context.proposed_at;
        }
        self.time = self.time.max(context.time);
    }

    pub(crate) fn evolve_all(&mut self, events: &[Event]) {
        for event in events {
            self.evolve(event);
            self.clear_later_fields(event);
        }
    }

    pub(crate) fn check_touched(&self, events: &[Event]) {
        let touched: BTreeSet<&GroupId> = events
            .iter()
            .filter(|event| !matches!(event, Event::OffsetCommitted { .. }))
            .filter_map(Event::group)
            .collect();
        for id in touched {
            let Some(group) = self.groups.get(id) else { continue };
            if group.partitions.len() <= CHECKED_PARTITIONS_MAX
                && let Err(broken) = self.group_invariants(id, group)
            {
                panic!("invariant broken at index {}: {broken}; events {events:?}", self.applied);
            }
        }
    }
}
