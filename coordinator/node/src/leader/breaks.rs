//! How often the connections of each process have broken. Soft state of one term.
//!
//! A process whose connections keep breaking is more likely to reconnect than to be dead, so it gets a longer grace period.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::Event;
use tenure_core::command::MemberRef;
use tenure_model::{ClusterSettings, ClusterTime, GroupId, MemberId};

/// How long a break is counted.
pub const WINDOW_MS: u64 = 120_000;

/// From this many breaks on, the grace period is at least [`LONG_GRACE_MS`].
const REPEATED: usize = 2;
const LONG_GRACE_MS: u64 = 2_000;

/// Bounds the memory for each process.
const COUNTED_MAX: usize = 1_000;

/// The breaks of one process within [`WINDOW_MS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BreakCounts {
    pub all: usize,
    /// Those that ended a membership.
    pub losses: usize,
}

#[derive(Clone, Copy, Debug)]
struct Break {
    at: ClusterTime,
    is_loss: bool,
}

#[derive(Clone, Debug, Default)]
struct Process {
    breaks: VecDeque<Break>,
    /// It has changed its join, which takes a new connection.
    has_changed_join: bool,
}

/// See the module. A process stays here after its membership has ended, because it may rejoin.
#[derive(Clone, Debug, Default)]
pub(super) struct Breaks {
    processes: BTreeMap<(GroupId, MemberId), Process>,
    prune_at: ClusterTime,
}

impl Breaks {
    /// Takes over an event that was applied.
    pub(super) fn follow(&mut self, event: &Event, now: ClusterTime) {
        if let Event::MemberUpdated(joined) = event {
            self.process(&joined.group, &joined.member, now).has_changed_join = true;
        }
        if let Event::LossWithdrawn { group, member, successor } = event {
            let earlier = self.processes.remove(&(group.clone(), member.clone()));
            let process = self.process(group, successor, now);
            process.breaks = earlier.unwrap_or_default().breaks;
            process.add(Break { at: now, is_loss: true });
        }
    }

    pub(super) fn reconnected(&mut self, named: &MemberRef, now: ClusterTime) {
        let process = self.process(&named.group, &named.member, now);
        if !std::mem::take(&mut process.has_changed_join) {
            process.add(Break { at: now, is_loss: false });
        }
    }

    pub(super) fn counts(&self, named: &MemberRef, now: ClusterTime) -> BreakCounts {
        let process = self.processes.get(&(named.group.clone(), named.member.clone()));
        let recent = || process.into_iter().flat_map(|process| process.recent(now));
        BreakCounts { all: recent().count(), losses: recent().filter(|each| each.is_loss).count() }
    }

    /// How long a member has to reconnect after its connection was closed.
    pub(super) fn grace_ms(
        &self,
        named: &MemberRef,
        settings: &ClusterSettings,
        now: ClusterTime,
    ) -> u64 {
        let is_repeated = self.counts(named, now).all >= REPEATED;
        settings.fence_grace_ms.max(if is_repeated { LONG_GRACE_MS } else { 0 })
    }

    fn process(&mut self, group: &GroupId, member: &MemberId, now: ClusterTime) -> &mut Process {
        if now >= self.prune_at {
            self.prune_at = now.after(WINDOW_MS);
            self.processes.retain(|_, process| process.recent(now).next().is_some());
        }
        self.processes.entry((group.clone(), member.clone())).or_default()
    }
}

impl Process {
    fn add(&mut self, new: Break) {
        if self.breaks.len() == COUNTED_MAX {
            self.breaks.pop_front();
        }
        self.breaks.push_back(new);
    }

    fn recent(&self, now: ClusterTime) -> impl Iterator<Item = &Break> {
        self.breaks.iter().rev().take_while(move |each| now.since(each.at) < WINDOW_MS)
    }
}
