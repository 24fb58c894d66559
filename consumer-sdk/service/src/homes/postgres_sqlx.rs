//! PostgreSQL through sqlx.

pub use tenure_sink_postgres_sqlx::{PostgresSettings, SqlxSink, SqlxTransaction as Tx, sqlx};

use super::combined::Combined;
use crate::home::Transaction;

impl Transaction for Tx {
    type Sink = SqlxSink;
    type Home = Combined<SqlxSink>;
}
