//! A partition that waits because members run the client of release 28246fe.

use tenure_core::state::PartitionState;
use tenure_model::{Partition, TopicName};

use super::{Diagnosis, Known, Problem};

/// How many members a diagnosis names.
const NAMED_MAX: usize = 5;

impl Known<'_> {
    pub(super) fn of_legacy_members(
        &self,
        name: &str,
        topic: &TopicName,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let group = self.group;
        let is_blocked = match group.target.get(&partition) {
            Some(member) => group.is_too_old(member, found),
            None => group.excludes_legacy(found) && group.target_epoch == group.epoch,
        };
        if !is_blocked {
            return None;
        }

        let members = group.members.iter();
        let legacy =
            members.filter(|(_, member)| member.is_legacy() && member.subscribes_to(topic));
        let legacy: Vec<&str> = legacy.map(|(id, _)| id.as_str()).take(NAMED_MAX).collect();
        if legacy.is_empty() {
            return None;
        }

        let pending = if group.is_fenced() { "fence" } else { "offset reset" };
        let cause = format!(
            "{name} has no owner: members with the client of release 0.1.0, commit 28246fe ({}) would ignore the pending {pending}",
            legacy.join(", ")
        );
        Some(Diagnosis::new(Problem::ClientTooOld, cause, "upgrade those members"))
    }
}
