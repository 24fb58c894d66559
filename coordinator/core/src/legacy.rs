//! Members that run the client of release 28246fe, and state migrated from that release.
//!
//! Such a member has no secret. It would read through an operator's fence or past an offset reset, so it is granted no
//! partition that has one pending. These rules need no gate of their own: no such member exists below [`LEVEL`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_model::{FeatureLevel, GroupId, MemberId, Partition, SecretHash};

use crate::deadline::Timing;
use crate::decide::Draft;
use crate::state::{Group, Member, PartitionState};
use crate::{Event, State};

/// The feature level from which members may join without a secret.
pub const LEVEL: FeatureLevel = FeatureLevel(2);

/// Stands for an empty secret. It is the hash of no known secret.
pub const NO_SECRET: SecretHash = SecretHash([0xff; 32]);

impl Member {
    /// Whether it joined without a secret.
    #[must_use]
    pub fn is_legacy(&self) -> bool {
        self.secret == NO_SECRET
    }
}

impl Group {
    /// Whether the next owner of a partition has to carry out a fence or an offset reset.
    #[must_use]
    pub fn excludes_legacy(&self, partition: &PartitionState) -> bool {
        self.is_fenced() || partition.offset_reset.as_ref().is_some_and(|reset| reset.is_pending())
    }

    /// Whether `member` would ignore what is pending for a partition.
    #[must_use]
    pub fn is_too_old(&self, member: &MemberId, partition: &PartitionState) -> bool {
        self.excludes_legacy(partition) && self.members.get(member).is_some_and(Member::is_legacy)
    }

    /// Adds the legacy members to those that a plan avoids, for each partition with a pending reset.
    #[must_use]
    pub fn avoiding_legacy(
        &self,
        mut avoid: BTreeMap<Partition, BTreeSet<MemberId>>,
    ) -> BTreeMap<Partition, BTreeSet<MemberId>> {
        let legacy = self.members.iter().filter(|(_, member)| member.is_legacy());
        let legacy: Vec<MemberId> = legacy.map(|(id, _)| id.clone()).collect();
        // Under a fence they are planned as draining.
        if legacy.is_empty() || self.is_fenced() {
            return avoid;
        }

        for (partition, _) in
            self.partitions.iter().filter(|(_, state)| self.excludes_legacy(state))
        {
            avoid.entry(*partition).or_default().extend(legacy.iter().cloned());
        }
        avoid
    }
}

/// After a reset was requested or cancelled: plans a legacy member's partition again, and retries its grant.
pub(crate) fn follow_reset(id: &GroupId, group: &Group, partition: Partition, draft: &mut Draft) {
    let Some(target) = group.target.get(&partition) else { return };
    if group.members.get(target).is_some_and(Member::is_legacy) {
        let member = Some(target.clone());
        draft.push(Event::PartitionPlanned { group: id.clone(), partition, member });
        draft.replan(id);
    }
}

impl State {
    /// Starts every deadline at its full duration. Release 28246fe did not store deadlines.
    pub fn start_deadlines(&mut self) {
        let caps_outage_backoff = self.stores_faults();
        let timing = Timing { now: self.time, settings: &self.settings, caps_outage_backoff };
        for group in self.groups.values_mut().map(Arc::make_mut) {
            let mut deadlines = vec![group.retention()];
            deadlines.extend(group.members.iter().map(|(id, member)| member.deadline(id)));
            deadlines.extend(group.partitions.iter().flat_map(|(id, state)| state.deadlines(*id)));

            for deadline in deadlines {
                group.follow_deadlines([None], [deadline], timing);
            }
        }
    }
}
