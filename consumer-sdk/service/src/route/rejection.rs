//! The errors with which the user's code rejects, defers or skips a record, and what any error means for its record.

mod decided;
pub(crate) mod foreign;

use std::error::Error;
use std::time::Duration;

use tenure_sdk::HandlerError;
pub(crate) use tenure_sdk::sink::describe;
use tenure_sdk::sink::{BoxError, ErrorClass, SinkError, causes};

use self::decided::Decided;
use crate::route::condition::Unselected;
use crate::route::delivery::{Delivery, Origin};

/// A longer pause ends after this time, and the record's next attempt can renew it.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Creates the error with which a decoder, a `before` step or a handler declares a record invalid.
///
/// The record goes to the dead-letter table, and the handler's writes for it are rolled back. If a batch handler returns
/// it, the batch is split until the record is found. Every other error is retried.
///
/// Operators see a reason that is a text. Of an error, they see the type and the code, and the table keeps its message.
///
/// Pass a database error itself, or in a wrapper that is transparent or returns it from `source()`: an outage is then
/// recognized and retried. Any other wrapper hides an outage, as the error's text does. A handler whose transaction has lost
/// its connection is always retried.
pub fn reject(reason: impl Into<BoxError>) -> anyhow::Error {
    decide(Decision::Reject, Some(foreign::of_reason(reason.into())))
}

/// Creates the error with which a decoder, a `before` step or a handler defers a record.
///
/// The handler's writes for it are rolled back, the record is stored, and the partition continues, so **later records of
/// its key overtake it**. The service handles it again after `delay`. The attempt that reaches
/// [`Settings::attempts_max`](crate::Settings::attempts_max) makes a dead letter instead.
///
/// Without a database nothing is stored, so the record waits in order, as after [`pause`], but its attempts count. If the
/// service keeps no dead letters, it keeps waiting.
///
/// Add a reason for operators with `.context("order 7 has not arrived")`. With [`Duration::ZERO`], the record is due at
/// once, so compute the time until a deadline with `deadline.duration_since(now).unwrap_or_default()`.
#[must_use]
pub fn retry_after(delay: Duration) -> anyhow::Error {
    decide(Decision::Defer(delay), None)
}

/// Creates the error with which a decoder, a `before` step or a handler makes its record wait, in order.
///
/// The handler's writes for it are rolled back, and the record comes again after `delay`. With
/// [parallel keys](crate::Topic::parallel_keys), and in a `before` step, only the later records of its key wait for it.
/// Otherwise its partition does. A pause never counts as an attempt or as a failure.
///
/// Add a reason for operators with `.context("the endpoint is down")`.
#[must_use]
pub fn pause(delay: Duration) -> anyhow::Error {
    // The longest duration would park the partition.
    HandlerError::pause_for(delay.min(PAUSE_MAX), "the record waits").into()
}

/// Creates the error with which a decoder, a `before` step or a handler ignores a record on purpose.
///
/// The record is counted and not stored. From a handler this costs a rollback, so prefer the decoder or
/// [`Topic::when_header`](crate::Topic::when_header).
#[must_use]
pub fn skip() -> anyhow::Error {
    decide(Decision::Skip, None)
}

/// What the user's code wants for a record instead of handling it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// As [`reject`].
    Reject,
    /// As [`retry_after`].
    Defer(Duration),
    /// As [`skip`].
    Skip,
}

/// Creates the error of a decision. If `cause` is an outage, the decision does not count.
#[must_use]
pub fn decide(decision: Decision, cause: Option<BoxError>) -> anyhow::Error {
    Decided::new(decision, cause).into_error()
}

pub(crate) fn is_skip(error: &BoxError) -> bool {
    Decided::find(&**error).is_some_and(|found| found.decision == Decision::Skip)
}

/// Recognizes the errors of a database driver.
pub(crate) trait Classify {
    fn classify_link(&self, link: &(dyn Error + 'static)) -> Option<ErrorClass>;
}

/// Chooses between the `error` of a write and the loss of its connection, which a handler can turn into any error.
pub(crate) fn root_cause(
    error: SinkError,
    connection_loss: Option<SinkError>,
    home: &impl Classify,
) -> SinkError {
    let SinkError::Rejected(cause) = &error else { return error };
    let Some(loss) = connection_loss else { return error };

    // MySQL refuses a statement that is too large, and then closes the connection. Each retry would end in the same way.
    let is_refused_data =
        causes(&**cause).any(|link| home.classify_link(link) == Some(ErrorClass::Data));
    if is_refused_data { error } else { loss }
}

/// What an error of a decoder, a `before` step or a handler is.
pub(crate) enum Verdict {
    /// A decision that no outage caused, and its reason.
    Decided(Decision, String),
    Outage,
    Failure,
}

impl Verdict {
    pub(crate) fn of(error: &BoxError, home: &impl Classify) -> Self {
        let class_of =
            |error: &(dyn Error + 'static)| ErrorClass::of(error, |link| home.classify_link(link));
        let decided = Decided::find(&**error);

        // A wrapper that hides the decision also hides its cause.
        let class =
            decided.iter().map(|decided| class_of(decided)).fold(class_of(&**error), Ord::max);
        match (class, &decided) {
            (ErrorClass::Data, Some(decided)) => {
                // Without a cause, the reason is in the context around the decision.
                let reason =
                    if decided.source().is_some() { decided } else { &**error as &dyn Error };
                Self::Decided(decided.decision, describe(reason))
            }
            (class, _) if class.is_outage() => Self::Outage,
            _ => Self::Failure,
        }
    }
}

/// What becomes of a record that is not handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Letter(String),
    Deferred(Duration, String),
    /// A stored record met an error. It is retried without using up an attempt, and without blocking its partition.
    Failed(String),
    /// The user's code has ignored it.
    Skipped,
    /// No handler selects a record from the topic. A row that an earlier pass has stored for it remains.
    Unselected(Unselected),
    /// A dead letter for an unselected record that seems meant for a handler. It is no part of a streak.
    NearMiss(String),
}

impl Fate {
    /// `None` if the partition must wait and retry the record.
    pub(crate) fn of(error: &BoxError, home: &impl Classify, record: &Delivery) -> Option<Self> {
        match (error.downcast_ref::<Unselected>(), record.origin) {
            (None, _) => Self::after(Verdict::of(error, home), error, record),
            (Some(unselected), Origin::Topic) => Some(Self::Unselected(unselected.clone())),
            (Some(unselected), Origin::Letter | Origin::Deferred(_)) => {
                Some(Self::Letter(unselected.reason(record)))
            }
        }
    }

    /// As [`Fate::of`], if the verdict on `error` is known.
    pub(crate) fn after(verdict: Verdict, error: &BoxError, record: &Delivery) -> Option<Self> {
        Some(match (verdict, record.origin) {
            (Verdict::Decided(Decision::Reject, reason), _) => Self::Letter(reason),
            (Verdict::Decided(Decision::Skip, _), _) => Self::Skipped,
            (Verdict::Decided(Decision::Defer(_), reason), _) if record.is_last_attempt() => {
                Self::Letter(format!("still deferred at attempt {}: {reason}", record.attempt()))
            }
            (Verdict::Decided(Decision::Defer(delay), reason), _) => Self::Deferred(delay, reason),
            (Verdict::Outage | Verdict::Failure, Origin::Topic) => return None,
            (Verdict::Failure, Origin::Letter) => Self::Letter(describe(&**error)),
            (Verdict::Outage | Verdict::Failure, _) => Self::Failed(describe(&**error)),
        })
    }
}
