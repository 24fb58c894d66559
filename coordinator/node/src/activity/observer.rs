//! The samples and verdicts of a leader without its node, for the simulator.

use tenure_core::State;
use tenure_proto::v1;

use super::series::Series;
use crate::leader::member_status::Statuses;
use crate::views::describe::list_groups;
use crate::views::heard::heard;

/// See the module.
#[derive(Default)]
pub struct Observer(Series);

impl Observer {
    /// Takes a sample, and returns the groups as `ListGroups` would.
    pub fn observe(
        &mut self,
        state: &State,
        mut statuses: Statuses,
        steady_ms: u64,
    ) -> Vec<v1::GroupSummary> {
        self.0.record(
            Series::measure(state, &statuses),
            state.now,
            steady_ms,
            state.settings.stalled_after_ms,
        );

        self.0.add_to(&mut statuses, None);
        statuses.steady_ms = steady_ms;
        list_groups(state, heard(state, Some(&statuses))).groups
    }
}
