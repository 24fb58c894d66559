//! Why a call of the node's own program has no answer.

use super::{NodeId, PAYLOAD_BYTES_MAX};

/// Why a proposal has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead, or not in the term asked for. Nothing happened; ask the raft leader.
    #[error("this node is not the raft leader of that term; the leader is {leader:?}")]
    NotLeader {
        /// Where members reach the raft leader, if known. This node's own address if only the term is another.
        leader: Option<String>,
    },
    /// Nobody leads at the moment, or the leader has no quorum. Nothing happened; retry.
    #[error("there is no raft leader with a quorum now")]
    NoLeader,
    /// Too many proposals are under way. Nothing happened; retry later.
    #[error("too many proposals are under way")]
    Overloaded,
    /// The disk of this node, or of too many others, is full. Nothing happened; retry later.
    #[error("the disk is full")]
    DiskFull,
    /// The payload is too large. Nothing happened; retrying cannot help.
    #[error("the payload has {size_bytes} bytes, at most {PAYLOAD_BYTES_MAX} are allowed")]
    TooLarge {
        /// Its size.
        size_bytes: usize,
    },
    /// It may have happened or may still happen.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
    /// The node has stopped. Nothing happened.
    #[error("this node has stopped")]
    Stopped,
}

/// Why a linearizable read is not possible on this node now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinearizeError {
    /// This node does not lead.
    #[error("this node is not the raft leader; the leader is {leader:?}")]
    NotLeader {
        /// Where members reach the raft leader.
        leader: Option<String>,
    },
    /// Nobody leads at the moment.
    #[error("there is no raft leader now")]
    NoLeader,
    /// No quorum confirmed this node's leadership in time.
    #[error("no quorum confirmed the leadership in time")]
    TimedOut,
    /// The node has stopped.
    #[error("this node has stopped")]
    Stopped,
}

/// Why leadership was not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead.
    #[error("this node is not the raft leader")]
    NotLeader,
    /// There is no other voter of that id.
    #[error("there is no other voter of that id to take over")]
    NoTarget,
    /// The named node did not take over: another one leads now.
    #[error("node {0} took over, and not the one that was named")]
    Another(NodeId),
    /// A change of the cluster was under way for too long. Nobody was asked.
    #[error("a change of the cluster is under way")]
    Busy,
    /// This node still leads.
    #[error("the other node did not take over in time")]
    TimedOut,
    /// The node has stopped.
    #[error("this node has stopped")]
    Stopped,
}
