//! Tells the errors that Tenure causes from those that a handler may catch.
//!
//! A handler that catches an error under a savepoint commits without part of its writes. That is its decision for an error
//! of its own, such as a constraint violation. It is a loss if a plain consumer would not have met the error, or would have
//! had to repeat the whole transaction.

use std::error::Error;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use tenure_sdk::sink::{Recorder, SinkError};

use super::{REFUSED_END, check_statement};
use crate::script::{self, Effect};
use crate::settings::Timeouts;
use crate::sqlstate::{LOCK_NOT_AVAILABLE, QUERY_CANCELED, is_conflict};

/// A queued write takes its locks, and reports its error, only when it is sent.
const FLUSH_AFTER_MAX: Duration = Duration::from_secs(1);

/// The conditions under which a handler's transaction runs.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// Whether it may contain more than one message.
    pub is_shared: bool,
    /// How long a queued write may remain unsent, so that the transaction does not look idle.
    pub flush_after: Duration,
    /// The pause between two statements after which the server ends the transaction.
    pub idle_max: Duration,
    /// How long the driver waits for a response; `None` keeps its own limit.
    pub response_max: Option<Duration>,
    /// Whether [`RELEASE_LOCKS`](super::RELEASE_LOCKS) must follow a rollback.
    pub releases_locks: bool,
    /// The statement timeout that Tenure has set, or [`Duration::MAX`].
    times_out_after: Duration,
}

impl Terms {
    pub(super) fn new(is_shared: bool, timeouts: Timeouts) -> Self {
        // The server's timeout is rounded down.
        let times_out_after = timeouts
            .statement
            .map_or(Duration::MAX, |timeout| timeout.saturating_sub(Duration::from_millis(1)));

        Self {
            is_shared,
            flush_after: (timeouts.idle / 3).min(FLUSH_AFTER_MAX),
            idle_max: timeouts.idle,
            response_max: timeouts.response,
            releases_locks: false,
            times_out_after,
        }
    }

    /// Whether the error of a statement that ran for `took` fails the attempt, even if the handler catches it.
    #[must_use]
    pub fn is_imposed(&self, sqlstate: &str, took: Duration) -> bool {
        is_conflict(sqlstate) || (sqlstate == QUERY_CANCELED && took >= self.times_out_after)
    }
}

/// Fails outside a transaction, whatever a handler has set or reset.
pub const CHECK_OPEN: &str = "SAVEPOINT tenure_open; RELEASE tenure_open";

/// A cursor marks the end of a call, and a rollback to an earlier savepoint closes it. sqlx reuses the names of its
/// savepoints, so a cancelled nested `commit` would otherwise undo the rows of other messages unnoticed.
const MARK: &str = r#""a handler must not return to a savepoint of another message""#;

/// Both fail outside the fenced transaction.
static SET_MARK: LazyLock<String> =
    LazyLock::new(|| format!("{CHECK_OPEN}; {CHECK_FENCED}; DECLARE {MARK} CURSOR FOR SELECT"));
static MOVE_MARK: LazyLock<String> =
    LazyLock::new(|| format!("CLOSE {MARK}; DECLARE {MARK} CURSOR FOR SELECT"));

/// Fails in another transaction than the one that has locked the fence. After `RESET ALL`, only its lock identifies that.
pub const CHECK_FENCED: &str = "SELECT (CASE WHEN current_setting('tenure.resource', true) <> '' \
    OR EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory') \
    THEN '0' ELSE 'the handler ended the transaction' END)::int";

/// Remembers the first imposed error of a transaction, and whether a handler may have ended it.
#[derive(Debug, Default)]
pub struct Watch {
    terms: OnceLock<Terms>,
    first: OnceLock<Imposed>,
    has_raw_access: AtomicBool,
    needs_open_check: AtomicBool,
    has_mark: AtomicBool,
    has_ended: AtomicBool,
    has_refused_rollback: AtomicBool,
    /// Whether the last statement has timed out, and no other outage is recorded.
    has_only_timed_out: AtomicBool,
    /// Whether the session is read-only once the transaction has rolled back. See [`Statements::protection`](super::Statements::protection).
    pub is_protected: bool,
}

impl Watch {
    /// Starts again for the transaction that a link has begun.
    pub fn restart(&mut self) {
        *self = Self { is_protected: self.is_protected, ..Self::default() };
    }

    pub(crate) fn start(&self, terms: Terms) {
        self.terms.get_or_init(|| terms);
    }

    /// `None` unless a [`Combiner`](crate::Combiner) runs the transaction.
    pub fn terms(&self) -> Option<Terms> {
        self.terms.get().copied()
    }

    /// As [`Terms::releases_locks`].
    pub fn releases_locks(&self) -> bool {
        self.terms().is_some_and(|terms| terms.releases_locks)
    }

