//! Sends writes without waiting for their results.
//!
//! The driver sends a statement when its future is first polled, so a write is polled once as it is queued. A task then
//! receives the results in order; the connection would stall if nothing did.

use std::error::Error;
use std::fmt;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::BytesMut;
use futures::{FutureExt, pending, poll};
use tenure_sdk::sink::{BoxError, SinkError};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio_postgres::Statement;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};

use crate::error::class_of;
use crate::statements::CHECK_OPEN;
use crate::transaction::{Boxed, PgTransaction};

/// Writes without a result. Bounds the memory of a handler that queues without end.
const IN_FLIGHT_MAX: u64 = 1024;

/// The first queued write of a transaction that has failed.
#[derive(Clone, Debug)]
pub struct FailedWrite {
    error: Arc<SinkError>,
    /// As given to [`Pipeline::queue`].
    pub is_rejection: bool,
}

impl fmt::Display for FailedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a queued write failed")
    }
}

impl Error for FailedWrite {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.error)
    }
}

impl From<FailedWrite> for SinkError {
    fn from(failed: FailedWrite) -> Self {
        Self::from_handler(Box::new(failed), class_of)
    }
}

/// A transaction that can queue writes. After one of them has failed, every call fails.
#[derive(Debug)]
pub struct Pipeline {
    transaction: Arc<PgTransaction>,
    sent_count: u64,
    /// Started by the first write.
    receiver: Option<Receiver>,
}

impl Pipeline {
    /// Wraps an open transaction.
    #[must_use]
    pub fn new(transaction: PgTransaction) -> Self {
        Self { transaction: Arc::new(transaction), sent_count: 0, receiver: None }
    }

    /// Sends a write. Waits only to prepare its statement, or if too many writes have no result yet.
    pub async fn queue(
        &mut self,
        text: &str,
        parameters: &[&(dyn ToSql + Sync)],
        is_rejection: bool,
    ) -> Result<(), SinkError> {
        self.wait_for(self.sent_count.saturating_sub(IN_FLIGHT_MAX)).await?;
        let statement = self.prepare(text).await?;

        let mut result = match encode(&statement, parameters) {
            Some(values) => execute(Arc::clone(&self.transaction), statement, values),
            // The driver fails in the same way, and sends nothing.
            None => ready(self.transaction.execute(&statement, parameters).await).boxed(),
        };
        if let Poll::Ready(early) = poll!(&mut result) {
            result = ready(early).boxed();
        }

        self.sent_count += 1;
        let receiver = self.receiver.get_or_insert_with(Receiver::start);
        drop(receiver.writes.send(Write { result, is_rejection }));
        Ok(())
    }

    /// Waits for the results of all writes.
    pub async fn flushed(&self) -> Result<&PgTransaction, FailedWrite> {
        self.wait_for(self.sent_count).await.map(|()| &*self.transaction)
    }

    /// The transaction, without waiting. Its statements still follow the queued writes.
    #[must_use]
    pub fn transaction(&self) -> &PgTransaction {
        &self.transaction
    }

    /// The failure that is known so far.
    #[must_use]
    pub fn failure(&self) -> Option<FailedWrite> {
        self.receiver.as_ref()?.progress.borrow().clone().err()
    }

    /// Runs statements of Tenure after the writes.
    pub async fn call(&self, text: &str) -> Result<(), SinkError> {
        let Err(failed) = self.flushed().await else {
            return self.transaction.call(text).await.map(drop);
        };

        // After a handler's `ROLLBACK`, a pooler sent the write to a session that had not prepared it.
        if self.transaction.watch.has_raw_access()
            && let Err(error) = self.transaction.call(CHECK_OPEN).await
            && error.is_ended_by_handler()
        {
            return Err(error);
        }
        Err(failed.into())
    }

    /// Returns the transaction if all writes have succeeded.
    pub async fn finish(self) -> Result<PgTransaction, SinkError> {
        self.flushed().await?;

        let transaction = Arc::clone(&self.transaction);
        drop(self);
        Ok(Arc::into_inner(transaction).expect("a write with a result has been dropped"))
    }

