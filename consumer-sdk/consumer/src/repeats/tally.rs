//! Decides which failures are repetitions, and counts them. Time passes in intervals.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::mem::take;

use crate::redact::redact_urls;

/// Further errors with one message are counted together.
const ERRORS_MAX: usize = 16;

/// Further tracebacks are omitted.
const TRACEBACKS_MAX: usize = 64;

/// The intervals for which a traceback is remembered. An attempt that ends in a timeout can take several.
const TRACEBACK_INTERVALS: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// By group and message.
    failures: BTreeMap<(String, String), Errors>,
    /// By fingerprint, the intervals that have ended since the last occurrence.
    tracebacks: BTreeMap<u64, u32>,
}

/// By fingerprint, or `None` for all beyond [`ERRORS_MAX`].
type Errors = BTreeMap<Option<u64>, Repetitions>;

#[derive(Debug, Default)]
struct Repetitions {
    /// Whether the error has occurred in this interval.
    is_recent: bool,
    count: u64,
    last_error: String,
}

/// The repetitions of one failure in one interval.
#[derive(Debug)]
pub(super) struct Count {
    pub(super) group: String,
    pub(super) message: String,
    pub(super) count: u64,
    pub(super) last_error: String,
}

impl Tally {
    /// Returns whether the failure is new, and otherwise counts it.
    pub(super) fn note_failure(&mut self, group: &str, message: &str, error: &str) -> bool {
        let errors = self.failures.entry((group.to_owned(), message.to_owned())).or_default();
        let mut key = Some(fingerprint(error));
        // An error that quotes its record, or a random name, can differ each time.
        if errors.len() >= ERRORS_MAX && !errors.contains_key(&key) {
            key = None;
        }

        let is_new = !errors.contains_key(&key);
        let repetitions = errors.entry(key).or_default();
        repetitions.is_recent = true;
        if !is_new {
            repetitions.count += 1;
            error.clone_into(&mut repetitions.last_error);
        }
        is_new
    }

    /// Returns whether the traceback is new.
    pub(super) fn note_traceback(&mut self, frames: &str) -> bool {
        let mut hasher = DefaultHasher::new();
        frames.hash(&mut hasher);
        let key = hasher.finish();

        let fits = self.tracebacks.len() < TRACEBACKS_MAX || self.tracebacks.contains_key(&key);
        fits && self.tracebacks.insert(key, 0).is_none()
    }

    /// Returns the counts of the interval, and forgets what has stopped occurring.
    pub(super) fn end_interval(&mut self) -> Vec<Count> {
        let mut counts = Vec::new();
        for ((group, message), errors) in &mut self.failures {
            errors.retain(|_, repetitions| repetitions.is_recent);
            for Repetitions { count, last_error, .. } in errors.values_mut().map(take) {
                if count > 0 {
                    counts.push(Count {
                        group: group.clone(),
                        message: message.clone(),
                        count,
                        last_error,
                    });
                }
            }
        }
        self.failures.retain(|_, errors| !errors.is_empty());

        self.tracebacks.retain(|_, age| {
            *age += 1;
            *age <= TRACEBACK_INTERVALS
        });
        counts
    }
}

/// Ignores query strings and words with digits, because offsets, IDs and addresses differ between the attempts of one outage.
fn fingerprint(error: &str) -> u64 {
    let text = redact_urls(error);
    let mut hasher = DefaultHasher::new();
    for word in text.split(|each: char| !each.is_alphanumeric() && each != '-') {
        if !word.is_empty() && !word.bytes().any(|byte| byte.is_ascii_digit()) {
            word.hash(&mut hasher);
        }
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(tally: &mut Tally) -> Vec<String> {
        let counts = tally.end_interval().into_iter();
        counts.map(|each| format!("{} times {}", each.count, each.last_error)).collect()
    }

    #[test]
    fn failure_is_counted_until_an_interval_passes_without_it() {
        let mut tally = Tally::default();
        assert!(tally.note_failure("g", "failed", "record 1: refused"));
        assert!(!tally.note_failure("g", "failed", "record 20: refused"));
        assert!(!tally.note_failure("g", "failed", "record 3: refused"));
        assert_eq!(counts(&mut tally), ["2 times record 3: refused"]);

        assert!(!tally.note_failure("g", "failed", "record 1: refused"));
        assert_eq!(counts(&mut tally), ["1 times record 1: refused"]);

        assert!(counts(&mut tally).is_empty());
        assert!(tally.note_failure("g", "failed", "record 1: refused"));
    }

    #[test]
    fn another_error_or_message_is_new_and_another_id_or_query_is_not() {
        let mut tally = Tally::default();
        assert!(tally.note_failure("g", "failed", "0x7f3a: http://h/7e-beef?user=ann refused"));
        assert!(!tally.note_failure("g", "failed", "0x7fb0: http://h/face-41?user=bob refused"));
        assert!(tally.note_failure("g", "failed", "no such customer"));
        assert!(tally.note_failure("g", "released", "no such customer"));
    }

    #[test]
    fn errors_that_always_differ_are_bounded_and_all_counted() {
        let mut tally = Tally::default();
        let logged = (1..=100).filter(|size| tally.note_failure("g", "failed", &"x".repeat(*size)));
        assert_eq!(logged.count(), 17);
        assert_eq!(counts(&mut tally), [format!("83 times {}", "x".repeat(100))]);
    }

    #[test]
    fn traceback_is_remembered_across_slow_attempts() {
        let mut tally = Tally::default();
        assert!(tally.note_traceback("billing.py:7"));
        assert!(tally.note_traceback("billing.py:8"));

        for _ in 0..TRACEBACK_INTERVALS {
            tally.end_interval();
        }
        assert!(!tally.note_traceback("billing.py:7"));

        tally.end_interval();
        assert!(!tally.note_traceback("billing.py:7"));
        assert!(tally.note_traceback("billing.py:8"));
    }
}
