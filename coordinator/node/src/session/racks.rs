//! Keeps replica racks that a group already knows out of the log.

use tenure_core::State;
use tenure_core::command::TopicReport;
use tenure_model::{GroupId, ReplicaRacks};

/// Clears the racks that equal the stored ones. Every member reports them, and one report is enough.
pub(super) fn omit_known(state: &State, group: &GroupId, reports: &mut [TopicReport]) {
    let Ok(group) = state.group(group) else { return };
    for report in reports {
        let known = group.topics.get(&report.topic_id);
        if known.is_some_and(|known| known.racks == report.racks) {
            report.racks = ReplicaRacks::default();
        }
    }
}
