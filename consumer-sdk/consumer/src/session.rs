//! The member's half of the protocol: one session with the coordinator.
//!
//! A state machine decides and does no IO; the driver runs it on a thread of its own, so that no handler, sink or Kafka
//! client can delay a heartbeat; [`CoordinatorClient`] makes the unary calls.

mod attempts;
mod client;
mod config;
mod connect;
mod driver;
mod event;
mod handle;
#[doc(hidden)]
pub mod machine;
mod nodes;
mod secret;
mod wire;
mod withhold;

pub(crate) use client::Verdict;
pub use client::{
    CallError, CommittedOffset, CoordinatorClient, OffsetCommit, Refused, Repeat, Subscriptions,
    VerifyOk,
};
pub(crate) use config::Extensions;
pub use config::SessionConfig;
#[doc(hidden)]
pub use connect::Dial;
pub use driver::Session;
#[doc(inline)]
pub use event::{
    EndCause, Failure, LostCause, PendingReset, Phase, Preparing, Progress, ReleaseReason,
    SessionEvent,
};
pub use handle::SessionHandle;
pub use secret::Secret;
pub use tenure_identity::{Channel, Credentials};
