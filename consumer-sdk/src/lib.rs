//! Consumer SDK of Tenure.
//!
//! A service links this crate, names its group and topics, and gets partitions one by one, each with an epoch.
//! Every committed offset and every sink write carries the epoch, so that an owner that was rebalanced away is refused
//! by the resource itself, however long it slept.

#![warn(missing_docs)]

mod backoff;
pub mod consumer;
mod coordinator;
mod counters;
mod failure;
pub mod grant;
mod handler_error;
mod journal;
pub mod lease;
pub mod metrics;
pub mod offsets;
#[doc(hidden)]
pub mod partition;
mod predecessor;
pub mod resource;
pub mod session;
pub mod sink;
pub mod source;
pub mod testing;

pub use tenure_model as model;

pub use backoff::{Backoff, Pauses};
pub use consumer::{
    Batch, Consumer, ConsumerBuilder, End, ErrorPolicy, HandlerError, Input, Limits, Owned, Stopper,
};
pub use offsets::{CommitError, OffsetWriter};
pub use predecessor::Predecessor;
