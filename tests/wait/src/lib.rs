//! Waiting and time bounds, so that no test depends on the speed of the machine.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// How long a test waits for anything that must happen. Only a failing test reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls `read` until its result `holds`, and returns that result. Panics with the last one after [`TIMEOUT`].
#[track_caller]
pub fn eventually<T: Debug>(mut read: impl FnMut() -> T, holds: impl Fn(&T) -> bool) -> T {
    let started = Instant::now();
    loop {
        let found = read();
        if holds(&found) {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "still {found:?}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Asserts that `what` took at most `bound`, in the full tier only. The other tiers may share a busy machine.
#[track_caller]
pub fn assert_elapsed(what: &str, took: Duration, bound: Duration) {
    let is_full = std::env::var("TENURE_TEST_TIER").is_ok_and(|tier| tier == "full");
    assert!(took <= bound || !is_full, "{what} took {took:?}, more than {bound:?}");
}
