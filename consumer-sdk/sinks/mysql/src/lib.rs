//! Fenced MySQL and MariaDB sink, proven on MariaDB.
//!
//! The offset's row is the fence. Every write locks it, compares epoch and offset, and only then sends data; data,
//! offset and the comparison are one transaction. See `docs/reference/sinks/mysql.md` for its guarantees, limits and
//! failures.
//!
//! ```no_run
//! use tenure_model::NextOffset;
//! use tenure_sdk::sink::SinkError;
//! use tenure_sink_mysql::{MysqlSettings, MysqlSink, MysqlWriter, sqlx};
//!
//! /// Called once at start.
//! async fn connect() -> Result<MysqlSink, SinkError> {
//!     let url = "mysql://billing@db.example.com/billing?ssl-mode=VERIFY_IDENTITY";
//!     let sink = MysqlSink::connect_url(url, MysqlSettings::default()).await?;
//!     sink.migrate().await?;
//!     Ok(sink)
//! }
//!
//! /// Called for each batch, with the writer that the SDK gives out with the partition.
//! async fn bill(writer: &mut MysqlWriter, id: i64, next: NextOffset) -> Result<(), SinkError> {
//!     let mut tx = writer.begin().await?;
//!     tx.execute(sqlx::query("INSERT INTO bill (id) VALUES (?)").bind(id)).await?;
//!     tx.commit(next).await
//! }
//! # let _ = (connect, bill);
//! ```

#![warn(missing_docs)]

mod error;
mod holder;
mod implicit_commit;
mod pool;
mod settings;
mod sink;
pub mod sql;
mod transaction;
mod url;

pub use error::classify;
pub use settings::{Flavour, MysqlSettings, TIMEOUT_MIN};
pub use sink::{MysqlSink, MysqlTx, MysqlWriter};
pub use sqlx;
pub use transaction::MysqlTransaction;
pub use url::connect_options;
