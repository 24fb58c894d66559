//! The conditions that a group's members have declared, and their recent changes. From feature level 7.
//!
//! Each distinct declaration is a *selection*, which only members interpret. A member that joins with a selection that no
//! other has causes a [`Change`] from that of the oldest member. So does a release that returns after a rollback, unless
//! it has [just stopped](crate::departure) or is drained.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{ClusterTime, MemberEpoch, MemberId};

use crate::event::MemberJoined;
use crate::state::{Group, Member};

/// The selections that a group stores, unless more than these run.
pub const SELECTIONS_MAX: usize = 8;

/// How long a change protects the types that it adds.
pub const PROTECTION_MS: u64 = 7 * 24 * 3_600_000;

/// Identifies a selection within its group. A later one is higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SelectionId(pub u64);

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTypes {
    /// Increases with each new selection or change.
    pub revision: u64,
    pub selections: BTreeMap<SelectionId, String>,
    /// At most one for each ordered pair of `selections`.
    pub changes: Vec<Change>,
    /// The selection of the member that left last. It precedes that of the first member of an empty group.
    pub last_used: Option<SelectionId>,
    /// Until when a change that [`SELECTIONS_MAX`] has evicted would have lasted.
    pub incomplete_until: ClusterTime,
}

/// The start of a release with other conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub from: SelectionId,
    pub to: SelectionId,
    pub at: ClusterTime,
    pub revision: u64,
}

/// The group that a member joins.
#[derive(Default)]
struct Arrival<'a> {
    /// The selections of the other members, first the one that a change starts from.
    running: &'a [SelectionId],
    /// Those of the members that have just stopped.
    stopped: &'a [SelectionId],
    /// Whether an operator drains the member.
    is_drained: bool,
    /// Below feature level 8.
    may_evict_running: bool,
}

impl Change {
    const fn end(&self) -> ClusterTime {
        self.at.after(PROTECTION_MS)
    }

    fn names(&self, id: SelectionId) -> bool {
        self.from == id || self.to == id
    }
}

impl EventTypes {
    /// The changes that still protect their types.
    pub fn in_force(&self, now: ClusterTime) -> impl Iterator<Item = &Change> {
        self.changes.iter().filter(move |change| now < change.end())
    }

    /// The revision of the last change to a selection.
    #[must_use]
    pub fn arrival(&self, id: SelectionId) -> Option<u64> {
        self.changes.iter().filter(|change| change.to == id).map(|change| change.revision).max()
    }

    fn declare(&mut self, text: &str, arrival: &Arrival<'_>, now: ClusterTime) -> SelectionId {
        let Arrival { running, stopped, is_drained, .. } = *arrival;
        let known = self.selections.iter().find(|(_, known)| *known == text).map(|(id, _)| *id);
        let mut earlier = running.iter().copied().chain(self.last_used);
        let from = earlier.find(|id| self.selections.contains_key(id));

        // An unknown selection is a new release, which can produce its types even while it is drained.
        let is_restart = |id: &SelectionId| {
            is_drained || running.contains(id) || stopped.contains(id) || from == Some(*id)
        };
        if let Some(id) = known.filter(is_restart) {
            return id;
        }

        self.revision += 1;
        let to = known.unwrap_or(SelectionId(self.revision));
        self.selections.insert(to, text.to_owned());

        let is_repeated = |change: &Change| Some(change.from) == from && change.to == to;
        self.changes.retain(|change| now < change.end() && !is_repeated(change));
        self.changes.extend(from.map(|from| Change { from, to, at: now, revision: self.revision }));

        self.evict(&running.iter().copied().chain(from).chain([to]).collect(), arrival);
        to
    }

    /// Drops the selections that have no use, and the oldest ones beyond the limit.
    fn evict(&mut self, used: &BTreeSet<SelectionId>, arrival: &Arrival<'_>) {
        let is_named = |id| self.changes.iter().any(|change| change.names(id));
        self.selections
            .retain(|id, _| used.contains(id) || arrival.stopped.contains(id) || is_named(*id));

        while self.selections.len() > SELECTIONS_MAX
            && let Some(oldest) = self.selections.keys().copied().min_by_key(|id| used.contains(id))
            && (arrival.may_evict_running || !used.contains(&oldest))
        {
            self.selections.remove(&oldest);
            for change in self.changes.extract_if(.., |change| change.names(oldest)) {
                self.incomplete_until = self.incomplete_until.max(change.end());
            }
        }
    }
}

impl Group {
    /// Whether every member observes the event types, so that no loan needs to outlast its trial.
    #[must_use]
    pub fn protects_types(&self) -> bool {
        self.members.values().all(|member| member.selection_id.is_some())
    }

    /// Whether `other` did not start before `member`, or its selection came later. A pod of the old release may restart.
    #[must_use]
    pub fn may_succeed(&self, other: &Member, member: &Member) -> bool {
        self.is_later(other.first_epoch(), other.selection_id, member)
    }

    /// The selections of the [awaited](crate::departure) processes that may succeed `member`.
    pub fn awaited_successors(
        &self,
        member: &Member,
        now: ClusterTime,
    ) -> impl Iterator<Item = SelectionId> {
        let later = self
            .awaited(now)
            .filter(|one| self.is_later(one.first_epoch, one.selection_id, member));
        later.filter_map(|departure| departure.selection_id)
    }

