//! What is done when a handler fails.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;

use crate::backoff::Backoff;
use crate::grant::Grant;
use crate::partition::{AfterRetries, RetryPolicy};
use crate::sink::BoxError;
use crate::source::Record;

/// What happens when a handler fails or panics. The default is no retry, and then [`Then::Fail`].
///
/// A retry runs the handler again under the same grant, from the home's offset, with a new input and writer. The retry
/// count restarts whenever that offset moves. After a failure, the input delivers the records of the failed run one at
/// a time, so that a handler that commits each batch stops exactly at the failing record. A failed batch is split this
/// way even without retries.
///
/// The policy does not apply to [outages](crate::sink::ErrorClass::is_outage) of a sink: they use no retries, and never
/// park a partition or make a dead letter.
///
/// There is no retry after the partition is revoked or lost, at shutdown, after a `Fenced` error, or if the handler
/// returned `Ok` before its input ended.
///
/// ```
/// use std::time::Duration;
/// use tenure_sdk::consumer::{Backoff, ErrorPolicy, Then};
///
/// let policy = ErrorPolicy::retry(5, Backoff::default()).then(Then::dead_letter(|letter| async move {
///     // Keep it under letter.record.idempotency_key(): it may come again.
///     println!("{}: {}", letter.record.idempotency_key(), letter.error);
///     Ok(())
/// }));
/// # let _ = policy;
/// ```
#[derive(Clone, Debug, Default)]
pub struct ErrorPolicy {
    retries: u32,
    backoff: Backoff,
    pub(super) then: Then,
}

impl ErrorPolicy {
    /// Retries a failed handler at most `count` times in a row, and then applies [`Then::Fail`].
    #[must_use]
    pub fn retry(count: u32, backoff: Backoff) -> Self {
        Self { retries: count, backoff, then: Then::Fail }
    }

    /// What follows the last retry.
    #[must_use]
    pub fn then(self, then: Then) -> Self {
        Self { then, ..self }
    }

    /// The same without what takes dead letters.
    pub(super) const fn for_machine(&self) -> RetryPolicy {
        let then = match &self.then {
            Then::Fail => AfterRetries::Release,
            Then::Park => AfterRetries::Park,
            Then::DeadLetter(_) => AfterRetries::DeadLetter,
            Then::DeadLetterAtHome => AfterRetries::DeadLetterAtHome,
        };
        RetryPolicy { retries: self.retries, backoff: self.backoff, then }
    }
}

/// What follows the last retry.
#[derive(Clone, Debug, Default)]
pub enum Then {
    /// The partition is released with the error. The coordinator grants it again after a backoff, possibly to another
    /// member.
    #[default]
    Fail,
    /// The member keeps the partition and stops reading it. Operators see the error until the partition is revoked (by
    /// `tenure resume`, a move or a rebalance) or the process exits.
    Park,
    /// The failing record goes to a function and is skipped.
    DeadLetter(DeadLetterSink),
    /// The failing record goes to the home, in the step that moves the offset past it: see
    /// [`ConsumerBuilder::dead_letters_at_home`](super::ConsumerBuilder::dead_letters_at_home).
    DeadLetterAtHome,
}

impl Then {
    /// Passes the failing record to `sink`, and skips it once that returns `Ok`. If `sink` fails or panics, it is
    /// retried with the policy's backoff for as long as the partition is owned.
    ///
    /// The failing record is the one named by [`HandlerError::failed_at`](super::HandlerError::failed_at), or else the
    /// first uncommitted one. If no record was delivered, the partition is released as with [`Then::Fail`].
    ///
    /// If the coordinator is the home, the offset moves past the record after `sink` returns. If a sink is the home, it
    /// moves with the handler's next write. In either case a crash may repeat the call, so store the record under its
    /// [idempotency key](Record::idempotency_key).
    #[must_use]
    pub fn dead_letter<F, Fut>(sink: F) -> Self
    where
        F: Fn(DeadLetter) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        Self::DeadLetter(DeadLetterSink(Arc::new(move |letter| Box::pin(sink(letter)))))
    }
}

type DeadLetterFn = dyn Fn(DeadLetter) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync;

/// The function that receives dead letters. Cheap to clone.
#[derive(Clone)]
pub struct DeadLetterSink(Arc<DeadLetterFn>);

impl fmt::Debug for DeadLetterSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetterSink").finish_non_exhaustive()
    }
}

impl DeadLetterSink {
    pub(super) async fn put(&self, letter: DeadLetter) -> Result<(), BoxError> {
        (self.0)(letter).await
    }
}

/// A record that the handler could not process.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The record.
    pub record: Record,
    /// The last error, with its causes, in one line.
    pub error: String,
    /// How often the handler failed in a row, at least 1.
    pub attempts: u32,
    /// The grant that it failed under, for a fenced sink.
    pub grant: Grant,
}
