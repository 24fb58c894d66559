//! Distributes a group's [event types](tenure_core::event_types), and notes the partitions that need a certain release.
//!
//! An owner that may not skip a record waits there, and reports the selections that match it. Plans then keep the
//! partition among members with such a selection. A new leader learns this again from the next wait.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::event_types::{EventTypes, SelectionId};
use tenure_core::state::{Group, Member};
use tenure_model::{ClusterTime, MemberId, Partition};
use tenure_proto::v1;

use crate::leader::member_status::{Hindrance, MemberStatus};

/// How long the types that a change drops, while it adds others, may be the old names of those.
const RENAME_MS: u64 = 3_600_000;

#[derive(Clone, Debug, Default)]
pub(super) struct TypeTracker {
    /// The selections of which the owner of a partition needs one.
    pub(super) needs: BTreeMap<Partition, BTreeSet<SelectionId>>,
    /// A later selection may match too, so `needs` holds only for this revision.
    revision: u64,
    acknowledged: BTreeMap<MemberId, u64>,
    /// The members whose types all owners have known.
    announced: BTreeSet<MemberId>,
}

impl TypeTracker {
    /// Applies a heartbeat.
    pub(super) fn reported(
        &mut self,
        (name, member): (&MemberId, &Member),
        status: &MemberStatus,
        group: &Group,
        now: ClusterTime,
    ) {
        let Some(types) = recent(group, now) else { return };
        self.acknowledged.insert(name.clone(), status.types_revision);
        if !self.awaits_owners((name, member), types, group) {
            self.announced.insert(name.clone());
        }

        for held in status.held.iter().filter(|held| member.owned.contains(&held.partition)) {
            if let Some(Hindrance::AwaitsType { selections, .. }) = held.hindrance.as_deref()
                && !successors(group, member).is_disjoint(selections)
            {
                self.needs.insert(held.partition, selections.clone());
            }
        }
    }

    /// Forgets the needs that all members meet, or none.
    pub(super) fn refresh(&mut self, group: &Group, now: ClusterTime) {
        let revision = recent(group, now).map_or(0, |types| types.revision);
        if std::mem::replace(&mut self.revision, revision) != revision || self.needs.is_empty() {
            return self.needs.clear();
        }

        let running = BTreeSet::from_iter(group.members.values().map(|member| member.selection_id));
        self.needs.retain(|_, selections| {
            let met_count = running.iter().flatten().filter(|id| selections.contains(id)).count();
            (1..running.len()).contains(&met_count)
        });
    }

    pub(super) fn forget(&mut self, name: &MemberId) {
        self.acknowledged.remove(name);
        self.announced.remove(name);
    }

    /// What a member must observe.
    pub(super) fn to_wire(
        &self,
        name: &MemberId,
        group: &Group,
        now: ClusterTime,
    ) -> Option<v1::EventTypes> {
        let member = group.members.get(name).filter(|member| member.selection_id.is_some())?;
        let types = recent(group, now)?;

        let is_known = self.acknowledged.get(name) == Some(&types.revision);
        let texts = types.selections.iter().filter(|_| !is_known);
        let selections =
            texts.map(|(id, text)| v1::DeclaredSelection { id: id.0, text: text.clone() });
        let changes = types.in_force(now).map(|change| v1::TypeChange {
            from: change.from.0,
            to: change.to.0,
            is_recent: now.since(change.at) < RENAME_MS,
        });

        let mut later = successors(group, member);
        later.extend(
            group.awaited_successors(member, now).filter(|id| Some(*id) != member.selection_id),
        );

        Some(v1::EventTypes {
            revision: types.revision,
            selections: selections.collect(),
            changes: changes.collect(),
            successors: later.into_iter().map(|id| id.0).collect(),
            awaits_owners: self.awaits_owners((name, member), types, group),
        })
    }

    /// Whether another process may still skip the types that `member` has added.
    fn awaits_owners(
        &self,
        (name, member): (&MemberId, &Member),
        types: &EventTypes,
        group: &Group,
    ) -> bool {
        let needed = member.selection_id.and_then(|id| types.arrival(id));
        if needed.is_none() || self.announced.contains(name) {
            return false;
        }

        // A plain consumer has no selection, and never acknowledges one.
        let is_unaware = |(other, record): (&MemberId, &Member)| {
            record.selection_id.is_some_and(|id| Some(id) != member.selection_id)
                && record.absence.is_none()
                && self.acknowledged.get(other).copied() < needed
        };
        // An owner that is cut off continues after its lease, until a successor registers a later epoch.
        let mut unfenced = group
            .partitions
            .iter()
            .filter(|(_, state)| state.former_owner.is_some() && !state.is_stopped());
        // The first member of a group whose owners are all cut off has no target yet.
        let is_planned = |at| group.target.get(at).is_some() || group.target_epoch < group.epoch;
        group.members.iter().any(is_unaware)
            || unfenced.any(|(at, _)| group.may_own(name, *at) && is_planned(at))
    }
}

fn recent(group: &Group, now: ClusterTime) -> Option<&EventTypes> {
    group.event_types.as_deref().filter(|types| types.in_force(now).next().is_some())
}

/// The selections of the releases that may be replacing that of `member`.
fn successors(group: &Group, member: &Member) -> BTreeSet<SelectionId> {
    let others = group.members.values().filter(|other| other.selection_id != member.selection_id);
    let later = others.filter(|other| group.may_succeed(other, member));
    later.filter_map(|other| other.selection_id).collect()
}
