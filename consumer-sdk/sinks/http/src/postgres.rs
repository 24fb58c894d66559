//! Fences of a receiving service in its PostgreSQL.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use deadpool_postgres::Pool;
use tenure_model::{Epoch, FenceRow, NextOffset};
use tenure_sink_postgres::closed::closed;
use tenure_sink_postgres::read_only::HONOR_READ_ONLY;
use tenure_sink_postgres::{Meaning, is_stale_session, sql};
use tokio_postgres::error::Error;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{SimpleQueryMessage, Transaction};

use crate::fence::{Answer, Change, Fences};
use crate::refusal::Refusal;

/// The fence table and its functions are those of `tenure-sink-postgres`, under a name of their own, so that a service may be
/// a consumer too.
const TABLE: &str = "tenure_http_fence";

const ANSWERS: &str = "\
CREATE TABLE IF NOT EXISTS tenure_http_answer (
    resource text        NOT NULL,
    key      text        NOT NULL,
    status   int         NOT NULL,
    body     bytea       NOT NULL,
    kept_at  timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (resource, key)
)";

const RECALL: &str = "SELECT status, body FROM tenure_http_answer WHERE resource = $1 AND key = $2";

const KEEP: &str = "\
INSERT INTO tenure_http_answer (resource, key, status, body) VALUES ($1, $2, $3, $4)
ON CONFLICT (resource, key) DO UPDATE SET status = excluded.status, body = excluded.body";

const FORGET: &str =
    "DELETE FROM tenure_http_answer WHERE kept_at < now() - make_interval(secs => $1)";

/// Fences in the tables `tenure_http_fence` and `tenure_http_answer`, in the database of the service's effects. Clones share
/// the pool.
///
/// A handler opens a transaction of `tokio_postgres`, READ COMMITTED, and hands it to [`Claim::admit`](crate::Claim).
#[derive(Clone, Debug)]
pub struct PostgresFences {
    pool: Pool,
    fence: sql::Fence,
    patience: Duration,
    idle_in_transaction_timeout: Duration,
}

impl PostgresFences {
    /// The default for the longest pause between two statements of a handler's transaction.
    pub const IDLE_IN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);

    /// The default for how long a handler's transaction may be idle while the next owner waits.
    pub const PATIENCE: Duration = Duration::from_millis(500);

    /// Store over a pool, which the registration calls take their connections from.
    #[must_use]
    pub fn new(pool: Pool) -> Self {
        Self {
            pool,
            fence: sql::Fence::new(TABLE),
            patience: Self::PATIENCE,
            idle_in_transaction_timeout: Self::IDLE_IN_TRANSACTION_TIMEOUT,
        }
    }

    /// Sets how long a handler's transaction may be idle before a waiting next owner ends its connection. Default 500
    /// ms.
    #[must_use]
    pub const fn patience(mut self, longest: Duration) -> Self {
        self.patience = longest;
        self
    }

    /// Sets the longest pause between two statements of a handler's transaction, at least 1 ms; the server then ends it.
    /// Default 3 s.
    #[must_use]
    pub fn idle_in_transaction_timeout(mut self, longest: Duration) -> Self {
        self.idle_in_transaction_timeout = longest.max(Duration::from_millis(1));
        self
    }

    /// Creates the tables where there are none, and brings the functions up to date. May run any number of times, in any number
    /// of processes at once.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unavailable`]; [`Refusal::Misconfigured`], such as without the right to create them.
    pub async fn migrate(&self) -> Result<(), Refusal> {
        let client = self.pool.get().await.map_err(Refusal::unavailable)?;
        // In one piece, which is one transaction: the lock of the first part holds for the second.
        // `IF NOT EXISTS` alone would require the CREATE privilege although the table exists.
        let text = format!(
            "{}; DO $$ BEGIN IF to_regclass('tenure_http_answer') IS NULL THEN {}; END IF; END $$",
            self.fence.migrate(),
            closed(ANSWERS)
        );
        client.batch_execute(&text).await.map_err(|error| before_commit(&error))
    }

    /// Deletes stored responses that are older than `age`, and returns their number. A replay of their requests repeats
    /// the effect, so `age` must exceed the time within which a record can be read again.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unavailable`].
    pub async fn forget_answers(&self, age: Duration) -> Result<u64, Refusal> {
        let client = self.pool.get().await.map_err(Refusal::unavailable)?;
        let forgotten = client.execute_typed(FORGET, &[(&age.as_secs_f64(), Type::FLOAT8)]).await;
        forgotten.map_err(|error| before_commit(&error))
    }

    /// Classifies an error before `COMMIT`, when nothing was written: [`Refusal::Unavailable`] if it is transient,
    /// [`Refusal::Rejected`] if the data caused it, and otherwise [`Refusal::Misconfigured`].
    #[must_use]
    pub fn before_commit(error: &Error) -> Refusal {
        before_commit(error)
    }

    /// Classifies an error of `COMMIT`. The outcome is certain only if the server itself refused.
    #[must_use]
    pub fn at_commit(error: &Error) -> Refusal {
        match error.code().map(|code| code.code().get(..2).unwrap_or_default()) {
            None | Some("08" | "57" | "58") => Refusal::in_doubt(describe(error)),
            Some(_) => before_commit(error),
        }
    }
}

