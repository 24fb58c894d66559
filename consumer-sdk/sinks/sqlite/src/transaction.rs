//! What a service does inside a fenced transaction.

use rusqlite::Connection;
use tenure_sdk::sink::{Recorder, SinkError};

use crate::connection::Held;
use crate::error::classify;

/// Open transaction, which holds the file's write lock: while it is open no other process and no other grant writes to the
/// file. Keep it short.
#[derive(Debug)]
pub struct SqliteTransaction {
    held: Option<Held>,
    /// A failure that the data did not cause. SQLite would commit the other statements without the one that failed.
    outage: Option<String>,
    recorder: Recorder,
}

impl SqliteTransaction {
    pub(crate) fn new(mut held: Option<Held>, recorder: Recorder) -> Self {
        if let Some(held) = &mut held {
            held.refuse_commits(true);
        }
        Self { held, outage: None, recorder }
    }

    /// Does `work` inside the transaction, on a thread that may block. It must not end the transaction itself.
    ///
    /// # Errors
    ///
    /// [`SinkError::Rejected`] for data that a constraint or a type refuses; [`SinkError::Misconfigured`] for a missing
    /// table; any other. Nothing is written unless the commit succeeds.
    pub async fn run<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, SinkError> {
        let result = self
            .run_checked(move |connection| {
                let value = work(connection).map_err(classify)?;
                check_open(connection)?;
                Ok(value)
            })
            .await;

        if let Err(error) = &result
            && !matches!(error, SinkError::Rejected(_))
        {
            self.outage.get_or_insert_with(|| error.to_string());
        }
        self.recorder.record(result)
    }

    /// Runs one statement and returns the number of changed rows.
    ///
    /// # Errors
    ///
    /// As [`SqliteTransaction::run`].
    pub async fn execute<P>(
        &mut self,
        sql: impl Into<String>,
        parameters: P,
    ) -> Result<usize, SinkError>
    where
        P: rusqlite::Params + Send + 'static,
    {
        let sql = sql.into();
        self.run(move |connection| connection.prepare_cached(&sql)?.execute(parameters)).await
    }

    /// Allows the sink's own COMMIT, unless there was an outage.
    pub(crate) fn allow_commit(&mut self) -> Result<(), SinkError> {
        if let Some(cause) = &self.outage {
            return Err(SinkError::transient(format!(
                "a statement of this transaction failed: {cause}"
            )));
        }

        if let Some(held) = &mut self.held {
            held.refuse_commits(false);
        }
        Ok(())
    }

    pub(crate) async fn run_checked<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Connection) -> Result<T, SinkError> + Send + 'static,
    ) -> Result<T, SinkError> {
        let held = self.held.take().ok_or_else(|| {
            SinkError::transient("the transaction was rolled back: an earlier call was cancelled")
        })?;
        let (held, result) = held
            .run(move |connection| {
                // Outside the transaction a statement would commit by itself, without the fence.
                check_open(connection)?;
                work(connection)
            })
            .await;
        self.held = held;
        result
    }
}

/// Marks the transaction that has read the fence.
pub(crate) fn mark(connection: &Connection) -> Result<(), SinkError> {
    connection.execute_batch("SAVEPOINT tenure_begin").map_err(classify)
}

/// Fails if the handler has ended the marked transaction and begun another.
pub(crate) fn unmark(connection: &Connection) -> Result<(), SinkError> {
    connection.execute_batch("RELEASE tenure_begin").map_err(|error| {
        SinkError::Misconfigured(format!(
            "{error}; the handler ended the transaction: remove its COMMIT or ROLLBACK"
        ))
    })
}

fn check_open(connection: &Connection) -> Result<(), SinkError> {
    if connection.is_autocommit() {
        return Err(SinkError::Misconfigured(
            "the transaction has ended inside: by a statement of its own or a rollback on conflict"
                .into(),
        ));
    }
    Ok(())
}
