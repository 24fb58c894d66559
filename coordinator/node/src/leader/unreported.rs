//! Grants that run by the state, and that their owners' heartbeats do not name.
//!
//! An owner that ended a grant says so by a release, until it is answered. One that does not name a grant for two
//! heartbeat intervals and the slack has lost it without a word: it is asked for the partition, which goes to another.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::State;
use tenure_core::command::{GrantRef, MemberRef};
use tenure_model::{ClusterTime, Epoch, Partition};

/// Since when grants are missing from the heartbeats of their owners.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UnreportedGrants(BTreeMap<MemberRef, BTreeMap<GrantRef, ClusterTime>>);

impl UnreportedGrants {
    /// Compares what a heartbeat names, received at `heard`, with what its member owns.
    pub fn follow(
        &mut self,
        member: &MemberRef,
        named: &BTreeSet<(Partition, Epoch)>,
        state: &State,
        heard: ClusterTime,
    ) {
        let known = self.0.remove(member).unwrap_or_default();
        let Ok((group, record)) = state.member(&member.group, &member.member) else { return };
        let length_ms =
            (record.heartbeat_interval_ms * 2).saturating_add(state.settings.silence_slack_ms);
        let missing = record.owned.iter().filter_map(|partition| {
            let found = group.partitions.get(partition)?;
            let epoch = found.epoch.filter(|_| found.runs())?;
            if named.contains(&(*partition, epoch)) {
                return None;
            }
            let grant = GrantRef { group: member.group.clone(), partition: *partition, epoch };
            let due = known.get(&grant).copied().unwrap_or_else(|| heard.after(length_ms));
            Some((grant, due))
        });
        let missing: BTreeMap<GrantRef, ClusterTime> = missing.collect();
        if !missing.is_empty() {
            self.0.insert(member.clone(), missing);
        }
    }

    /// The member names everything that it owns, or has left.
    pub fn forget(&mut self, member: &MemberRef) {
        self.0.remove(member);
    }

    /// Grants to ask for.
    pub fn due(&self, now: ClusterTime) -> Vec<GrantRef> {
        let all = self.0.values().flatten();
        all.filter(|(_, at)| **at <= now).map(|(grant, _)| grant.clone()).collect()
    }

    /// Removes grants whose revocation was proposed. Their time begins again with the next heartbeat.
    pub fn remove_due(&mut self, now: ClusterTime) {
        self.0.retain(|_, grants| {
            grants.retain(|_, at| *at > now);
            !grants.is_empty()
        });
    }

    /// When the first of them is due.
    pub fn next_due(&self) -> Option<ClusterTime> {
        self.0.values().flatten().map(|(_, at)| *at).min()
    }
}
