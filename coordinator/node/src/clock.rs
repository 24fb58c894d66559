//! The clocks of a node.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenure_model::{Clock, Tick, Timestamp};

/// Steady clock that goes on counting while the machine is suspended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BootClock;

impl Clock for BootClock {
    fn now(&self) -> Tick {
        Tick(tenure_platform::boot_time_ns())
    }
}

/// Wall clock, for audit and history only.
pub(crate) fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(millis(since))
}

/// Whole milliseconds, as messages and logs carry them.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
