//! A broker loses the end of a log. Owners notice that when they open the partition, but only until the coordinator has
//! stored it: after that the log counts as refilled, and nothing but the stop keeps an owner from reading on.

use tenure_core::command::ResetOffsets;
use tenure_core::{Applied, Command, Event as CoreEvent};
use tenure_model::{NextOffset, OffsetTarget};
use tenure_sdk::partition::StepError;

use super::{Fault, INSIST_MS};
use crate::control::Protection;
use crate::invariants::Fact;
use crate::member::GrantKey;
use crate::node::Waiter;
use crate::rng::nanos;
use crate::world::{Event, World};

impl World {
    pub(super) fn truncate(&mut self) -> bool {
        // An owner that does not verify learns of no reset, and this would hide what the control looks for.
        if self.plan.without == Some(Protection::Verify) {
            return false;
        }
        let Some((partition, owner)) = self.owned_partition() else { return false };
        let Some(other) = self.other_member(&owner) else { return false };

        self.truncated.insert(partition);
        self.move_to(partition, other);
        let delay = self.rng.millis(1_000, 8_000);
        self.after(delay, Event::Mend { fault: Fault::ResetStopped });
        true
    }

    /// Validates the offset at which an owner opens a partition.
    pub(crate) fn check_log(
        &mut self,
        (partition, epoch): GrantKey,
        from: u64,
    ) -> Result<(), StepError> {
        let is_truncated = self.truncated.contains(&partition);
        self.fact(&Fact::LogChecked { partition, epoch, is_truncated });
        if !is_truncated {
            return Ok(());
        }

        if self.plan.without == Some(Protection::StopStored) {
            self.truncated.remove(&partition);
        }
        Err(StepError::Diverged {
            error: "truncated".to_owned(),
            at: NextOffset::new(from / 2).ok(),
        })
    }

    pub(crate) fn refill_stopped(&mut self, outcomes: &[Applied]) {
        for event in outcomes.iter().flat_map(|outcome| &outcome.events) {
            if let CoreEvent::PartitionStopped { partition, .. } = event {
                self.truncated.remove(partition);
            }
        }
    }

    /// Ends the truncations that the coordinator has not learned of, so that none is found at the end of a run.
    pub(super) fn restore_logs(&mut self) {
        for partition in std::mem::take(&mut self.truncated) {
            self.fact(&Fact::LogRestored { partition });
        }
    }

    /// An operator resets each stopped partition to its divergence, and keeps watching.
    pub(super) fn reset_stopped(&mut self) {
        self.after(nanos(INSIST_MS), Event::Mend { fault: Fault::ResetStopped });
        let (Some(node), Ok(group)) = (self.leading(), self.log.state.group(&self.group)) else {
            return;
        };

        let mut partitions = Vec::new();
        for (partition, found) in group.partitions.iter().filter(|(_, found)| found.is_stopped()) {
            let offset = found.divergence.as_ref().and_then(|divergence| divergence.offset);
            partitions.push((*partition, offset.map(OffsetTarget::At)));
        }
        if !partitions.is_empty() {
            let reset = ResetOffsets {
                shift: None,
                operator: self.operator(),
                group: self.group.clone(),
                partitions,
            };
            self.submit(node, Command::ResetOffsets(reset), Waiter::Nobody);
        }
    }
}
