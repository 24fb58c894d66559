//! A lost owner that continues without the coordinator, while nothing replaces it.

use tenure_core::intent::IntentId;
use tenure_core::state::PartitionState;
use tenure_model::Partition;

use super::{Diagnosis, Known, Problem};

const WARNING: &str = "its former owner may still be writing";

impl Known<'_> {
    /// What a fence means beyond the partitions that the cluster knows.
    pub(super) fn of_forgotten(&self) -> Option<Diagnosis> {
        let (id, group) = (self.id, self.group);
        if !group.is_fenced() {
            return None;
        }

        if group.has_forgotten_owner {
            let cause = format!(
                "{id} is fenced, but a former owner of a deleted topic may still be writing"
            );
            let fence = self.change("fence", None, &[("--sink", "NAME=URL")]);
            return Some(Diagnosis::new(Problem::PauseUnconfirmed, cause, format!("run {fence}")));
        }
        group.partitions.is_empty().then(|| {
            let cause = format!("{id} is fenced{}", self.by(&IntentId::Fence));
            Diagnosis::new(Problem::PartitionFenced, cause, self.lift(&IntentId::Fence))
        })
    }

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
                "wait for a member to register a new epoch\nwithout members, start one or run {fence}"
            );
            let cause = format!("{name} is paused, but {WARNING}");
            return Diagnosis::new(Problem::PauseUnconfirmed, cause, next);
        }

        if is_paused
            || group.is_fenced()
            || matches!(diagnosis.problem, Problem::NoMembers | Problem::NoSubscriber)
        {
            diagnosis.cause += &format!("\n{WARNING}");
        }
        diagnosis
    }
}
