//! Fenced PostgreSQL sink.
//!
//! The offset's row is the fence. Every write locks it, compares epoch and offset, and only then sends data; data,
//! offset and the comparison are one transaction. See `docs/reference/sinks/postgres.md` for its guarantees, limits and
//! failures.
//!
//! ```no_run
//! use tenure_model::NextOffset;
//! use tenure_sdk::sink::SinkError;
//! use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresWriter};
//!
//! /// Called once at start.
//! async fn connect() -> Result<PostgresSink, SinkError> {
//!     let url = "postgres://billing@db.example.com/billing?sslmode=verify-full";
//!     let sink = PostgresSink::connect_url(url, PostgresSettings::default()).await?;
//!     sink.migrate().await?;
//!     Ok(sink)
//! }
//!
//! /// Called for each batch, with the writer that the SDK gives out with the partition.
//! async fn bill(writer: &mut PostgresWriter, id: i64, next: NextOffset) -> Result<(), SinkError> {
//!     let tx = writer.begin().await?;
//!     tx.execute("INSERT INTO bill (id) VALUES ($1)", &[&id]).await?;
//!     tx.commit(next).await
//! }
//! # let _ = (connect, bill);
//! ```

#![warn(missing_docs)]

#[doc(hidden)]
pub mod closed;
#[cfg(feature = "sdk")]
mod combiner;
#[cfg(feature = "sdk")]
mod driver;
#[cfg(feature = "driver")]
mod error;
#[doc(hidden)]
pub mod exposure;
#[cfg(feature = "driver")]
mod pool;
#[cfg(feature = "driver")]
#[doc(hidden)]
pub mod queued;
#[doc(hidden)]
pub mod read_only;
#[doc(hidden)]
pub mod script;
#[cfg(feature = "sdk")]
mod settings;
#[cfg(feature = "driver")]
mod sink;
pub mod sql;
mod sqlstate;
#[cfg(feature = "sdk")]
#[doc(hidden)]
pub mod statements;
pub mod tables;
#[cfg(feature = "driver")]
mod tls;
#[cfg(feature = "driver")]
mod transaction;
#[cfg(feature = "sdk")]
mod url;

#[cfg(feature = "sdk")]
#[doc(hidden)]
pub use combiner::Ticket;
#[cfg(feature = "sdk")]
pub use combiner::{Combiner, CombinerSettings, Part};
#[cfg(feature = "driver")]
pub use deadpool_postgres;
#[cfg(feature = "sdk")]
pub use driver::Driver;
#[cfg(feature = "driver")]
pub use error::classify;
#[cfg(feature = "sdk")]
pub use settings::{PostgresSettings, TIMEOUT_MIN, refusal};
#[cfg(feature = "driver")]
pub use sink::{PgTx, PostgresSink, PostgresWriter};
pub use sqlstate::{Meaning, is_stale_session};
#[cfg(feature = "driver")]
pub use tokio_postgres;
#[cfg(feature = "driver")]
pub use transaction::PgTransaction;
#[cfg(feature = "sdk")]
pub use url::PostgresUrl;
