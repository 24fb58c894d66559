//! Recognizes connection errors that were just logged.
//!
//! While a request waits and no broker is reachable, librdkafka bootstraps again many times a second and reports each
//! attempt.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const QUIET: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Repeats(BTreeMap<String, Instant>);

impl Repeats {
    /// Whether the same error was first seen less than [`QUIET`] ago.
    pub(crate) fn is_repeat(&mut self, report: &str, now: Instant) -> bool {
        self.0.retain(|_, seen| now.duration_since(*seen) < QUIET);

        let (error, _timing) = report.split_once(" (after ").unwrap_or((report, ""));
        let is_repeat = self.0.contains_key(error);
        self.0.entry(error.to_owned()).or_insert(now);
        is_repeat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_is_new_once_per_interval() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        assert!(!repeats.is_repeat("a: refused (after 0ms in state CONNECT)", start));
        assert!(!repeats.is_repeat("b: refused (after 0ms in state CONNECT)", start));
        assert!(repeats.is_repeat("a: refused (after 1ms in state CONNECT)", start + QUIET / 2));
        assert!(!repeats.is_repeat("a: refused (after 0ms in state CONNECT)", start + QUIET));
    }
}
