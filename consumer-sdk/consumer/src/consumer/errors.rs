//! What an error means for the grant: the words of sinks, source, coordinator and handlers in those of its machine.

use std::any::Any;

use tenure_model::ErrorCode;
use tokio::task::JoinError;

use crate::failure::{ErrorClass, Failure, causes, describe};
use crate::offsets::{CommitError, grant_is_over};
use crate::partition::{HandlerEnd, LostCause, StepError};
use crate::session::CallError;
use crate::sink::{BoxError, RegisterOnly, SinkError};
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
                Self::Transient { error: describe(&error), retry_after }
            }
            SinkError::Unknown(_) => Self::Unknown { error: describe(&error) },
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

/// How a handler has ended, judged by its result and by the failure that its writers have `recorded`.
pub(super) fn handler_end(
    result: Result<Result<(), BoxError>, JoinError>,
    recorded: Option<Failure>,
    sinks: &[&dyn RegisterOnly],
) -> HandlerEnd {
    let recorded = recorded.filter(|failure| failure.class != ErrorClass::Data);
    let error = match result {
        Ok(Ok(())) => return recorded.map_or(HandlerEnd::Returned, end_after),
        Ok(Err(error)) => error,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => format!("handler {}", panic_text(&*panic)).into(),
            Err(_cancelled) => "handler was cancelled".into(),
        },
    };

    for link in causes(&*error) {
        if let Some(cause) = link.downcast_ref::<CommitError>().and_then(cause_of_commit) {
            return HandlerEnd::Lost { cause, error: link.to_string() };
        }
    }

    let returned = Failure::classified(&*error, |link| {
        sinks.iter().filter_map(|sink| sink.classify_only(link)).max()
    });
    match recorded {
        Some(recorded) if recorded.severity() > returned.severity() => {
            end_after(Failure { pause: returned.pause, record: returned.record, ..recorded })
        }
        Some(_) | None => end_after(returned),
    }
}

fn end_after(failure: Failure) -> HandlerEnd {
    let Failure { message: error, record, retry_after, seen_epoch: current, .. } = failure;
    match (failure.class, failure.pause) {
        (ErrorClass::Fenced, _) if failure.is_refused_by_sink => {
            HandlerEnd::Lost { cause: LostCause::FencedBySink { current }, error }
        }
        (ErrorClass::Fenced, _) => HandlerEnd::Lost { cause: LostCause::LeaseEnded, error },
        (_, Some(length)) => HandlerEnd::Paused { length, reason: error },
        (ErrorClass::Transient | ErrorClass::Misconfigured | ErrorClass::Unknown, None) => {
            HandlerEnd::Outage { error, record, retry_after }
        }
        (ErrorClass::Data, None) => HandlerEnd::Failed { error, record },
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
