//! The no of a call: from every error of this node to the stable code, the message and the address that go out.

use tenure_core::history::{Forgotten, Moment};
use tenure_core::{Rejection, State};
use tenure_model::{ErrorCode, GroupId, Incarnation};
use tenure_proto::convert::Malformed;
use tenure_proto::v1;

use crate::naming::with_topic_names;

/// Why a call, or one part of it, was not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError {
    pub code: ErrorCode,
    pub message: String,
    /// `FENCED` only; 0: none.
    current_epoch: u64,
    /// `NOT_LEADER` only; empty: not known.
    pub(crate) leader_address: String,
}

impl CallError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message, current_epoch: 0, leader_address: String::new() }
    }

    /// Another node leads, or none.
    pub fn not_leader(address: Option<&str>) -> Self {
        match address {
            Some(address) => Self {
                leader_address: address.to_owned(),
                ..Self::new(
                    ErrorCode::NotLeader,
                    format!("this node is not the raft leader: go to {address}"),
                )
            },
            None => Self::new(
                ErrorCode::NoLeader,
                "there is no raft leader at the moment: try again shortly",
            ),
        }
    }

    /// The caller has seen a later incarnation of the cluster than this node is in.
    pub(crate) fn outdated_node(seen: Incarnation, own: Incarnation) -> Self {
        Self::new(
            ErrorCode::OutdatedNode,
            format!(
                "this node is in incarnation {own} of the cluster, which was restored since and is in {seen}: go to another \
                 node, and stop this one"
            ),
        )
    }

    /// What this node knows may be old.
    pub(crate) fn no_majority() -> Self {
        Self::new(
            ErrorCode::NoLeader,
            "this node cannot reach a majority of the nodes: start those that `tenure cluster` shows as down",
        )
    }

    /// The past that was asked for is not remembered.
    pub(crate) fn forgotten(forgotten: Forgotten) -> Self {
        let Moment { revision, .. } = forgotten.before;
        Self::new(
            ErrorCode::Compacted,
            format!(
                "what was before revision {revision} is forgotten: list the present, and watch from there"
            ),
        )
    }

    pub(crate) fn stopped() -> Self {
        Self::new(ErrorCode::ShuttingDown, "this node is shutting down: go to another one")
    }

    /// The same with topics by their names: what the state refuses knows their ids only.
    pub(crate) fn named(mut self, state: &State, group: &GroupId) -> Self {
        self.message = with_topic_names(state, group, &self.message);
        self
    }

    pub fn to_wire(&self) -> v1::Error {
        v1::Error {
            code: self.code.as_str().to_owned(),
            message: self.message.clone(),
            current_epoch: self.current_epoch,
            leader_address: self.leader_address.clone(),
        }
    }
}

impl From<&Rejection> for CallError {
    fn from(rejection: &Rejection) -> Self {
        let current_epoch = rejection.current_epoch().map_or(0, tenure_model::Epoch::get);
        Self { current_epoch, ..Self::new(rejection.code(), rejection.to_string()) }
    }
}

impl From<Rejection> for CallError {
    fn from(rejection: Rejection) -> Self {
        Self::from(&rejection)
    }
}

impl From<Malformed> for CallError {
    fn from(malformed: Malformed) -> Self {
        Self::new(malformed.code, malformed.to_string())
    }
}

/// A bug in this node: the state answered another question.
pub(crate) fn unexpected(what: &'static str) -> CallError {
    tracing::error!(what, "the state returned an unexpected result");
    CallError::new(ErrorCode::Internal, format!("the node got an unexpected result for a {what}"))
}
