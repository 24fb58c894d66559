//! PostgreSQL through tokio-postgres.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{Activity, BoxError, ErrorClass, SinkError};
use tenure_sink_postgres::queued::{FailedWrite, Pipeline};
use tenure_sink_postgres::statements::{Link, Rows, Statements, Watch};
pub use tenure_sink_postgres::{
    Combiner, CombinerSettings, Part, PostgresSettings, PostgresSink, PostgresUrl, tokio_postgres,
};
use tenure_sink_postgres::{Driver, PgTransaction};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row};

use super::combined::{Combined, postgres_settings, postgres_url};
use crate::home::{Pending, Transaction, Usage};
use crate::outbox::Outbox;
use crate::outbox::buffer::Buffer;
use crate::outbox::publish::{PUBLISH, Publish, header_arrays};
use crate::outbox::record::OutputRecord;
use crate::route::rejection::reject;
use crate::settings::Settings;

/// A fenced transaction. Statements are prepared once per connection.
pub struct Tx {
    pipeline: Pipeline,
    buffer: Buffer,
    has_queued: bool,
}

impl Tx {
    /// Sends a write without waiting for its result, so that the writes of many messages share one round trip.
    ///
    /// From the first call on, the handler's messages share transactions, unless
    /// [`Topic::share_transactions`](crate::Topic::share_transactions) forbids that.
    ///
    /// Writes run in order, before any later statement. If one fails, its record fails as if the handler had returned the
    /// error; the handler cannot catch it, even with a savepoint.
    ///
    /// # Errors
    ///
    /// If the statement cannot be prepared, or an earlier queued write is known to have failed.
    pub async fn queue(
        &mut self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<(), SinkError> {
        self.buffer.note_statement(Some(statement));
        self.has_queued = true;
        self.pipeline.queue(statement, parameters, false).await
    }

    /// As [`Tx::queue`], but the record becomes a dead letter if the database refuses its data, as with [`reject`].
    ///
    /// # Errors
    ///
    /// As [`Tx::queue`].
    pub async fn queue_or_reject(
        &mut self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<(), SinkError> {
        self.buffer.note_statement(Some(statement));
        self.has_queued = true;
        self.pipeline.queue(statement, parameters, true).await
    }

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
        let transaction = self.pipeline.flushed().await?;
        transaction.execute(&transaction.prepare(statement).await?, parameters).await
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
        let transaction = self.pipeline.flushed().await?;
        transaction.query(&transaction.prepare(query).await?, parameters).await
    }

    /// The driver's client, for example for `COPY`. The handler must not commit or roll back through it.
    ///
    /// Tenure does not see the errors of its statements, so the handler must return a deadlock or a timeout.
    #[must_use]
    pub fn client(&self) -> &Client {
        self.buffer.note_statement(None);
        self.pipeline.transaction().client()
    }

    fn new(transaction: PgTransaction) -> Self {
        Self { pipeline: Pipeline::new(transaction), buffer: Buffer::default(), has_queued: false }
    }

    /// Sends the queued writes and the buffered records.
    async fn into_flushed(mut self) -> Result<PgTransaction, SinkError> {
        let transaction = self.pipeline.finish().await?;
        self.buffer.flush(&transaction).await?;
        Ok(transaction)
    }
}

impl Publish for Tx {
    fn publish_record(&mut self, mut record: OutputRecord) -> BoxFuture<'_, Result<(), SinkError>> {
        record.headers.extend(record.trace_headers());
        Box::pin(async move {
            let outbox = Outbox::current(&record.topic)?;
            // A buffer may have to repeat the transaction, and gains little for one message.
            let terms = TxDriver::watch(self).and_then(Watch::terms);
            if terms.is_some_and(|terms| terms.is_shared) {
                match self.buffer.push(&self.pipeline, &outbox, record).await? {
                    Some(unbuffered) => record = unbuffered,
                    None => return Ok(()),
                }
            }

            let (group, (names, values)) = (outbox.group.as_str(), header_arrays(&record));
            let OutputRecord { topic, key, value, .. } = &record;
            self.execute(PUBLISH, &[&group, topic, key, value, &names, &values]).await.map(drop)
        })
    }
}

impl fmt::Debug for Tx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tx").field(self.pipeline.transaction()).finish()
    }
}

impl Transaction for Tx {
    type Sink = PostgresSink;
    type Home = Combined<TxDriver>;

    fn connect(settings: &Settings) -> Pending<'_, PostgresSink> {
        Box::pin(async {
            PostgresSink::connect_to(postgres_url(settings)?, postgres_settings(settings)).await
        })
    }

    fn usage(&self) -> Usage {
        Usage { has_queued: self.has_queued, ..Usage::default() }
    }

    fn activity(&self) -> Option<Arc<dyn Activity>> {
        Some(self.pipeline.transaction().activity())
    }

    fn check_connection(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        self.pipeline.transaction().check_connection()
    }

    fn finish(&mut self, handled: Result<(), BoxError>) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async move {
            // The handler's error may be the consequence of a failure that was known to it.
            let known = self.pipeline.failure().map(handler_error);
            let flushed = self.pipeline.flushed().await.map(drop).map_err(handler_error);
            known.map_or(handled.and(flushed), Err)
        })
    }

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(self.pipeline.call(script))
    }
}

fn handler_error(failed: FailedWrite) -> BoxError {
    if failed.is_rejection { reject(failed).into() } else { failed.into() }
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

    fn statements(&self) -> &Statements {
        self.0.statements()
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        self.0.run(grant, text).await
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx, SinkError> {
        self.0.begin_with(grant, text).await.map(Tx::new)
    }

    fn watch(tx: &Tx) -> Option<&Watch> {
        PostgresSink::watch(tx.pipeline.transaction())
    }

    async fn commit_with(&self, tx: Tx, text: &str) -> Result<(), SinkError> {
        self.0.commit_with(tx.into_flushed().await?, text).await
    }

    async fn chain(&self, tx: Tx, link: &Link) -> Result<Tx, SinkError> {
        self.0.chain(tx.into_flushed().await?, link).await.map(Tx::new)
    }

    fn class_of(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        self.0.class_of(error)
    }

    fn sqlstate<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e str> {
        PostgresSink::sqlstate(error)
    }
}
