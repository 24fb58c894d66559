//! A lost owner that continues without the coordinator, while nothing replaces it.

use tenure_core::state::PartitionState;
use tenure_model::Partition;

use super::{Diagnosis, Known, Problem};

const WARNING: &str = "its former owner may still be writing";

impl Known<'_> {
    /// Adds the warning to `diagnosis` if the partition only seems to be stopped.
    pub(super) fn with_former_owner(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
        mut diagnosis: Diagnosis,
    ) -> Diagnosis {
        let group = self.group;
        let topic = group.topics.get(&partition.topic_id);
        if found.former_owner.is_none() || topic.is_none_or(|topic| topic.frozen_by.is_some()) {
            return diagnosis;
        }

        let is_paused = group.needs_registration(partition);
        if is_paused && diagnosis.problem > Problem::PauseUnconfirmed {
            let fence = self.change("fence", None, &[("--sink", "NAME=URL")]);
            let next = format!(
                "wait for a member to register a new epoch; without members, start one or run {fence}"
            );
            let cause = format!("{name} is paused, but {WARNING}");
            return Diagnosis::new(Problem::PauseUnconfirmed, cause, next);
        }

        if is_paused || group.is_fenced() || diagnosis.problem == Problem::NoMembers {
            diagnosis.cause += &format!("; {WARNING}");
        }
        diagnosis
    }
}
