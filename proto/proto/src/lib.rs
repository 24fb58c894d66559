//! Tenure's protocol messages, and their conversions to and from the model.
//!
//! [`v1`] is the public protocol, and [`raft`] the protocol between coordinator nodes. [`convert`] validates all
//! external input, and names the field that is malformed.

pub mod convert;
mod status;

pub use status::{CODE_METADATA_KEY, LEADER_METADATA_KEY, error_of_status, status_of_error};

/// Public protocol: membership, offsets, ownership, operator.
#[allow(missing_docs, clippy::all, clippy::wildcard_enum_match_arm, reason = "generated code")]
pub mod v1 {
    tonic::include_proto!("tenure.v1");
}

/// Between coordinator nodes.
#[allow(missing_docs, clippy::all, clippy::wildcard_enum_match_arm, reason = "generated code")]
pub mod raft {
    tonic::include_proto!("tenure.raft.v1");
}

/// The snapshot format of release 28246fe.
#[doc(hidden)]
#[allow(missing_docs, clippy::all, clippy::wildcard_enum_match_arm, reason = "generated code")]
pub mod stored {
    tonic::include_proto!("tenure.stored.v1");
}

include!(concat!(env!("OUT_DIR"), "/rpc.rs"));

/// Encoded descriptor set of all services, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
