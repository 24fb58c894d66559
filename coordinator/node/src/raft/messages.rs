//! The encoding of Raft messages between nodes.
//!
//! Postcard is positional, so the order and number of fields and variants here are the wire format. They never change:
//! nodes of different releases exchange these messages during a rolling upgrade. New data goes into the protobuf envelope.

use std::io;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::stored::{EntryBody, LogIdRecord, SnapshotMetaRecord, invalid};
use super::types::{NodeId, SnapshotMeta, TypeConfig, Vote};
use super::wire::Message;

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteBody {
    term: u64,
    /// Always present. The tag byte is part of the format.
    voted_for: Option<NodeId>,
    committed: bool,
}

impl From<&Vote> for VoteBody {
    fn from(vote: &Vote) -> Self {
        let Vote { leader_id, committed } = *vote;
        Self { term: leader_id.term, voted_for: Some(leader_id.voted_for), committed }
    }
}

impl VoteBody {
    fn into_vote(self) -> io::Result<Vote> {
        let node = self.voted_for.ok_or_else(|| invalid("a vote names no node"))?;
        Ok(Vote { committed: self.committed, ..Vote::new(self.term, node) })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRequestBody {
    vote: VoteBody,
    last: Option<LogIdRecord>,
    leadership_transfer: bool,
}

impl Message for VoteRequest<TypeConfig> {
    type Body = VoteRequestBody;

    fn to_body(&self) -> Self::Body {
        VoteRequestBody {
            vote: (&self.vote).into(),
            last: self.last_log_id.map(Into::into),
            leadership_transfer: self.leadership_transfer,
        }
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        Ok(Self {
            vote: body.vote.into_vote()?,
            last_log_id: body.last.map(Into::into),
            leadership_transfer: body.leadership_transfer,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteResponseBody {
    vote: VoteBody,
    granted: bool,
    last: Option<LogIdRecord>,
}

impl Message for VoteResponse<TypeConfig> {
    type Body = VoteResponseBody;

    fn to_body(&self) -> Self::Body {
        VoteResponseBody {
            vote: (&self.vote).into(),
            granted: self.vote_granted,
            last: self.last_log_id.map(Into::into),
        }
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        Ok(Self {
            vote: body.vote.into_vote()?,
            vote_granted: body.granted,
            last_log_id: body.last.map(Into::into),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequestBody {
    vote: VoteBody,
    previous: Option<LogIdRecord>,
    entries: Vec<EntryBody>,
    committed: Option<LogIdRecord>,
}

impl Message for AppendEntriesRequest<TypeConfig> {
    type Body = AppendRequestBody;

    fn to_body(&self) -> Self::Body {
        AppendRequestBody {
            vote: (&self.vote).into(),
            previous: self.prev_log_id.map(Into::into),
            entries: self.entries.iter().map(Into::into).collect(),
            committed: self.leader_commit.map(Into::into),
        }
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        let entries = body.entries.into_iter().map(EntryBody::into_entry);
        Ok(Self {
            vote: body.vote.into_vote()?,
            prev_log_id: body.previous.map(Into::into),
            entries: entries.collect::<io::Result<_>>()?,
            leader_commit: body.committed.map(Into::into),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponseBody {
    Success,
    PartialSuccess(Option<LogIdRecord>),
    Conflict,
    HigherVote(VoteBody),
}

impl Message for AppendEntriesResponse<TypeConfig> {
    type Body = AppendResponseBody;

    fn to_body(&self) -> Self::Body {
        match self {
            Self::Success => AppendResponseBody::Success,
            Self::PartialSuccess(last) => AppendResponseBody::PartialSuccess(last.map(Into::into)),
            Self::Conflict => AppendResponseBody::Conflict,
            Self::HigherVote(vote) => AppendResponseBody::HigherVote(vote.into()),
        }
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        Ok(match body {
            AppendResponseBody::Success => Self::Success,
            AppendResponseBody::PartialSuccess(last) => Self::PartialSuccess(last.map(Into::into)),
            AppendResponseBody::Conflict => Self::Conflict,
            AppendResponseBody::HigherVote(vote) => Self::HigherVote(vote.into_vote()?),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRequestBody {
    vote: VoteBody,
    to: NodeId,
    last: Option<LogIdRecord>,
}

impl Message for TransferLeaderRequest<TypeConfig> {
    type Body = TransferRequestBody;

    fn to_body(&self) -> Self::Body {
        TransferRequestBody {
            vote: self.from_leader().into(),
            to: *self.to_node_id(),
            last: self.last_log_id().copied().map(Into::into),
        }
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        Ok(Self::new(body.vote.into_vote()?, body.to, body.last.map(Into::into)))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged { expected: VoteBody, actual: VoteBody },
    LogNotFlushed { expected: Option<LogIdRecord>, actual: Option<LogIdRecord> },
}

impl Message for TransferLeaderResponse<TypeConfig> {
    type Body = Result<(), TransferRefusal>;

    fn to_body(&self) -> Self::Body {
        let Err(error) = self else { return Ok(()) };

        Err(match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRefusal::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                TransferRefusal::LogNotFlushed { expected, actual }
            }
        })
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        let Err(refusal) = body else { return Ok(Ok(())) };

        Ok(Err(match refusal {
            TransferRefusal::VoteChanged { expected, actual } => {
                let (expected, actual) = (expected.into_vote()?, actual.into_vote()?);
                TransferLeaderError::VoteChanged { expected, actual }
            }
            TransferRefusal::LogNotFlushed { expected, actual } => {
                let (expected, actual) = (expected.map(Into::into), actual.map(Into::into));
                TransferLeaderError::LogNotFlushed { expected, actual }
            }
        }))
    }
}

/// The first message of a snapshot transfer. The snapshot follows in chunks.
#[derive(Debug)]
pub(crate) struct SnapshotAnnouncement {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) size_bytes: u64,
    pub(crate) checksum: u32,
}

impl SnapshotAnnouncement {
    pub(crate) fn new(vote: Vote, meta: SnapshotMeta, body: &Bytes) -> Self {
        Self { vote, meta, size_bytes: body.len() as u64, checksum: crc32fast::hash(body) }
    }
}

impl Message for SnapshotAnnouncement {
    type Body = (VoteBody, SnapshotMetaRecord, u64, u32);

    fn to_body(&self) -> Self::Body {
        ((&self.vote).into(), (&self.meta).into(), self.size_bytes, self.checksum)
    }

    fn from_body((vote, meta, size_bytes, checksum): Self::Body) -> io::Result<Self> {
        Ok(Self { vote: vote.into_vote()?, meta: meta.into_meta()?, size_bytes, checksum })
    }
}

impl Message for SnapshotResponse<TypeConfig> {
    type Body = VoteBody;

    fn to_body(&self) -> Self::Body {
        (&self.vote).into()
    }

    fn from_body(body: Self::Body) -> io::Result<Self> {
        Ok(Self { vote: body.into_vote()? })
    }
}
