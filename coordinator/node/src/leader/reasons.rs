//! Why a plan has a partition where it is, in words. Dry runs, `tenure why` and the page say it alike.

use tenure_core::State;
use tenure_model::{GroupId, Partition};

pub use super::explanation::text;
use super::planner_input::{Measured, input};

/// What decided who is to have a partition, and what the next best member would cost. Nothing where nobody is to have it.
pub fn why(state: &State, id: &GroupId, partition: Partition) -> Option<String> {
    let group = state.group(id).ok()?;
    let member = group.target.get(&partition)?;
    let input = input(id, group, Measured::default(), state.now);
    let target = group.target.iter().map(|(at, member)| (*at, member.clone())).collect();
    let lines = tenure_planner::explain(&input, &target, &[partition]);
    let line = lines.first()?;
    Some(format!("{member} is to have it: {}", text(&input, line)))
}
