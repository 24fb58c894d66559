//! Waiting and time bounds, so that no test depends on the speed of the machine.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// How long a test waits for anything that must happen. Only a failing test reaches it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Polls `read` until its result `holds`, and returns that result. Panics with the last one after [`TIMEOUT`].
#[track_caller]
pub fn eventually<T: Debug>(read: impl FnMut() -> T, holds: impl Fn(&T) -> bool) -> T {
    match poll(read, holds) {
        Ok(found) => found,
        Err(last) => panic!("still {last:?}"),
    }
}

/// As [`eventually`], for a condition without a value to show.
#[track_caller]
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(happens(condition), "timed out waiting for {what}");
}

/// Whether `condition` holds within [`TIMEOUT`]. The caller reports a failure, for example with the log of a process.
pub fn happens(condition: impl FnMut() -> bool) -> bool {
    poll(condition, |holds| *holds).is_ok()
}

/// As [`eventually`], without blocking the thread.
pub async fn eventually_async<T: Debug>(
    read: impl AsyncFnMut() -> T,
    holds: impl Fn(&T) -> bool,
) -> T {
    poll_async(read, holds).await.unwrap_or_else(|last| panic!("still {last:?}"))
}

/// Polls `find` until it returns a value, without blocking the thread.
pub async fn until_some<T>(what: &str, find: impl AsyncFnMut() -> Option<T>) -> T {
    let found = poll_async(find, Option::is_some).await.ok().flatten();
    found.unwrap_or_else(|| panic!("timed out waiting for {what}"))
}

/// Asserts that `what` took at most `bound`, in the full tier only. The other tiers may share a busy machine.
#[track_caller]
pub fn assert_elapsed(what: &str, took: Duration, bound: Duration) {
    let is_full = std::env::var("TENURE_TEST_TIER").is_ok_and(|tier| tier == "full");
    assert!(took <= bound || !is_full, "{what} took {took:?}, more than {bound:?}");
}

fn poll<T>(mut read: impl FnMut() -> T, holds: impl Fn(&T) -> bool) -> Result<T, T> {
    let started = Instant::now();
    loop {
        let (read_at, found) = (Instant::now(), read());
        if holds(&found) {
            return Ok(found);
        }
        let Some(pause) = next_pause(started, read_at) else { return Err(found) };
        std::thread::sleep(pause);
    }
}

async fn poll_async<T>(
    mut read: impl AsyncFnMut() -> T,
    holds: impl Fn(&T) -> bool,
) -> Result<T, T> {
    let started = Instant::now();
    loop {
        let (read_at, found) = (Instant::now(), read().await);
        if holds(&found) {
            return Ok(found);
        }
        let Some(pause) = next_pause(started, read_at) else { return Err(found) };
        tokio::time::sleep(pause).await;
    }
}

/// `None` after [`TIMEOUT`]. The pause grows with the cost of a read, because some reads start a process, and with
/// the duration of the wait.
fn next_pause(started: Instant, read_at: Instant) -> Option<Duration> {
    const PAUSE_MIN: Duration = Duration::from_millis(20);
    const PAUSE_MAX: Duration = Duration::from_millis(400);

    let waited = started.elapsed();
    let pause = (4 * read_at.elapsed()).max(waited / 20);
    (waited < TIMEOUT).then(|| pause.clamp(PAUSE_MIN, PAUSE_MAX))
}