fn before_commit(error: &Error) -> Refusal {
    let Some(code) = error.code() else { return Refusal::unavailable(describe(error)) };
    let why = format!("{}{}", describe(error), sql::next_step(code.code()));
    match Meaning::of_routine(code.code(), error.as_db_error().and_then(|cause| cause.routine())) {
        Meaning::Transient => Refusal::unavailable(why),
        Meaning::Rejected => Refusal::Rejected { why },
        Meaning::Misconfigured => Refusal::Misconfigured { why },
    }
}

fn describe(error: &Error) -> String {
    match error.as_db_error() {
        Some(cause) => format!("{} ({})", cause.message(), cause.code().code()),
        None => error.to_string(),
    }
}

fn damaged(error: impl std::fmt::Display) -> Refusal {
    Refusal::Misconfigured { why: error.to_string() }
}

/// Runs a call over the fence; answers its row. `given` is the epoch of the request.
async fn call(
    transaction: &Transaction<'_>,
    text: &str,
    given: Option<Epoch>,
) -> Result<Option<FenceRow>, Refusal> {
    let text = format!("SET TRANSACTION READ WRITE; {HONOR_READ_ONLY}; {text}");
    let response = transaction.simple_query(&text).await;
    let cause = response.as_ref().err().and_then(Error::as_db_error);
    if cause.is_some_and(|cause| is_stale_session(cause.code().code(), cause.routine())) {
        drop(transaction.batch_execute(sql::END_SESSION).await);
    }

    let messages = response.map_err(|error| {
        let cause = error.as_db_error().filter(|cause| cause.code().code() == sql::FENCED);
        match (given, cause) {
            (Some(given), Some(cause)) => {
                Refusal::of_epochs(given, sql::current_epoch(cause.detail()))
            }
            _ => before_commit(&error),
        }
    })?;
    let row = messages.iter().rev().find_map(|message| {
        if let SimpleQueryMessage::Row(row) = message { Some(row) } else { None }
    });
    let row = row.map(|row| FenceRow::from_texts(std::array::from_fn(|at| row.get(at))));
    row.transpose().map_err(damaged)
}

fn there(row: Option<FenceRow>) -> Result<FenceRow, Refusal> {
    row.ok_or_else(|| damaged("the fence returned no row"))
}

#[async_trait]
impl Fences for PostgresFences {
    type Transaction<'t> = Transaction<'t>;

    async fn read(
        &self,
        transaction: &mut Transaction<'_>,
        resource: &str,
    ) -> Result<Option<FenceRow>, Refusal> {
        call(transaction, &self.fence.read(resource), None).await
    }

    async fn register(
        &self,
        transaction: &mut Transaction<'_>,
        resource: &str,
        epoch: Epoch,
        holder: &str,
    ) -> Result<FenceRow, Refusal> {
        let text = self.fence.register(resource, Some(epoch), holder, self.patience);
        there(call(transaction, &text, Some(epoch)).await?)
    }

    async fn begin(
        &self,
        transaction: &mut Transaction<'_>,
        resource: &str,
        epoch: Epoch,
    ) -> Result<FenceRow, Refusal> {
        let idle = self.idle_in_transaction_timeout.as_millis();
        let begin = self.fence.begin(resource, Some(epoch));
        let text = format!("SET LOCAL idle_in_transaction_session_timeout = {idle}; {begin}");
        there(call(transaction, &text, Some(epoch)).await?)
    }

    async fn end(
        &self,
        transaction: &mut Transaction<'_>,
        _resource: &str,
        next: Option<NextOffset>,
    ) -> Result<FenceRow, Refusal> {
        there(call(transaction, &self.fence.end(next), None).await?)
    }

    async fn recall(
        &self,
        transaction: &mut Transaction<'_>,
        resource: &str,
        key: &str,
    ) -> Result<Option<Answer>, Refusal> {
        let row = transaction
            .query_typed_opt(RECALL, &[(&resource, Type::TEXT), (&key, Type::TEXT)])
            .await;
        let Some(row) = row.map_err(|error| before_commit(&error))? else { return Ok(None) };
        let status: i32 = row.try_get(0).map_err(damaged)?;
        let body: Vec<u8> = row.try_get(1).map_err(damaged)?;
        let status = u16::try_from(status).map_err(damaged)?;
        Ok(Some(Answer { status, body: Bytes::from(body) }))
    }

    async fn keep(
        &self,
        transaction: &mut Transaction<'_>,
        resource: &str,
        key: &str,
        answer: &Answer,
    ) -> Result<(), Refusal> {
        let status = i32::from(answer.status);
        let body = &answer.body[..];
        let values: [(&(dyn ToSql + Sync), Type); 4] = [
            (&resource, Type::TEXT),
            (&key, Type::TEXT),
            (&status, Type::INT4),
            (&body, Type::BYTEA),
        ];
        let kept = transaction.query_typed(KEEP, &values).await;
        kept.map(drop).map_err(|error| before_commit(&error))
    }

    async fn alone(&self, change: Change) -> Result<FenceRow, Refusal> {
        let store = self.clone();
        let mut client = store.pool.get().await.map_err(Refusal::unavailable)?;
        let client: &mut tokio_postgres::Client = &mut client;
        let opened = client.build_transaction();
        let opened = opened.isolation_level(tokio_postgres::IsolationLevel::ReadCommitted);
        let mut transaction = opened.start().await.map_err(|error| before_commit(&error))?;
        let fence = change.apply(&store, &mut transaction).await?;
        transaction.commit().await.map_err(|error| Self::at_commit(&error))?;
        Ok(fence)
    }
}
