//! Fenced PostgreSQL sink for services on sqlx.
//!
//! The same fence table, statements and settings as `tenure-sink-postgres`: services on both drivers may share a group.
//! See `docs/reference/sinks/postgres.md` for its guarantees, limits and failures.
//!
//! ```no_run
//! use sqlx::PgPool;
//! use tenure_model::NextOffset;
//! use tenure_sdk::sink::SinkError;
//! use tenure_sink_postgres_sqlx::{PostgresSettings, SqlxSink, SqlxWriter};
//!
//! /// Called once at start.
//! async fn connect(pool: PgPool) -> Result<SqlxSink, SinkError> {
//!     let sink = SqlxSink::over(pool, PostgresSettings::default()).await?;
//!     sink.migrate().await?;
//!     Ok(sink)
//! }
//!
//! /// Called for each batch, with the writer that the SDK gives out with the partition.
//! async fn bill(writer: &mut SqlxWriter, id: i64, next: NextOffset) -> Result<(), SinkError> {
//!     let mut tx = writer.begin().await?;
//!     let insert = sqlx::query("INSERT INTO bill (id) VALUES ($1)").bind(id);
//!     tx.execute(insert).await?;
//!     tx.commit(next).await
//! }
//! # let _ = (connect, bill);
//! ```

#![warn(missing_docs)]

mod error;
mod pool;
mod sink;
mod transaction;
mod url;

pub use error::classify;
pub use sink::{SqlxSink, SqlxTx, SqlxWriter};
pub use sqlx;
pub use tenure_sink_postgres::{
    Combiner, CombinerSettings, Part, PostgresSettings, PostgresUrl, sql,
};
pub use transaction::SqlxTransaction;
pub use url::connect_options;
