//! Logs a repeated failure once, and then as a count each minute.
//!
//! Each running consumer has a tally, which sinks and bindings find by the name of its group. Without a consumer, as in a
//! drill, nothing would log the counts, so every failure is new.
//!
//! Public for Tenure's own crates only.

mod tally;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_model::GroupId;

use self::tally::{Count, Tally};

/// Stands for the group in code that several groups may share, such as a connection pool.
pub const ANY_GROUP: &str = "";

const INTERVAL: Duration = Duration::from_secs(60);

type SharedTally = Arc<Mutex<Tally>>;

/// The running consumers of this process, the oldest first.
static TALLIES: Mutex<Vec<(GroupId, SharedTally)>> = Mutex::new(Vec::new());

/// Logs a warning with the field `error`, and any further fields. A repetition is counted, and logged at the debug level.
#[doc(hidden)]
#[macro_export]
macro_rules! warn_or_count {
    ($group:expr, $message:expr, $error:expr $(, $($fields:tt)+)?) => {{
        let message: &str = $message;
        let text = ::std::string::ToString::to_string(&$error);
        if $crate::repeats::is_new($group, message, &text) {
            ::tracing::warn!($($($fields)+,)? error = text.as_str(), "{}", message);
        } else {
            ::tracing::debug!($($($fields)+,)? error = text.as_str(), "{}", message);
        }
    }};
}

/// Returns whether the caller must log a failure, and otherwise counts it. `message` names what has failed.
#[must_use]
pub fn is_new(group: &str, message: &str, error: &str) -> bool {
    tally_of(group).is_none_or(|tally| tally.lock().note_failure(group, message, error))
}

/// Returns whether the caller must log a traceback. `frames` has its exception types and code locations, without messages.
#[must_use]
pub fn is_new_traceback(group: &str, frames: &str) -> bool {
    tally_of(group).is_none_or(|tally| tally.lock().note_traceback(frames))
}

fn tally_of(group: &str) -> Option<SharedTally> {
    let tallies = TALLIES.lock();
    let found = tallies.iter().rfind(|(own, _)| group.is_empty() || own.as_str() == group);
    found.map(|(_, tally)| Arc::clone(tally))
}

/// Counts the failures of a group until it is dropped, and then logs the last counts.
pub(crate) struct Registration(SharedTally);

impl Registration {
    pub(crate) fn new(group: GroupId) -> Self {
        let tally = SharedTally::default();
        TALLIES.lock().push((group, Arc::clone(&tally)));
        Self(tally)
    }

    /// Never completes.
    pub(crate) fn log_each_minute(&self) -> impl Future<Output = ()> + use<> {
        let tally = Arc::clone(&self.0);
        async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                log_counts(&tally);
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        TALLIES.lock().retain(|(_, tally)| !Arc::ptr_eq(tally, &self.0));
        log_counts(&self.0);
    }
}

fn log_counts(tally: &Mutex<Tally>) {
    let counts = tally.lock().end_interval();
    for Count { group, message, count, last_error } in counts {
        let group = Some(group.as_str()).filter(|group| !group.is_empty());
        tracing::warn!(
            group,
            failure = message,
            count,
            error = last_error,
            "a failure has repeated in the last minute"
        );
    }
}
