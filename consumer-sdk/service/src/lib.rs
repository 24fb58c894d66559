#![doc = include_str!("overview.md")]
#![warn(missing_docs)]

mod backlog;
mod batch;
mod before;
mod dead_letters;
mod deferred;
mod deferred_table;
mod delivery;
mod gauge;
mod handler;
mod home;
mod homes;
mod json;
mod letter_table;
mod message;
mod orphans;
mod outbox;
mod permits;
mod probes;
mod rejection;
mod retried;
mod route;
mod router;
mod service;
mod settings;
#[cfg(test)]
mod simulation;
mod startup;
pub mod testing;
mod topic;
#[cfg(feature = "opentelemetry")]
mod trace;
mod unserved;
mod worker;

pub use anyhow::{Error, Result};
pub use dead_letters::{DeadLetters, RetryReport};
pub use deferred_table::DeferredRecord;
pub use handler::Handler;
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
pub use letter_table::DeadLetter;
pub use message::Message;
pub use outbox::publish::Publish;
pub use outbox::record::OutputRecord;
pub use rejection::{reject, retry_after, skip};
pub use service::Service;
pub use settings::Settings;
pub use tenure_kafka as kafka;
pub use tenure_sdk as sdk;
pub use tenure_sdk::sink::{Login, Secret};
pub use topic::Topic;

/// What most services import. It includes `tokio`, so `#[tokio::main]` needs no further dependency.
pub mod prelude {
    pub use tokio;

    pub use crate::{
        Message, OutputRecord, Publish as _, Result, Service, Settings, Topic, reject, retry_after,
        skip,
    };
}

/// What a language binding implements. Not part of the public API.
#[doc(hidden)]
pub mod backend {
    pub use crate::delivery::{CALLBACK_MAX, Delivery};
    pub use crate::home::{Home, Pending, write_separately};
    pub use crate::homes::combined::{Combined, postgres_settings};
    pub use crate::letter_table::Dialect;
    pub use crate::probes::{Status, maintain_metrics, render_metrics};
    pub use crate::rejection::{Decision, decide};
    pub use crate::route::{Entry, Route, Value, Work};
    pub use crate::router::Condition;
    pub use crate::startup::check_coordinator;
}