    /// How long to wait for a response, for a driver whose own limit is `default`.
    pub fn response_max(&self, default: Duration) -> Duration {
        self.terms().and_then(|terms| terms.response_max).unwrap_or(default)
    }

    /// Notes the error of a statement that ran for `took`.
    pub fn note(&self, sqlstate: &str, message: &str, took: Duration) {
        if self.terms().is_some_and(|terms| terms.is_imposed(sqlstate, took)) {
            self.first
                .get_or_init(|| Imposed { sqlstate: sqlstate.into(), message: message.into() });
        }
    }

    /// Notes the error of a statement, before `recorder` gets it.
    pub fn note_unrecorded(&self, sqlstate: &str, recorder: &Recorder) {
        let is_timeout = [QUERY_CANCELED, LOCK_NOT_AVAILABLE].contains(&sqlstate);
        let is_only = is_timeout && self.terms().is_some() && !recorder.has_sink_failure();
        self.has_only_timed_out.store(is_only, Ordering::Relaxed);
    }

    /// Runs a statement of the handler, and forgets a timeout from which it has recovered.
    pub async fn recover<T>(
        &self,
        recorder: &Recorder,
        statement: impl Future<Output = Result<T, SinkError>>,
    ) -> Result<T, SinkError> {
        let follows_timeout = self.has_only_timed_out.swap(false, Ordering::Relaxed);
        let response = statement.await?;

        // The handler has returned to a savepoint after `NOWAIT`, and will defer its record. An outage would overrule that.
        if follows_timeout {
            recorder.forget_failures();
        }
        Ok(response)
    }

    /// Notes that a handler has the driver's own connection, on which Tenure cannot refuse a `ROLLBACK`.
    pub fn note_raw_access(&self) {
        self.has_raw_access.store(true, Ordering::Relaxed);
        self.needs_open_check.store(true, Ordering::Relaxed);
    }

    /// Whether any handler of this transaction has had raw access.
    pub fn has_raw_access(&self) -> bool {
        self.has_raw_access.load(Ordering::Relaxed)
    }

    /// Whether a handler may have ended the transaction, and then written without the fence.
    pub fn is_exposed(&self) -> bool {
        self.has_raw_access() && !self.is_protected
    }

    /// Notes that the library has left the transaction.
    pub fn note_end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Whether [`Watch::note_end`] has been called.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Returns the script that must succeed before the next call of a handler, if the last one had raw access.
    pub fn take_open_check(&self) -> Option<&'static str> {
        let script = || {
            if self.has_mark.swap(true, Ordering::Relaxed) {
                MOVE_MARK.as_str()
            } else {
                SET_MARK.as_str()
            }
        };
        self.needs_open_check.swap(false, Ordering::Relaxed).then(script)
    }

    /// Whether an earlier call may have left a savepoint. The last call then needs that script too.
    pub fn has_mark(&self) -> bool {
        self.has_mark.load(Ordering::Relaxed)
    }

    /// As [`check_statement`]. A handler that ignores the refusal of its rollback must not commit what it meant to undo.
    pub fn check_statement(&self, statement: &str) -> Result<(), SinkError> {
        check_statement(statement).inspect_err(|_| {
            let effect = script::effect_of_statement(statement);
            if matches!(effect, Effect::RollsBack | Effect::RollsBackAndContinues) {
                self.has_refused_rollback.store(true, Ordering::Relaxed);
            }
        })
    }

    /// Fails after an imposed error, or a refused rollback.
    pub fn check(&self) -> Result<(), SinkError> {
        if self.has_refused_rollback.load(Ordering::Relaxed) {
            return Err(SinkError::Misconfigured(REFUSED_END.into()));
        }
        self.first.get().map_or(Ok(()), |imposed| Err(SinkError::transient(imposed.clone())))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Imposed {
    pub(crate) sqlstate: String,
    message: String,
}

impl fmt::Display for Imposed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.sqlstate)
    }
}

impl Error for Imposed {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_and_cancellations_by_tenure_are_imposed() {
        let statement = Some(Duration::from_secs(9));
        let timeouts = Timeouts { statement, idle: Duration::from_secs(3), response: None };
        for (sqlstate, seconds, is_imposed) in [
            ("40P01", 1, true),
            ("40001", 0, true),
            ("57014", 9, true),
            ("57014", 8, false),
            ("55P03", 9, false),
            ("23505", 9, false),
        ] {
            let found =
                Terms::new(true, timeouts).is_imposed(sqlstate, Duration::from_secs(seconds));
            assert_eq!(found, is_imposed, "{sqlstate} after {seconds} s");
        }

        let own = Terms::new(false, Timeouts { statement: None, ..timeouts });
        assert!(!own.is_imposed("57014", Duration::from_secs(200)));
    }
}
