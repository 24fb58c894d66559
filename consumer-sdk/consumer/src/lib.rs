//! Consumes partitions under Tenure, so that a stale owner cannot write to your sinks.
//!
//! A [`Consumer`] joins a group at the coordinator and runs your handler once for each partition that it is granted.
//! Each grant has an *epoch*, which is higher than all earlier ones and accompanies every write and offset commit.
//! A sink rejects a lower epoch than the highest that it has seen, however long the previous owner was paused.
//!
//! For a service that writes to a SQL database, start with `Service` in the crate `tenure`, which is built on this one.
//! Use this crate directly for other sinks, warm handoff, locks or scheduled jobs.
//!
//! # Writing a consumer
//!
//! 1. Pass the group, the topics, a source and the coordinator's addresses to [`Consumer::builder`].
//!    The crate `tenure-kafka` provides the Kafka source.
//! 2. Select the sink that stores the offsets with [`ConsumerBuilder::home`].
//!    The `tenure-sink-*` crates provide sinks. Without one, the coordinator stores the offsets.
//! 3. Build the consumer and run it with a handler. The handler splits its [`Owned`] partition into an [`Input`] and a
//!    writer, and commits each [`Batch`] together with its next offset.
//! 4. Return from the handler when the input ends; [`End`] gives the reason. Return errors too, so that the
//!    [`ErrorPolicy`] can retry them.
//! 5. On shutdown, use the consumer's [`Stopper`] to release the partitions and leave the group.
//!
//! `docs/develop/consumers.md` in the repository has a complete program.
//!
//! # Modules
//!
//! | To | See |
//! |---|---|
//! | Store offsets at the coordinator | [`offsets`] |
//! | Elect a leader or schedule a job | [`resource`] |
//! | Classify write errors, or implement a sink | [`sink`] |
//! | Read from something other than Kafka | [`source`] |
//! | Add figures to `tenure why` | [`report`] |
//! | Test a handler without servers | [`testing`] |

#![warn(missing_docs)]

mod backoff;
pub mod consumer;
mod coordinator;
mod counters;
#[doc(hidden)]
pub mod details;
mod failure;
#[doc(hidden)]
#[allow(missing_docs, reason = "not part of the public API")]
pub mod finished;
pub mod grant;
mod handler_error;
mod journal;
pub mod lease;
#[doc(hidden)]
pub mod letters;
pub mod metrics;
pub mod offsets;
#[doc(hidden)]
pub mod opinion;
#[doc(hidden)]
pub mod partition;
mod predecessor;
#[doc(hidden)]
pub mod redact;
#[doc(hidden)]
pub mod repeats;
pub mod report;
pub mod resource;
#[doc(hidden)]
pub mod rollout;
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
