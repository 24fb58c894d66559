//! Chooses the grant of a new member whose next rejection or deferral is tried on a settled member.
//!
//! The owner of a *sampled* grant treats that decision as a failure, and [`super::trials`] does the rest. A partition that
//! returns has a new grant, so the decision then stands.

use tenure_core::state::Group;
use tenure_model::{ClusterTime, Epoch, MemberId, Partition};

use super::evidence::Evidence;
use super::gate::{SAMPLES_MAX, STUCK_MS};

impl Evidence {
    pub(super) fn sampled(
        &self,
        name: &MemberId,
        group: &Group,
        now: ClusterTime,
    ) -> Option<Epoch> {
        let member = self.members.get(name)?;

        // A record that has found no witness by then must not wait any longer.
        let has_trial = group.members.get(name)?.trials().next().is_some();
        let sample = member.failures.values().find(|failure| failure.is_sample);
        if let Some(held) = sample.filter(|held| has_trial || now.since(held.since) < STUCK_MS) {
            return Some(held.epoch);
        }
        if member.score.sample_count >= SAMPLES_MAX {
            return None;
        }

        let can_be_tried = |at: &Partition| {
            !member.failures.contains_key(at)
                && !self.stalls.0.contains_key(at)
                && group.may_lend(name, *at)
                && self.healthy_settled.iter().any(|(_, other)| group.may_receive(other, *at, 0))
        };
        let partition =
            member.score.unusual_partitions(&self.past).into_iter().find(can_be_tried)?;
        group.partitions.get(&partition)?.epoch
    }
}
