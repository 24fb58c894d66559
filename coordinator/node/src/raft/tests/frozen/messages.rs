//! The bytes that nodes of release c5269d3 exchange. Never change them.

use std::fmt::Debug;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::{hex, log_id, membership};
use crate::raft::identity::Stage;
use crate::raft::messages::SnapshotAnnouncement;
use crate::raft::types::{
    Entry, NodeId, Payload, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use crate::raft::wire::{Introduction, KnownMembership, Message};

/// Checks both directions. Spaces in `frozen` separate the fields.
#[track_caller]
fn check<T: Message + Debug>(message: &T, frozen: &str) {
    let encoded = message.encode().unwrap();
    assert_eq!(hex(&encoded), frozen.replace(' ', ""), "{message:?}");

    let decoded = T::decode(&encoded).unwrap();
    assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
    assert_eq!(decoded.encode().unwrap(), encoded);
}

fn candidate() -> Vote {
    Vote::new(3, NodeId(5))
}

fn leader() -> Vote {
    Vote::new_committed(4, NodeId(6))
}

#[test]
fn votes() {
    let last = Some(log_id(2, 300));
    let request = VoteRequest::<TypeConfig>::new(candidate(), last);

    check(&request, "03010500 0102ac02 00");
    check(&VoteRequest { leadership_transfer: true, ..request }, "03010500 0102ac02 01");
    check(&VoteResponse::<TypeConfig>::new(candidate(), None, true), "03010500 01 00");
    check(&VoteResponse::<TypeConfig>::new(leader(), last, false), "04010601 00 0102ac02");
}

#[test]
fn appends() {
    type Response = AppendEntriesResponse<TypeConfig>;
    let entry = |index, payload| Entry { log_id: log_id(4, index), payload };
    let request = AppendEntriesRequest::<TypeConfig> {
        vote: leader(),
        prev_log_id: Some(log_id(2, 7)),
        entries: vec![
            entry(8, EntryPayload::Blank),
            entry(9, EntryPayload::Normal(Payload(Bytes::from_static(b"abc")))),
            entry(10, EntryPayload::Membership(membership())),
        ],
        leader_commit: Some(log_id(2, 6)),
    };

    check(
        &request,
        "04010601 010207 03 040800 04090103616263 040a02010101010103613a3103613a32 010206",
    );
    check(&Response::Success, "00");
    check(&Response::PartialSuccess(Some(log_id(4, 8))), "01 010408");
    check(&Response::Conflict, "02");
    check(&Response::HigherVote(leader()), "03 04010601");
}

#[test]
fn leadership_transfers() {
    type Response = TransferLeaderResponse<TypeConfig>;
    let last = Some(log_id(4, 8));
    let request = TransferLeaderRequest::<TypeConfig>::new(leader(), NodeId(2), last);
    let changed = TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() };
    let behind = TransferLeaderError::LogNotFlushed { expected: last, actual: None };

    check(&request, "04010601 02 010408");
    check(&Response::Ok(()), "00");
    check(&Response::Err(changed), "01 00 04010601 03010500");
    check(&Response::Err(behind), "01 01 010408 00");
}

#[test]
fn snapshots() {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(2, 300)),
        last_membership: StoredMembership::new(Some(log_id(0, 0)), membership()),
    };

    check(
        &SnapshotAnnouncement::new(leader(), meta, &Bytes::from_static(b"body")),
        "04010601 0102ac02 010000 010101010103613a3103613a32 04 b297a0dd0d",
    );
    check(&SnapshotResponse::<TypeConfig>::new(leader()), "04010601");
}

#[test]
fn introductions() {
    let stages = [Stage::Forming, Stage::Founded, Stage::Joining, Stage::Established];

    for (tag, stage) in stages.into_iter().enumerate() {
        let introduction = Introduction {
            incarnation: "a".to_owned(),
            stage,
            founders: [("1".to_owned(), "b".to_owned())].into(),
            members: membership().nodes().map(|(id, node)| (*id, node.clone())).collect(),
            voters: [NodeId(2)].into(),
            membership: Some(KnownMembership { index: 7, nodes: [NodeId(3)].into() }),
        };
        check(&introduction, &format!("0161 0{tag} 0101310162 010103613a3103613a32 0102 01070103"));
    }
}
