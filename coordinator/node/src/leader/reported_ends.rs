//! Where partitions end, said by somebody who asks their source. Kept for people: nothing is decided by it.

use std::collections::BTreeMap;

use tenure_core::State;
use tenure_model::{ClusterTime, GroupId, Partition};

/// What was last said of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedEnd {
    pub end_offset: u64,
    /// Where its group read next; nothing: not known.
    pub position: Option<u64>,
    /// How long the record there had waited; 0: there was none.
    pub waiting_ms: Option<u64>,
    /// How long ago that was said.
    pub age_ms: u64,
}

/// The newest word on each partition, and when it came. Never more of them than the state has partitions.
#[derive(Clone, Debug, Default)]
pub struct ReportedEnds(BTreeMap<GroupId, BTreeMap<Partition, (ClusterTime, ReportedEnd)>>);

impl ReportedEnds {
    /// Takes in what was said at `now` of partitions of `id` that the state has.
    pub fn hear(
        &mut self,
        id: &GroupId,
        ends: Vec<(Partition, ReportedEnd)>,
        state: &State,
        now: ClusterTime,
    ) {
        self.0.retain(|known, _| state.groups.contains_key(known));
        let Some(group) = state.groups.get(id) else { return };
        let known = self.0.entry(id.clone()).or_default();
        let ends = ends.into_iter().filter(|(name, _)| group.partitions.contains_key(name));
        known.extend(ends.map(|(partition, end)| (partition, (now, end))));
        // Seldom: a large group comes in many parts, and each would go through all of it.
        if known.len() > group.partitions.len() {
            known.retain(|partition, _| group.partitions.contains_key(partition));
        }
    }

    /// What is known of `group`, or of all groups, with its age at `now`.
    pub fn known(
        &self,
        group: Option<&GroupId>,
        now: ClusterTime,
    ) -> BTreeMap<GroupId, BTreeMap<Partition, ReportedEnd>> {
        let aged = |(partition, (at, end)): (&Partition, &(ClusterTime, ReportedEnd))| {
            (*partition, ReportedEnd { age_ms: now.since(*at), ..*end })
        };
        let meant = self.0.iter().filter(|(id, _)| group.is_none_or(|group| group == *id));
        meant.map(|(id, ends)| (id.clone(), ends.iter().map(aged).collect())).collect()
    }
}
