//! What the combiner needs from a PostgreSQL client library.

use std::error::Error;
use std::sync::Arc;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{Claim, ErrorClass, Share, SinkError};

use crate::statements::{Link, Rows, Statements, Watch};

/// A client library that a [`Combiner`](crate::Combiner) runs on. Implemented by Tenure's sinks and language bindings.
///
/// Each `text` consists of several statements for the simple query protocol. Transactions are `READ WRITE`, unless an
/// operator has made the database read-only. A handler's transaction has the connection's isolation level, and all others are
/// `READ COMMITTED`. The grant supplies the timeout of a response and the epoch that an error names.
pub trait Driver: Send + Sync + 'static {
    /// An open transaction, which rolls back when dropped.
    type Transaction: Send + 'static;

    #[doc(hidden)]
    fn statements(&self) -> &Statements;

    /// The budget that admits the transactions of handlers. A combiner requests it once.
    #[doc(hidden)]
    fn share(&self) -> Arc<Share> {
        Share::alone(self.statements().settings().connections_max)
    }

    /// Keeps the transaction's claim on that budget during a rollback that outlasts its drop.
    #[doc(hidden)]
    fn keep_claim(_transaction: &mut Self::Transaction, _claim: Option<Arc<Claim>>) {}

    /// If the pool is the application's and the driver does not limit its use yet, limits the driver to the share that
    /// `of_size` returns for the size of the pool. Returns that share.
    #[doc(hidden)]
    fn limit_connections(&mut self, _of_size: impl FnOnce(u16) -> u16) -> Option<u16> {
        None
    }

    /// Whether other code has taken all connections of the user's pool.
    #[doc(hidden)]
    fn is_exhausted(&self) -> bool {
        false
    }

    /// Opens the connections that one more partition needs, and runs `text` on them. A failure is not reported.
    #[doc(hidden)]
    fn warm_up(&self, _text: &str) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Runs `text` in a transaction of its own and returns the rows of all its statements.
    #[doc(hidden)]
    fn run(
        &self,
        grant: &Grant,
        text: &str,
    ) -> impl Future<Output = Result<Rows, SinkError>> + Send;

    /// Opens a transaction for a handler and runs `text` in it.
    #[doc(hidden)]
    fn begin_with(
        &self,
        grant: &Grant,
        text: &str,
    ) -> impl Future<Output = Result<Self::Transaction, SinkError>> + Send;

    /// What the transaction's statements report their errors to.
    #[doc(hidden)]
    fn watch(_transaction: &Self::Transaction) -> Option<&Watch> {
        None
    }

    /// Runs `text` and commits. Returns [`SinkError::Unknown`] if the commit may have been applied.
    #[doc(hidden)]
    fn commit_with(
        &self,
        transaction: Self::Transaction,
        text: &str,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Whether the library's own commit would do nothing but send `COMMIT`, so that [`Driver::chain`] can replace it.
    #[doc(hidden)]
    fn can_chain(_transaction: &Self::Transaction) -> bool {
        true
    }

    /// Runs `link`, which commits and begins another transaction, and returns that. Any error may follow the commit.
    #[doc(hidden)]
    fn chain(
        &self,
        transaction: Self::Transaction,
        link: &Link,
    ) -> impl Future<Output = Result<Self::Transaction, SinkError>> + Send;

    /// Classifies one link of a handler's error chain, if it comes from this library.
    #[doc(hidden)]
    fn class_of(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass>;

    /// The SQLSTATE of one link of an error chain, if it comes from the server.
    #[doc(hidden)]
    fn sqlstate<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e str>;
}
