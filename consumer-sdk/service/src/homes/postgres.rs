//! PostgreSQL through tokio-postgres.

use std::error::Error;
use std::fmt;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{ErrorClass, SinkError};
use tenure_sink_postgres::statements::{Rows, Statements};
pub use tenure_sink_postgres::{
    Combiner, CombinerSettings, Part, PostgresSettings, PostgresSink, PostgresUrl, tokio_postgres,
};
use tenure_sink_postgres::{Driver, PgTransaction};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row};

use super::combined::Combined;
use crate::home::Transaction;
use crate::outbox::buffer::Buffer;

/// A fenced transaction, which may carry the records of several partitions. Statements are prepared once per connection.
pub struct Tx {
    pub(crate) transaction: PgTransaction,
    pub(crate) buffer: Buffer,
}

impl Tx {
    /// Runs a statement and returns the number of changed rows.
    ///
    /// # Errors
    ///
    /// The database's error. The transaction is aborted, so the handler must return it.
    pub async fn execute(
        &self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, SinkError> {
        self.buffer.note_statement(Some(statement));
        self.transaction.execute(&self.transaction.prepare(statement).await?, parameters).await
    }

    /// Runs a query and returns its rows.
    ///
    /// # Errors
    ///
    /// As [`Tx::execute`].
    pub async fn query(
        &self,
        query: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, SinkError> {
        self.buffer.note_statement(Some(query));
        self.transaction.query(&self.transaction.prepare(query).await?, parameters).await
    }

    /// The driver's client, for example for `COPY`. The handler must not commit or roll back through it.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.buffer.note_statement(None);
        self.transaction.client()
    }
}

impl fmt::Debug for Tx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tx").field(&self.transaction).finish()
    }
}

impl Transaction for Tx {
    type Sink = PostgresSink;
    type Home = Combined<TxDriver>;
}

/// The sink, with [`Tx`] as its transaction.
#[doc(hidden)]
pub struct TxDriver(PostgresSink);

impl From<PostgresSink> for TxDriver {
    fn from(sink: PostgresSink) -> Self {
        Self(sink)
    }
}

impl Driver for TxDriver {
    type Transaction = Tx;

    async fn connect_to(url: PostgresUrl, settings: PostgresSettings) -> Result<Self, SinkError> {
        PostgresSink::connect_to(url, settings).await.map(Self)
    }

    fn statements(&self) -> &Statements {
        self.0.statements()
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        self.0.run(grant, text).await
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx, SinkError> {
        let transaction = self.0.begin_with(grant, text).await?;
        Ok(Tx { transaction, buffer: Buffer::default() })
    }

    async fn execute_in(tx: &mut Tx, text: &str) -> Result<(), SinkError> {
        PostgresSink::execute_in(&mut tx.transaction, text).await
    }

    async fn commit_with(&self, grant: &Grant, mut tx: Tx, text: &str) -> Result<(), SinkError> {
        tx.buffer.flush(&tx.transaction).await?;
        self.0.commit_with(grant, tx.transaction, text).await
    }

    fn class_of(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        self.0.class_of(error)
    }

    fn sqlstate<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e str> {
        PostgresSink::sqlstate(error)
    }
}
