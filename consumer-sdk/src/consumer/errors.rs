//! What an error means for the grant: the words of sinks, source, coordinator and handlers in those of its machine.

use std::any::Any;
use std::error::Error;

use tenure_model::ErrorCode;
use tokio::task::JoinError;

use crate::failure::{ErrorClass, Failure};
use crate::offsets::{CommitError, grant_is_over};
use crate::partition::{HandlerEnd, LostCause, StepError};
use crate::session::CallError;
use crate::sink::{BoxError, SinkError};
use crate::source::SourceError;

fn transient(error: impl ToString) -> StepError {
    StepError::Transient { error: error.to_string(), retry_after: None }
}

/// It ends an acquire: somebody else may do better.
fn not_acquired(error: impl ToString) -> StepError {
    let error = error.to_string();
    StepError::Lost { cause: LostCause::Acquire(error.clone()), error }
}

/// How a grant ends after this error of its home; nothing: it does not end by it.
fn cause_of_sink(error: &SinkError) -> Option<LostCause> {
    match error {
        SinkError::Fenced { seen, .. } => Some(LostCause::FencedBySink { current: *seen }),
        SinkError::LeaseEnded(_) => Some(LostCause::LeaseEnded),
        SinkError::OffsetConflict { .. }
        | SinkError::Unknown(_)
        | SinkError::Transient { .. }
        | SinkError::Rejected(_)
        | SinkError::Misconfigured(_)
        | SinkError::FenceRegressed { .. } => None,
    }
}

/// As [`cause_of_sink`], of an offset commit.
fn cause_of_commit(error: &CommitError) -> Option<LostCause> {
    match error {
        CommitError::Fenced { current, .. } => Some(LostCause::Fenced { current: *current }),
        CommitError::LeaseEnded(_) | CommitError::Released => Some(LostCause::LeaseEnded),
        CommitError::Refused { .. } | CommitError::Unknown { .. } => None,
    }
}

/// How a grant ends whose commits cannot go on.
pub(super) fn cause_of(error: &CommitError) -> LostCause {
    cause_of_commit(error).unwrap_or_else(|| LostCause::Sink(error.to_string()))
}

impl From<SinkError> for StepError {
    fn from(error: SinkError) -> Self {
        if let Some(cause) = cause_of_sink(&error) {
            return Self::Lost { cause, error: error.to_string() };
        }
        match error {
            SinkError::Transient { retry_after, .. } => {
                Self::Transient { error: error.to_string(), retry_after }
            }
            SinkError::Unknown(_) => Self::Unknown { error: error.to_string() },
            SinkError::Fenced { .. }
            | SinkError::LeaseEnded(_)
            | SinkError::OffsetConflict { .. }
            | SinkError::Rejected(_)
            | SinkError::Misconfigured(_)
            | SinkError::FenceRegressed { .. } => not_acquired(error),
        }
    }
}

impl From<CommitError> for StepError {
    fn from(error: CommitError) -> Self {
        Self::Lost { cause: cause_of(&error), error: error.to_string() }
    }
}

impl From<CallError> for StepError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unknown { .. } => transient(error),
            CallError::Refused(refused) => {
                let error = format!("{}: {}", refused.code, refused.message);
                if grant_is_over(refused.code) {
                    let cause = LostCause::Fenced { current: refused.current_epoch };
                    Self::Lost { cause, error }
                } else if refused.code.is_retryable() || refused.code == ErrorCode::Unknown {
                    transient(error)
                } else {
                    not_acquired(error)
                }
            }
        }
    }
}

impl From<SourceError> for StepError {
    fn from(error: SourceError) -> Self {
        match &error {
            // A partition that was just created may not be known everywhere yet.
            SourceError::Transient(_) | SourceError::UnknownPartition { .. } => transient(error),
            // Whoever owns it finds the same: moving it on would only make noise.
            SourceError::OtherTopicId { .. }
            | SourceError::OutOfRange { .. }
            | SourceError::Truncated { .. } => Self::Frozen { error: error.to_string() },
            SourceError::Fatal(_) => not_acquired(error),
        }
    }
}

/// How a handler has ended. A fence or an ended lease anywhere in the chain of its error is a quiet end of the grant.
pub(super) fn handler_end(result: Result<Result<(), BoxError>, JoinError>) -> HandlerEnd {
    let error = match result {
        Ok(Ok(())) => return HandlerEnd::Returned,
        Ok(Err(error)) => error,
        Err(error) => {
            let error = match error.try_into_panic() {
                Ok(panic) => format!("handler {}", panic_text(&*panic)),
                Err(_cancelled) => "handler was cancelled".to_owned(),
            };
            return HandlerEnd::Failed { error, record: None, retry_after: None };
        }
    };
    let mut chain =
        std::iter::successors(Some(&*error as &(dyn Error + 'static)), |link| (*link).source());
    let lost = chain.find_map(|link| link.downcast_ref::<CommitError>().and_then(cause_of_commit));
    let failure = Failure::of(&*error);
    let Failure { message: error, record, retry_after, .. } = failure;
    if let Some(cause) = lost {
        return HandlerEnd::Lost { cause, error };
    }
    if failure.class == ErrorClass::Fenced {
        let cause = match failure.is_refused_by_sink {
            true => LostCause::FencedBySink { current: failure.seen_epoch },
            false => LostCause::LeaseEnded,
        };
        return HandlerEnd::Lost { cause, error };
    }
    match failure.pause {
        Some(length) => HandlerEnd::Paused { length, reason: error },
        None => HandlerEnd::Failed { error, record, retry_after },
    }
}

/// What a panic said.
pub(super) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    format!("panicked: {}", text.as_deref().unwrap_or("no text"))
}
