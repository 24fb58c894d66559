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

/// What is done when a handler fails or panics while its partition is owned. Default: no retry, [`Then::Fail`].
///
/// The handler is run again on the same grant, from the offset that the home has, with a writer and an input of its
/// own. It is run again at most `count` times in a row; once the home's offset has moved, the count starts anew. After
/// a failure the input hands out one record at a time until the records that the failed run had are passed, so that a
/// handler that commits each batch stops at the record that it fails on. A failed batch is split this way even
/// without retries.
///
/// The policy does not apply to [outages](crate::sink::ErrorClass::is_outage) of a sink: they use no retries, and never
/// park a partition or make a dead letter.
///
/// Nothing is run again once the partition is revoked, lost or shut down, after an error that says fenced, or after a
/// handler that returned `Ok` though its input had not ended.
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
    /// Runs a failed handler again at most `count` times in a row; then [`Then::Fail`].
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
    /// The partition is given back with the error; the coordinator grants it again, later, perhaps elsewhere.
    #[default]
    Fail,
    /// The partition stays owned and stands still, with the error shown, until it is revoked (`tenure resume`, a move, a
    /// rebalance) or the process ends.
    Park,
    /// The failing record goes to a function and is skipped.
    DeadLetter(DeadLetterSink),
    /// The failing record goes to the home, in the step that moves the offset past it: see
    /// [`ConsumerBuilder::dead_letters_at_home`](super::ConsumerBuilder::dead_letters_at_home).
    DeadLetterAtHome,
}

impl Then {
    /// Hands the failing record to `sink`, and skips it once that answered `Ok`; an error or a panic of `sink` is
    /// tried again, with the policy's pauses, while the partition is owned.
    ///
    /// The failing record is the one that the handler names by [`HandlerError::failed_at`](super::HandlerError::failed_at), or else the first one that
    /// the home does not have. A failure without a delivered record to blame gives the partition back, as
    /// [`Then::Fail`].
    ///
    /// With the offsets at the coordinator, the offset moves past the record only after `sink` answered. With a sink
    /// as home, it moves with the handler's next write. In both cases the same record may come again after a crash:
    /// keep it under its [idempotency key](Record::idempotency_key).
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

/// Where failing records go. Cheap to clone.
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

/// A record that its handler could not do.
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
