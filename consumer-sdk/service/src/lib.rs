#![doc = include_str!("overview.md")]
#![warn(missing_docs)]

mod abilities;
#[cfg(feature = "postgres")]
pub mod adapter;
mod api;
mod calls;
mod deadline;
mod gauge;
mod home;
mod homes;
mod json;
mod letter_topic;
mod outbox;
mod relay;
mod resume;
mod route;
mod run;
mod settings;
#[cfg(test)]
mod simulation;
mod startup;
mod stored;
pub mod testing;
#[cfg(feature = "opentelemetry")]
mod trace;
mod turns;
mod unfenced;
mod worker;

pub use anyhow::{Error, Result};
pub use api::dead_letters::{DeadLetters, RetryReport};
pub use api::handler::{Closure, Handler, closure};
pub use api::message::Message;
pub use api::metrics::Metrics;
pub use api::probes::Status;
pub use api::service::Service;
pub use api::topic::Topic;
pub use home::Transaction;
pub use homes::coordinator::NoTx;
#[cfg(feature = "mysql")]
pub use homes::mysql;
#[cfg(feature = "postgres")]
pub use homes::postgres;
#[cfg(feature = "postgres-sqlx")]
pub use homes::postgres_sqlx;
#[cfg(feature = "sqlite")]
pub use homes::sqlite;
pub use outbox::publish::Publish;
pub use outbox::record::OutputRecord;
pub use route::rejection::{pause, reject, retry_after, skip};
pub use settings::Settings;
pub use stored::records::{DeadLetter, DeferredRecord};
pub use tenure_kafka as kafka;
pub use tenure_sdk as sdk;
pub use tenure_sdk::sink::{Login, Secret};
use tenure_stored::dialect;

/// What most services import. It includes `tokio`, so `#[tokio::main]` needs no further dependency.
pub mod prelude {
    pub use tokio;

    pub use crate::{
        Message, OutputRecord, Publish as _, Result, Service, Settings, Topic, pause, reject,
        retry_after, skip,
    };
}

/// What a language binding implements. Not part of the public API.
#[doc(hidden)]
pub mod backend {
    pub use crate::abilities::Abilities;
    pub use crate::api::probes::{Status, maintain_metrics, render_metrics};
    pub use crate::deadline::{Deadline, Overdue};
    pub use crate::dialect::Dialect;
    pub use crate::home::Work;
    pub use crate::home::{Home, Pending, Usage, write_separately};
    pub use crate::homes::combined::{Combined, postgres_settings};
    pub use crate::json::{Choice, Payload, Shape, TimeValue, json_parts};
    pub use crate::resume::resume_here;
    pub use crate::route::callbacks::{CALLBACK_MAX, ForeignCallbacks};
    pub use crate::route::condition::Condition;
    pub use crate::route::delivery::Delivery;
    pub use crate::route::rejection::{Decision, decide};
    pub use crate::route::sharing::Sharing;
    pub use crate::route::{Entry, Route, RouteOptions, Value};
    pub use crate::run::Run;
    pub use crate::settings::{Spelling, pool_share};
    pub use crate::startup::check_coordinator;
    pub use crate::turns::CallLimit;
}
