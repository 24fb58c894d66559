//! What makes a cluster unhealthy. `docs/reference/nodes.md` lists the kinds.
//!
//! This adds what only a client can see to the checks that the nodes run too.

use std::collections::BTreeSet;

use serde::Serialize;
use tenure_coordinator::node_problems::node_problems;
use tenure_proto::v1::{ClusterNode, ClusterStatusResponse, NodeProblem};

use super::survey::Survey;

#[derive(Debug, Serialize)]
pub(crate) struct Problem {
    /// Stable, for scripts.
    kind: String,
    node: u64,
    pub(crate) message: String,
    pub(crate) next: String,
}

pub(crate) fn find(survey: &Survey, down: &BTreeSet<u64>) -> Vec<Problem> {
    let mut found = Findings { survey, problems: Vec::new() };
    found.check_one_cluster();

    let own = survey.members().filter_map(|own| Some((own.node, own.health.clone()?)));
    let mut problems = node_problems(&survey.status, &own.collect());
    if survey.is_outside {
        // Only the leader knows the condition of the nodes that this client cannot reach.
        let is_known = |problem: &&NodeProblem| {
            problems.iter().any(|known| known.kind == problem.kind && known.node == problem.node)
        };
        let others = survey.status.problems.iter().filter(|problem| !is_known(problem));
        let others: Vec<_> = others.cloned().collect();
        problems.extend(others);
    }
    for NodeProblem { kind, node, message, next } in problems {
        found.problems.push(Problem { kind, node, message, next });
    }

    for node in &survey.status.nodes {
        if down.contains(&node.node) {
            found.explain_down(node);
        } else if !survey.is_outside {
            found.check_client_address(node);
        }
    }
    found.problems
}

struct Findings<'a> {
    survey: &'a Survey,
    problems: Vec<Problem>,
}

impl Findings<'_> {
    fn add(&mut self, kind: &'static str, node: u64, message: String, next: &str) {
        self.problems.push(Problem { kind: kind.to_owned(), node, message, next: next.to_owned() });
    }

    fn check_one_cluster(&mut self) {
        let survey = self.survey;
        for (address, response) in &survey.responses {
            if let Ok(other) = response
                && survey.is_foreign(other)
            {
                let (theirs, ours) = (identity(other), identity(&survey.status));
                self.add(
                    "different_cluster",
                    other.node,
                    format!("{address} belongs to a different cluster: it is {theirs}, and this status is from {ours}"),
                    "both can grant the same partition: compare them with `tenure groups -c ADDRESS`, then correct the \
                     address, or stop the unwanted cluster and keep its data",
                );
            }
        }
    }

    fn check_client_address(&mut self, node: &ClusterNode) {
        let (id, address) = (node.node, &node.client_address);
        let fault = match self.survey.responses.get(address) {
            Some(Err(error)) => format!("does not respond: {error}"),
            Some(Ok(other)) if other.node != id => format!("leads to node {}", other.node),
            Some(Ok(_)) | None => return,
        };

        self.add(
            "advertised_address",
            id,
            format!("node {id} advertises {address}, which {fault}"),
            "clients are redirected there: make it reachable, or correct client_advertised or [[peers]] and restart the node",
        );
    }

    fn explain_down(&mut self, node: &ClusterNode) {
        let ClusterNode { node: id, raft_address, client_address, .. } = node;
        let Some(own) = self.survey.own_status(*id) else {
            return self.add(
                "down",
                *id,
                format!("node {id} does not respond at its advertised address {client_address}"),
                "check that it is running and reachable there; its log names the cause of an exit",
            );
        };

        let configured = own.health.as_ref().map(|health| &health.configured_raft_address);
        let next = match configured.filter(|configured| *configured != raft_address) {
            Some(moved) => format!(
                "if it has moved, run `tenure cluster add-learner {id} --raft-address {} --client-address {} --reason moved`",
                shlex::try_quote(moved).unwrap_or_default(),
                shlex::try_quote(client_address).unwrap_or_default(),
            ),
            None => "check its log, and the network and certificates between the nodes".to_owned(),
        };
        let message =
            format!("node {id} is running, but does not respond to the leader at {raft_address}");
        self.add("raft_unreachable", *id, message, &next);
    }
}

fn identity(status: &ClusterStatusResponse) -> String {
    let ClusterStatusResponse { node, cluster, incarnation, .. } = status;
    let id = status.cluster_id.as_deref().unwrap_or("none");
    format!("node {node} of {cluster} (ID {id}, incarnation {incarnation})")
}
