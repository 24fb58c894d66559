//! The processor time of this process, and its limit.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time that all its threads have run.
#[must_use]
pub fn used() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The most that it can use, in percent of one processor.
#[must_use]
pub fn percent_max() -> u32 {
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    let all = u32::try_from(count * 100).unwrap_or(u32::MAX);

    // The count is at least 1, also in a container that is limited to a fraction of a processor.
    let limit = std::fs::read_to_string("/sys/fs/cgroup/cpu.max").unwrap_or_default();
    quota_percent(&limit).filter(|quota| *quota < all + 100).unwrap_or(all)
}

fn quota_percent(limit: &str) -> Option<u32> {
    let (quota, period) = limit.trim().split_once(' ')?;
    let percent =
        quota.parse::<u64>().ok()?.saturating_mul(100).checked_div(period.parse().ok()?)?;
    u32::try_from(percent).ok()
}