    fn is_later(&self, first_epoch: MemberEpoch, id: Option<SelectionId>, than: &Member) -> bool {
        let arrival = |id: Option<SelectionId>| self.event_types.as_ref()?.arrival(id?);
        first_epoch >= than.first_epoch() || arrival(id) > arrival(than.selection_id)
    }

    /// Stores the selection of a member, unless it has one.
    pub(crate) fn declare_types(
        &mut self,
        joined: &MemberJoined,
        text: &str,
        is_old_rule: bool,
        now: ClusterTime,
    ) {
        // A drained standby may have a type that the running release has dropped, and that this one adds again.
        let mut members = Vec::from_iter(self.members.values());
        members.sort_by_key(|member| (member.draining && !is_old_rule, member.first_epoch()));

        let arrival = Arrival {
            running: &Vec::from_iter(members.iter().filter_map(|member| member.selection_id)),
            stopped: &Vec::from_iter(
                self.recent_departures(now).filter_map(|one| one.selection_id),
            ),
            is_drained: !is_old_rule && self.drains(joined.selectors(), &BTreeSet::new()),
            may_evict_running: is_old_rule,
        };
        let member = self.members.get_mut(&joined.member);
        if let Some(member) = member.filter(|member| member.selection_id.is_none()) {
            let types = Arc::make_mut(self.event_types.get_or_insert_default());
            member.selection_id = Some(types.declare(text, &arrival, now));
        }
    }

    /// Notes the selection of a member that is about to be removed.
    pub(crate) fn note_last_selection(&mut self, name: &MemberId) {
        let id = self.members.get(name).and_then(|member| member.selection_id);
        if let Some(types) = self.event_types.as_mut().filter(|_| id.is_some()) {
            Arc::make_mut(types).last_used = id;
        }
    }

    pub(crate) fn forget_types(&mut self) {
        if let Some(types) = self.event_types.as_mut().map(Arc::make_mut) {
            types.changes.clear();
            types.incomplete_until = ClusterTime::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: ClusterTime = ClusterTime(0);
    const LATER: ClusterTime = ClusterTime(PROTECTION_MS);

    fn beside(running: &[SelectionId]) -> Arrival<'_> {
        Arrival { running, ..Arrival::default() }
    }

    fn changes(types: &EventTypes, now: ClusterTime) -> Vec<String> {
        let text = |id| &types.selections[id];
        types.in_force(now).map(|each| format!("{}>{}", text(&each.from), text(&each.to))).collect()
    }

    #[test]
    fn change_lasts_a_week_from_the_first_member_of_its_release() {
        let mut types = EventTypes::default();
        let old = types.declare("a", &beside(&[]), START);
        assert_eq!(changes(&types, START), [""; 0]);

        let new = types.declare("ab", &beside(&[old]), START);
        assert_eq!(types.declare("ab", &beside(&[old, new]), ClusterTime(5)), new);
        assert_eq!(changes(&types, ClusterTime(PROTECTION_MS - 1)), ["a>ab"]);
        assert_eq!(changes(&types, LATER), [""; 0]);
    }

    #[test]
    fn type_of_an_abandoned_release_is_protected_again_when_it_returns() {
        for returning in ["ab", "abc"] {
            let mut types = EventTypes::default();
            let old = types.declare("a", &beside(&[]), START);
            types.last_used = Some(types.declare("ab", &beside(&[old]), START));

            types.declare(returning, &beside(&[old]), LATER);
            assert_eq!(changes(&types, LATER), [format!("a>{returning}")]);
        }
    }

    #[test]
    fn restart_of_the_whole_group_continues_from_its_last_selection() {
        let mut types = EventTypes::default();
        for text in ["a", "a", "ab", "ab", "a"] {
            types.last_used = Some(types.declare(text, &beside(&[]), START));
        }
        assert_eq!(changes(&types, START), ["a>ab", "ab>a"]);
    }

    #[test]
    fn release_that_has_just_stopped_or_is_drained_adds_no_type_unless_it_is_unknown() {
        let mut types = EventTypes::default();
        let stopped = [types.declare("ab", &beside(&[]), START)];
        let running = [types.declare("a", &beside(&stopped), START)];

        types.declare("ab", &Arrival { stopped: &stopped, ..beside(&running) }, START);
        for text in ["ab", "ac"] {
            types.declare(text, &Arrival { is_drained: true, ..beside(&running) }, START);
        }
        assert_eq!(changes(&types, START), ["ab>a", "a>ac"]);
    }

    #[test]
    fn running_selection_is_never_evicted() {
        let mut types = EventTypes::default();
        let mut running = Vec::new();
        for number in 0..2 * SELECTIONS_MAX {
            running.push(types.declare(&number.to_string(), &beside(&running), START));
        }
        assert_eq!(changes(&types, START).len(), running.len() - 1);

        types.declare("next", &beside(&running[..1]), START);
        assert_eq!(types.selections.len(), SELECTIONS_MAX);
    }

    #[test]
    fn ninth_selection_evicts_the_oldest_that_no_member_has() {
        let mut types = EventTypes::default();
        let old = types.declare("0", &beside(&[]), START);
        for number in 1..=SELECTIONS_MAX {
            assert_eq!(types.incomplete_until, START);
            types.declare(&number.to_string(), &beside(&[old]), START);
        }

        assert_eq!(types.selections.len(), SELECTIONS_MAX);
        assert_eq!(changes(&types, START)[0], "0>2");
        assert_eq!(types.incomplete_until, LATER);
    }
}
