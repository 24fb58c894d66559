//! Facts from heartbeats that wait to be written to the log.

use std::collections::BTreeMap;

use tenure_core::State;
use tenure_core::command::{GrantRef, MemberRef};
use tenure_core::fault::{Fault, Observation};
use tenure_model::ClusterTime;
use tenure_model::limits::REQUEST_PARTITIONS_MAX;

use super::member_status::Held;
use super::sessions::Checkpoint;

/// How long committed offsets are collected for one entry. A divergence is written at once.
const BATCH_MS: u64 = 1_000;

/// The newest observation of each grant. It stays until the state has it, so a lost proposal is repeated.
#[derive(Clone, Debug, Default)]
pub(super) struct Observations {
    pending: BTreeMap<GrantRef, Observation>,
    due_at: ClusterTime,
}

impl Observations {
    /// Takes what a heartbeat reports about the member's own grants.
    pub(super) fn add(
        &mut self,
        from: &MemberRef,
        held: &[Held],
        checkpoints: Vec<Checkpoint>,
        state: &State,
    ) {
        for (partition, epoch, observation) in
            checkpoints.into_iter().chain(held.iter().filter_map(divergence))
        {
            let grant = GrantRef { group: from.group.clone(), partition, epoch };
            let is_owner = state.check_owner(&from.group, &from.member, partition, epoch).is_ok();
            if !is_owner || !state.is_changed_by(&grant, observation) {
                continue;
            }

            if is_urgent(observation) {
                self.due_at = ClusterTime::default();
            }
            self.pending.insert(grant, observation);
        }
    }

    /// Takes the last heartbeat of a member that is gone. The state decides which of its offsets are still of use.
    pub(super) fn add_lost(&mut self, from: &MemberRef, held: &[Held]) {
        for &Held { partition, epoch, committed, ref window, .. } in held {
            let observation = match window {
                Some(window) => {
                    Some(Observation::LostWith { committed, finished: window.finished })
                }
                None => committed.map(Observation::LostAt),
            };

            let grant = GrantRef { group: from.group.clone(), partition, epoch };
            self.pending.extend(observation.map(|observation| (grant, observation)));
        }
    }

    /// Returns the observations to propose at `now`.
    pub(super) fn next_batch(
        &mut self,
        state: &State,
        now: ClusterTime,
    ) -> Vec<(GrantRef, Observation)> {
        if now < self.due_at || self.pending.is_empty() {
            return Vec::new();
        }
        self.pending.retain(|grant, observation| state.is_changed_by(grant, *observation));
        self.due_at = now.after(BATCH_MS);

        let mut batch: Vec<_> = self.pending.clone().into_iter().collect();
        batch.sort_by_key(|(_, observation)| !is_urgent(*observation));
        batch.truncate(REQUEST_PARTITIONS_MAX);
        batch
    }
}

fn divergence(held: &Held) -> Option<Checkpoint> {
    let Fault::LogDiverged(divergence) = held.fault? else { return None };
    Some((held.partition, held.epoch, Observation::Diverged(divergence)))
}

const fn is_urgent(observation: Observation) -> bool {
    matches!(observation, Observation::Diverged(_))
}
