//! Connects the dead letters in a service's database or topic with the coordinator.
//!
//! Public for `Service` only.

pub(crate) mod stream;

use std::any::Any;

use futures::future::BoxFuture;
use tenure_model::ErrorCode;
pub use tenure_proto::v1 as wire;

use crate::grant::Grant;
use crate::sink::{BoxError, SinkError};
use crate::source::Record;

/// The dead letters of one group.
pub trait LetterStore: Send + Sync + 'static {
    /// Stores a skipped record and moves the offset past it, in one transaction of the home's `writer`.
    fn keep<'a>(
        &'a self,
        grant: &'a Grant,
        writer: &'a mut dyn Any,
        record: &Record,
        reason: &str,
    ) -> BoxFuture<'a, Result<(), SinkError>>;

    /// Whether the skipped record with this idempotency key is stored.
    fn is_kept(&self, id: String) -> BoxFuture<'_, Result<bool, SinkError>>;

    /// Whether the letters are in a topic. A count is then a task, and each task limits its own time.
    fn has_topic(&self) -> bool;

    /// Counts the letters in a database, at a cost that has a bound.
    fn count(&self) -> BoxFuture<'_, Result<wire::StoredLetters, BoxError>> {
        Box::pin(std::future::ready(Err("no database has the letters".into())))
    }

    /// Does what an operator has requested. An error may quote a record, so it is only logged.
    fn perform(
        &self,
        task: wire::LetterTask,
    ) -> BoxFuture<'_, Result<wire::LetterResult, BoxError>>;
}

/// The result of a task that was refused or has failed. The operator reads `message`.
#[must_use]
pub fn failure(code: ErrorCode, message: &str) -> wire::LetterResult {
    let error = wire::Error {
        code: code.as_str().to_owned(),
        message: message.to_owned(),
        ..Default::default()
    };
    wire::LetterResult { error: Some(error), ..Default::default() }
}