    async fn prepare(&self, text: &str) -> Result<Statement, SinkError> {
        let mut prepared = pin!(self.transaction.prepare(text));
        if let Poll::Ready(cached) = poll!(&mut prepared) {
            return cached;
        }

        // The failure of an earlier write explains a failure here.
        self.flushed().await?;
        prepared.await
    }

    async fn wait_for(&self, count: u64) -> Result<(), FailedWrite> {
        let Some(receiver) = &self.receiver else { return Ok(()) };
        let is_reached =
            |progress: &Progress| progress.as_ref().map_or(true, |done| *done >= count);

        let mut progress = receiver.progress.clone();
        let reached = progress.wait_for(is_reached).await.map(|reached| reached.clone());
        reached.unwrap_or_else(|_| {
            let error = Arc::new(SinkError::transient("its task has ended"));
            Err(FailedWrite { error, is_rejection: false })
        })?;
        Ok(())
    }
}

/// Writes without a result would run before a rollback, and could cause one deadlock after another. Closing the connection
/// stops them.
impl Drop for Pipeline {
    fn drop(&mut self) {
        let Some(receiver) = &self.receiver else { return };
        if receiver.progress.borrow().as_ref().is_ok_and(|done| *done < self.sent_count) {
            self.transaction.is_abandoned.store(true, Ordering::Relaxed);
        }

        // The writes hold the transaction, which ends when they are dropped.
        receiver.task.abort();
    }
}

/// The first poll sends the write. Its timeout starts with the second, when the earlier writes have their results.
fn execute(
    transaction: Arc<PgTransaction>,
    statement: Statement,
    values: Vec<Encoded>,
) -> Boxed<'static, Result<u64, SinkError>> {
    Box::pin(async move {
        let mut write = pin!(transaction.pooled().execute_raw(&statement, values));
        if let Poll::Ready(early) = poll!(&mut write) {
            return transaction.run(ready(early)).await;
        }

        pending!();
        transaction.run(write).await
    })
}

struct Write {
    result: Boxed<'static, Result<u64, SinkError>>,
    is_rejection: bool,
}

/// The number of writes that have succeeded.
type Progress = Result<u64, FailedWrite>;

#[derive(Debug)]
struct Receiver {
    writes: mpsc::UnboundedSender<Write>,
    progress: watch::Receiver<Progress>,
    task: AbortHandle,
}

impl Receiver {
    fn start() -> Self {
        let ((writes, queued), (report, progress)) =
            (mpsc::unbounded_channel(), watch::channel(Ok(0)));
        Self { writes, progress, task: tokio::spawn(receive(queued, report)).abort_handle() }
    }
}

async fn receive(mut writes: mpsc::UnboundedReceiver<Write>, report: watch::Sender<Progress>) {
    let mut done = 0;
    while let Some(Write { result, is_rejection }) = writes.recv().await {
        if let Err(error) = result.await {
            return drop(report.send(Err(FailedWrite { error: Arc::new(error), is_rejection })));
        }

        // Waking the handler for each result would cost as much as receiving it.
        done += 1;
        if writes.is_empty() || done % (IN_FLIGHT_MAX / 4) == 0 {
            drop(report.send(Ok(done)));
        }
    }
}

/// A parameter that no longer borrows from the handler.
#[derive(Debug)]
struct Encoded {
    bytes: Option<BytesMut>,
    format: Format,
}

/// `None` if the parameters do not fit the statement.
fn encode(statement: &Statement, parameters: &[&(dyn ToSql + Sync)]) -> Option<Vec<Encoded>> {
    if statement.params().len() != parameters.len() {
        return None;
    }

    let encode = |(kind, parameter): (&Type, &&(dyn ToSql + Sync))| {
        let mut bytes = BytesMut::new();
        let has_value = matches!(parameter.to_sql_checked(kind, &mut bytes).ok()?, IsNull::No);
        Some(Encoded { bytes: has_value.then_some(bytes), format: parameter.encode_format(kind) })
    };
    statement.params().iter().zip(parameters).map(encode).collect()
}

impl ToSql for Encoded {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, BoxError> {
        let Some(bytes) = &self.bytes else { return Ok(IsNull::Yes) };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        self.format
    }

    to_sql_checked!();
}
