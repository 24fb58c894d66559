//! What Tenure needs from a library.

use std::error::Error;

use tenure_sdk::sink::rows::Rows;
use tenure_sdk::sink::{BoxError, ErrorClass};

/// The pool of a PostgreSQL library. Clones share its connections.
///
/// Tenure supplies the fence, the timeouts and the retries. It may drop any of these futures.
pub trait Adapter: Clone + Send + Sync + 'static {
    /// An open transaction with its connection. Dropping it must roll it back or close the connection.
    type Transaction: Send + 'static;

    /// Whether [`Adapter::commit`] only sends `COMMIT`. Tenure may then commit one message and begin the next in one script.
    const HAS_PLAIN_COMMIT: bool = false;

    /// Whether the outer transaction survives a nested `begin` that fails or is cancelled, which it does not with sqlx.
    ///
    /// Otherwise a service recommends the table guard at startup.
    const HAS_SAFE_NESTING: bool = false;

    /// The largest number of connections in the pool.
    fn size(&self) -> usize;

    /// Takes a connection and begins a transaction through the library, so that a nested one becomes a savepoint.
    fn begin(&self) -> impl Future<Output = Result<Self::Transaction, BoxError>> + Send;

    /// Runs any number of statements without preparing them, and discards their rows.
    fn execute(
        transaction: &mut Self::Transaction,
        script: &str,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Commits, and returns the connection to the pool.
    fn commit(transaction: Self::Transaction) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Rolls back, and returns the connection to the pool.
    fn rollback(
        transaction: Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Returns the server's error if `link`, which is any error or one of its sources, is such an error of this library.
    ///
    /// `anyhow` and transparent wrappers hide the type of the error that they contain, but not its sources or its text.
    fn server_error(link: &(dyn Error + 'static)) -> Option<ServerError>;

    /// Classifies the library's other errors. A lost connection and a timeout of the pool are [`ErrorClass::Transient`].
    ///
    /// With `None` for all links, the record or the handler is at fault.
    fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass>;

    /// Whether all connections are in use, for `tenure why`.
    fn is_exhausted(&self) -> bool {
        false
    }

    /// Closes the idle connections, after one has failed. Otherwise each of them may cost another attempt.
    fn close_idle(&self) {}

    /// Empties the connection's cache of prepared statements. Called behind a pooler, before and after a handler.
    ///
    /// Tenure then removes the statements of sqlx and tokio-postgres from the server's session, which other clients share.
    fn forget_statements(
        _transaction: &mut Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        async { Ok(()) }
    }

    /// As [`Adapter::execute`], and returns the rows if the library can. Only a sink without connections of its own reads them.
    #[doc(hidden)]
    fn execute_for_rows(
        transaction: &mut Self::Transaction,
        script: &str,
    ) -> impl Future<Output = Result<Rows, BoxError>> + Send {
        async { Self::execute(transaction, script).await.map(|()| Rows::new()) }
    }

    /// For a library on sqlx, the first step of the proof that the pool reaches the server directly.
    #[doc(hidden)]
    fn closed_process(&self) -> impl Future<Output = Option<i32>> + Send {
        async { None }
    }

    /// Runs whenever a handler borrows the transaction mutably. If the library is known to have left the transaction, it
    /// ends the session and returns true.
    #[doc(hidden)]
    fn end_if_left(_transaction: &mut Self::Transaction) -> bool {
        false
    }
}

/// The fields of an error that PostgreSQL has sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({code})")]
#[non_exhaustive]
pub struct ServerError {
    /// The SQLSTATE.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// The detail, in which the fence names its epoch.
    pub detail: Option<String>,
    /// The server's function that raised it, which distinguishes the causes of a few SQLSTATEs.
    pub routine: Option<String>,
}

impl ServerError {
    /// Creates an error without a routine.
    #[must_use]
    pub fn new(code: &str, message: &str, detail: Option<&str>) -> Self {
        Self {
            code: code.into(),
            message: message.into(),
            detail: detail.map(Into::into),
            routine: None,
        }
    }

    /// Sets the routine, if the library reports it.
    #[must_use]
    pub fn with_routine(self, routine: Option<&str>) -> Self {
        Self { routine: routine.map(Into::into), ..self }
    }
}
