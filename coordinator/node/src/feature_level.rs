//! When the Raft leader raises the feature level, and what it does until the level is one that it serves.
//!
//! Every log begins at level 1, and a directory of an earlier release ends below [`OLDEST_SERVED`]. There, the leader defers
//! requests and ends no lease. It writes nothing that the earlier release could not read, until it raises the level.

use std::collections::BTreeMap;

use tenure_core::State;
use tenure_core::level::OLDEST_SERVED;
use tenure_model::{ErrorCode, FeatureLevel};

use crate::error::CallError;
use crate::raft::NodeId;

/// What an operator does about a node that holds the level below [`OLDEST_SERVED`].
pub(crate) const REMEDY: &str =
    "upgrade or stop every node that is older than 0.1.8, and keep a majority running";

/// Whether a Raft leader may serve requests on `state`.
pub(crate) fn is_served(state: &State) -> bool {
    state.level >= OLDEST_SERVED
}

/// The level to raise the cluster to, if any. `supported` has the highest level of each node that responds.
pub(crate) fn next_level(
    current: FeatureLevel,
    voters: &[NodeId],
    learners: &[NodeId],
    supported: &BTreeMap<NodeId, FeatureLevel>,
) -> Option<FeatureLevel> {
    let responding =
        |nodes: &[NodeId]| nodes.iter().filter(|id| supported.contains_key(id)).count();
    let level = supported.values().copied().min().filter(|level| *level > current)?;

    // All nodes were stopped for an upgrade, and one is dead. Waiting for it would keep the whole cluster down. If it
    // returns with its old version, it exits at this entry and keeps its data.
    if current < OLDEST_SERVED {
        let has_majority = responding(voters) * 2 > voters.len();
        return (has_majority && level >= OLDEST_SERVED).then_some(level);
    }

    // A node that is restarting may return with its old version, so a rolling upgrade can be taken back until its end.
    (responding(voters) == voters.len() && responding(learners) == learners.len()).then_some(level)
}

/// The retryable error of a request below [`OLDEST_SERVED`]. `outdated` are the nodes that respond and lack that level.
pub(crate) fn deferral(level: FeatureLevel, outdated: &[NodeId]) -> CallError {
    let nodes = outdated.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    let cause = match outdated {
        [] => "the Raft leader is raising it; if this lasts, run `tenure cluster`".to_owned(),
        [_] => format!("node {nodes} holds it back; {REMEDY}"),
        _ => format!("nodes {nodes} hold it back; {REMEDY}"),
    };
    let message = format!(
        "the cluster is at feature level {level}, and this version serves requests from level {OLDEST_SERVED}: {cause}"
    );
    CallError::new(ErrorCode::Overloaded, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 to 3 vote, and node 4 is a learner. A level of 0 stands for no response.
    fn next(current: u32, levels: [u32; 4]) -> Option<u32> {
        let nodes = [1, 2, 3, 4].map(NodeId);
        let supported = nodes.into_iter().zip(levels.map(FeatureLevel));
        let supported = supported.filter(|(_, level)| level.0 > 0).collect();
        next_level(FeatureLevel(current), &nodes[..3], &nodes[3..], &supported).map(|level| level.0)
    }

    #[test]
    fn served_level_rises_only_when_every_node_supports_the_next() {
        assert_eq!(next(8, [9, 9, 9, 9]), Some(9));
        assert_eq!(next(8, [10, 9, 10, 10]), Some(9));
        for levels in [[9, 9, 8, 9], [9, 9, 0, 9], [9, 9, 9, 8], [9, 9, 9, 0], [8, 8, 8, 8]] {
            assert_eq!(next(8, levels), None, "{levels:?}");
        }
    }

    #[test]
    fn unserved_level_rises_without_a_silent_minority() {
        assert_eq!(next(1, [9, 9, 9, 9]), Some(9));
        assert_eq!(next(7, [9, 9, 0, 0]), Some(9));
        assert_eq!(next(7, [9, 8, 0, 9]), Some(8));
        assert_eq!(next(7, [9, 0, 0, 9]), None);
    }

    #[test]
    fn running_node_of_an_earlier_release_can_always_lead_again() {
        assert_eq!(next(7, [9, 9, 7, 9]), None);
        assert_eq!(next(7, [9, 9, 9, 7]), None);
        assert_eq!(next(4, [9, 9, 7, 9]), None);
    }

    #[test]
    fn deferral_is_retryable_and_names_the_nodes_to_upgrade() {
        let error = deferral(FeatureLevel(7), &[NodeId(2), NodeId(3)]);

        assert!(error.code.is_retryable());
        assert!(error.message.contains("nodes 2, 3 hold it back; upgrade or stop"), "{error:?}");
    }
}
