//! Tenure's record source for Kafka, which reads from explicit offsets.
//!
//! [`KafkaSource`] never joins a consumer group or stores an offset at the broker: its caller decides which partitions
//! it reads, and from where. One thread owns the Kafka client, its queue of fetched records and all streams, so no
//! record enters a stream after `close` has returned.
//!
//! [`KafkaSettings::from_file`] reads TLS and SASL settings from a properties file. OpenSSL is compiled in by default; to
//! link the system's, disable the default features and enable `system-openssl`.

#![warn(missing_docs)]
#![allow(
    unsafe_code,
    reason = "batches, partition errors and topic ids are reached through librdkafka's C interface only"
)]

mod aliases;
mod checker;
mod client;
mod command;
mod convert;
mod credentials;
mod ends;
mod epochs;
mod fault;
mod ffi;
mod group;
mod identity;
mod load;
mod lookup;
mod mirror;
mod oauth;
mod owner;
mod predecessor;
mod prober;
mod properties;
mod reader;
mod repeats;
mod sender;
mod settings;
mod shared;
mod shared_buffer;
mod source;
mod starts;

#[doc(hidden)]
pub mod connect;
#[doc(hidden)]
pub mod mock;
#[doc(hidden)]
pub mod producer;

pub use group::{GroupError, KafkaGroup};
pub use mirror::{KafkaMirror, MIRROR_INTERVAL, MIRROR_METADATA};
pub use oauth::{OAuthToken, TokenProvider};
pub use predecessor::KafkaPredecessor;
#[doc(hidden)]
pub use predecessor::{PossiblePredecessor, Presence};
pub use properties::PropertiesError;
#[doc(hidden)]
pub use properties::ServiceProperties;
pub use settings::{KafkaSettings, SettingsError};
pub use source::{KafkaSource, StartError};

#[cfg(test)]
mod exit_tests;
