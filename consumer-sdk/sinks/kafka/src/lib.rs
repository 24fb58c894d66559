//! Fenced Kafka sink: records, offset and fence move in one Kafka transaction.
//!
//! The home of the offset of a group with `home = kafka-transaction`: exactly once for readers with
//! `isolation.level=read_committed`. See `docs/reference/sinks/kafka.md` for its guarantees, limits and failures.
//!
//! ```no_run
//! use tenure_model::{Epoch, NextOffset};
//! use tenure_sdk::sink::{FencedSink, FencedWriter, SinkError, Verified, conformance};
//! use tenure_sink_kafka::rdkafka::producer::BaseRecord;
//! use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), SinkError> {
//! let sink = KafkaSink::new(KafkaSinkSettings::new("127.0.0.1:9092"))?;
//!
//! // The SDK does this; here the grant comes from nobody.
//! let grant = conformance::grant("ann", 0, Epoch::FIRST);
//! let mut writer = sink.register(&grant).await?.writer;
//! let verified = Verified::without_coordinator(false);
//! let start = match writer.resume(&verified).await? {
//!     Some(next) => next,
//!     None => writer.initialise(NextOffset::ZERO).await?,
//! };
//!
//! let mut tx = writer.begin().await?;
//! tx.send(BaseRecord::to("bills").key("k").payload("v")).await?;
//! tx.commit(NextOffset::new(start.get() + 1).expect("a small offset")).await?;
//! # Ok(())
//! # }
//! ```

#![warn(missing_docs)]

mod client;
mod error;
mod events;
mod sender;
mod settings;
mod sink;
mod stamp;
mod state;
mod writer;

pub use client::Step;
#[doc(hidden)]
pub use error::Refusal;
pub use rdkafka;
#[doc(hidden)]
pub use sender::Sender;
pub use settings::KafkaSinkSettings;
pub use sink::KafkaSink;
pub use tenure_kafka::{KafkaSettings, OAuthToken, TokenProvider};
pub use writer::{KafkaTx, KafkaWriter};
