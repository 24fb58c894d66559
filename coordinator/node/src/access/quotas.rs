//! How much each identity may ask of this node in a second.
//!
//! A call counts when it comes, its bytes as they are read, so that nothing is refused halfway. Whoever is above his
//! quota has his next calls refused, and nobody waits for them. What keeps a lease counts and is never refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_proto::Rpc;

use super::permissions::Refusal;
use crate::net::admission::Quota;

/// What may be taken at once: so much of the time's allowance.
const BURST: Duration = Duration::from_secs(1);

/// Longest pause that one identity can bring upon itself.
/// A commit that a partition's release waits for still gets through in time.
const PAUSE_MAX: Duration = Duration::from_secs(1);

const MIB: u64 = 1024 * 1024;

/// What everybody has taken, by name.
#[derive(Debug)]
pub(super) struct Quotas {
    quota: Quota,
    usages: Mutex<HashMap<String, Arc<Usage>>>,
}

/// What one identity has taken of this node since it started.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) calls: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) refused: AtomicU64,
    /// Of calls and of bytes.
    meters: Mutex<(Meter, Meter)>,
}

/// Counts something against an allowance for each second.
#[derive(Clone, Copy, Debug, Default)]
struct Meter {
    /// When all that was taken is allowed; nothing: nothing was taken.
    free_at: Option<Instant>,
}

impl Meter {
    fn take(&mut self, amount: u64, per_second: u64, now: Instant) {
        #[allow(clippy::cast_precision_loss, reason = "a pause of a few seconds")]
        let length = Duration::from_secs_f64(amount as f64 / per_second as f64);
        let from = self.free_at.map_or(now, |free_at| free_at.max(now));
        self.free_at = Some((from + length).min(now + BURST + PAUSE_MAX));
    }

    /// How long until more may be taken; nothing: now.
    fn pause(self, now: Instant) -> Option<Duration> {
        let ahead = self.free_at?.saturating_duration_since(now);
        ahead.checked_sub(BURST).filter(|pause| !pause.is_zero())
    }
}

/// Whether a call keeps or ends what its caller holds, or keeps its place among those who wait.
const fn keeps_lease(call: Rpc) -> bool {
    matches!(
        call,
        Rpc::MembershipSession | Rpc::LeasesAcquire | Rpc::LeasesRenew | Rpc::LeasesReleaseLease
    )
}

impl Quotas {
    pub(super) fn new(quota: Quota) -> Self {
        Self { quota, usages: Mutex::default() }
    }

    /// Counts a call.
    ///
    /// # Errors
    ///
    /// [`Refusal::OverQuota`].
    pub(super) fn call(&self, name: &str, rpc: Option<Rpc>) -> Result<Arc<Usage>, Refusal> {
        let usage = self.usage(name);
        let now = Instant::now();
        let mut meters = usage.meters.lock();
        let (calls, bytes) = &mut *meters;
        if !rpc.is_some_and(keeps_lease) {
            let pauses = [
                ("limits.identity_calls_per_second_max", self.quota.calls, calls.pause(now)),
                ("limits.identity_mib_per_second_max", self.quota.mib, bytes.pause(now)),
            ];
            let longest = pauses.into_iter().max_by_key(|(_, _, pause)| *pause);
            if let Some((setting, most, Some(pause))) = longest {
                usage.refused.fetch_add(1, Ordering::Relaxed);
                return Err(Refusal::OverQuota { identity: name.to_owned(), setting, most, pause });
            }
        }
        calls.take(1, self.quota.calls, now);
        drop(meters);
        usage.calls.fetch_add(1, Ordering::Relaxed);
        Ok(usage)
    }

    /// Counts bytes of a call that was let in.
    pub(super) fn read(&self, usage: &Usage, count: usize) {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        usage.bytes.fetch_add(count, Ordering::Relaxed);
        usage.meters.lock().1.take(count, self.quota.mib.saturating_mul(MIB), Instant::now());
    }

    /// What everybody has taken, by name.
    pub(super) fn usages(&self) -> Vec<(String, Arc<Usage>)> {
        let usages = self.usages.lock();
        usages.iter().map(|(name, usage)| (name.clone(), Arc::clone(usage))).collect()
    }

    /// Names come from the access file, so they are as many as it has.
    fn usage(&self, name: &str) -> Arc<Usage> {
        let mut usages = self.usages.lock();
        if let Some(usage) = usages.get(name) {
            return Arc::clone(usage);
        }
        Arc::clone(usages.entry(name.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_refuses_the_greedy_one_alone_and_never_what_keeps_a_lease() {
        let quotas = Quotas::new(Quota { calls: 10, mib: 1 });
        let call = |name, rpc| quotas.call(name, Some(rpc)).map(drop);
        let taken = (0..100).filter(|_| call("greedy", Rpc::OffsetsCommit).is_ok()).count();
        assert!((10..13).contains(&taken), "{taken}");
        let refused = call("greedy", Rpc::OffsetsCommit).unwrap_err().to_string();
        assert!(refused.contains("limits.identity_calls_per_second_max (10)"), "{refused}");
        assert!(refused.contains("again in"), "{refused}");
        for rpc in [Rpc::MembershipSession, Rpc::LeasesAcquire, Rpc::LeasesReleaseLease] {
            assert_eq!(call("greedy", rpc), Ok(()));
        }
        assert_eq!(call("modest", Rpc::OffsetsCommit), Ok(()));
        let usage = quotas.usage("greedy");
        assert_eq!(usage.refused.load(Ordering::Relaxed), 101 - taken as u64);
    }

    #[test]
    fn bytes_count_as_they_come_and_hold_up_the_next_call() {
        let quotas = Quotas::new(Quota { calls: 1_000, mib: 1 });
        let usage = quotas.call("greedy", Some(Rpc::OffsetsCommit)).unwrap();
        quotas.read(&usage, 1024 * 1024 / 2);
        assert!(quotas.call("greedy", Some(Rpc::OffsetsCommit)).is_ok());
        quotas.read(&usage, 1 << 40);
        let refused = quotas.call("greedy", Some(Rpc::OffsetsCommit)).unwrap_err();
        let Refusal::OverQuota { setting, pause, .. } = refused else { panic!("{refused}") };
        assert_eq!(setting, "limits.identity_mib_per_second_max");
        assert!(pause <= PAUSE_MAX && pause > PAUSE_MAX / 2, "{pause:?}");
    }

    #[test]
    fn meter_allows_a_second_ahead_and_then_as_much_as_time_gives() {
        let (mut meter, start) = (Meter::default(), Instant::now());
        for _ in 0..11 {
            assert_eq!(meter.pause(start), None);
            meter.take(1, 10, start);
        }
        assert_eq!(meter.pause(start), Some(Duration::from_millis(100)));
        assert_eq!(meter.pause(start + Duration::from_millis(100)), None);
        assert_eq!(meter.pause(start + Duration::from_secs(60)), None);
    }
}
