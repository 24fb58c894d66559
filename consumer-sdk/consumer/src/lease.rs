//! The lease as this process sees it.
//!
//! The coordinator counts a lease from the moment it *receives* a heartbeat, this side from the moment it *sent* it,
//! less the declared drift: while clocks keep to the bound, this side stops first. Safety does not rest on it: a stale
//! owner whose check is slow, wrong or off is refused by the resource.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tenure_model::{Clock, Tick};

use crate::journal::Journal;
use crate::partition::Continuity;

/// Production clock, which keeps counting while the machine is suspended.
#[derive(Clone, Copy, Debug, Default)]
pub struct BootClock;

impl Clock for BootClock {
    fn now(&self) -> Tick {
        Tick(tenure_platform::boot_time_ns())
    }
}

/// Whether writes consult the local lease before they go out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaseCheck {
    /// A write after the local end of the lease is refused in this process.
    #[default]
    On,
    /// Every write goes out and is left to the resource. For tests that prove the resource's own refusal.
    Off,
}

/// The member's contact with the coordinator. The session writes it, and all its leases read it.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    /// Nanoseconds of the [`Tick`] at which the member's own lease ends; 0 outside the group.
    confirmed_until: AtomicU64,
    is_connected: AtomicBool,
    is_displaced: AtomicBool,
    may_continue: AtomicBool,
    may_hand_over: AtomicBool,
}

impl Contact {
    pub(crate) fn confirm_until(&self, end: Option<Tick>) {
        self.confirmed_until.store(end.map_or(0, |end| end.0), Ordering::SeqCst);
    }

    pub(crate) fn confirmed_until(&self) -> Option<Tick> {
        Some(Tick(self.confirmed_until.load(Ordering::SeqCst))).filter(|end| end.0 > 0)
    }

    pub(crate) fn set_connected(&self, is_connected: bool) {
        self.is_connected.store(is_connected, Ordering::SeqCst);
    }

    pub(crate) fn set_displaced(&self, is_displaced: bool) {
        self.is_displaced.store(is_displaced, Ordering::SeqCst);
    }

    pub(crate) fn is_displaced(&self) -> bool {
        self.is_displaced.load(Ordering::SeqCst)
    }

    pub(crate) fn permit(&self, may_continue: bool, may_hand_over: bool) {
        self.may_continue.store(may_continue, Ordering::SeqCst);
        self.may_hand_over.store(may_hand_over, Ordering::SeqCst);
    }

    pub(crate) fn may_continue(&self) -> bool {
        self.may_continue.load(Ordering::SeqCst)
    }

    pub(crate) fn may_hand_over(&self) -> bool {
        self.may_hand_over.load(Ordering::SeqCst)
    }
}

/// Live lease of one grant. Cheap to clone; all clones see the same end.
///
/// With [`continue_for`](crate::ConsumerBuilder::continue_for), it stays live after the coordinator's lease has ended.
///
/// One writer (the session) moves the end; any number of tasks read it, without a lock.
#[derive(Clone)]
pub struct Lease {
    clock: Arc<dyn Clock>,
    /// Nanoseconds of the [`Tick`] at which the grant ends; 0 once it was stopped for good.
    ends_at: Arc<AtomicU64>,
    check: LeaseCheck,
    /// Carried here because every writer gets the lease, and `Grant` can have no private field.
    journal: Arc<Journal>,
    /// `None` if no session renews the lease.
    contact: Option<Arc<Contact>>,
}

impl std::fmt::Debug for Lease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lease")
            .field("remaining", &self.remaining())
            .field("check", &self.check)
            .finish()
    }
}

impl Lease {
    /// Makes the lease of a new grant.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, ends_at: Tick, check: LeaseCheck) -> Self {
        let ends_at = Arc::new(AtomicU64::new(ends_at.0));
        Self { clock, ends_at, check, journal: Arc::default(), contact: None }
    }

    /// Creates a lease that never expires, for tokens from another system.
    #[must_use]
    pub fn endless() -> Self {
        Self::new(Arc::new(BootClock), Tick(u64::MAX), LeaseCheck::On)
    }

    /// Moves the end forward. Does nothing once the lease was stopped or has run out: an epoch that its holder
    /// stopped is never resumed.
    pub fn extend(&self, ends_at: Tick) {
        let now = self.clock.now().0;
        // Nothing to report: an end that no longer moves is the rule above.
        let _moved = self.ends_at.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |end| {
            (end != 0 && end > now && ends_at.0 > end).then_some(ends_at.0)
        });
    }

    /// Moves the end nearer, for a revoked partition whose drain deadline comes first.
    pub fn shorten(&self, ends_at: Tick) {
        self.ends_at.fetch_min(ends_at.0, Ordering::SeqCst);
    }

    /// Ends the lease permanently.
    pub fn stop(&self) {
        self.ends_at.store(0, Ordering::SeqCst);
    }

    /// What is left of the lease by this process's clock; zero once it ended.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        Tick(self.ends_at.load(Ordering::SeqCst)).since(self.clock.now())
    }

    /// Whether the grant may still be used, by this process's clock alone.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Whether the grant is live and the coordinator's lease still covers it.
    ///
    /// This differs from [`Lease::is_live`] only while a consumer
    /// [continues without the coordinator](crate::ConsumerBuilder::continue_for). Another member may then own the partition.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        let is_confirmed =
            |contact: &Arc<Contact>| Some(self.clock.now()) < contact.confirmed_until();
        self.is_live() && self.contact.as_ref().is_none_or(is_confirmed)
    }

    pub(crate) fn continuity(&self) -> Continuity {
        match self.contact.as_ref().filter(|contact| contact.may_continue()) {
            None => Continuity::Off,
            Some(contact) if contact.is_connected.load(Ordering::SeqCst) && self.is_confirmed() => {
                Continuity::Connected
            }
            Some(_) => Continuity::CutOff,
        }
    }

    pub(crate) fn with_contact(self, contact: Arc<Contact>) -> Self {
        Self { contact: Some(contact), ..self }
    }

    /// Returns the shorter of `longest` and the rest of the lease. After the lease has ended, it returns `longest`, for
    /// writes whose lease check is off.
    #[must_use]
    pub fn within(&self, longest: Duration) -> Duration {
        match self.remaining() {
            Duration::ZERO => longest,
            left => longest.min(left),
        }
    }

    /// Refuses a write after the end of the lease, unless the check is off.
    ///
    /// # Errors
    ///
    /// [`LeaseEnded`].
    pub fn check(&self) -> Result<(), LeaseEnded> {
        if self.check == LeaseCheck::Off || self.is_live() { Ok(()) } else { Err(LeaseEnded) }
    }

    /// The clock that the lease is counted on.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// The same lease, for the run that `journal` records.
    pub(crate) fn with_journal(&self, journal: Arc<Journal>) -> Self {
        Self { journal, ..self.clone() }
    }

    pub(crate) const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }
}

/// The local lease has ended; nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lease has ended by this process's own clock: nothing was sent, wait for a new grant")]
pub struct LeaseEnded;

#[cfg(test)]
mod tests {
    use tenure_model::ManualClock;

    use super::*;

    #[test]
    fn lease_that_ran_out_is_never_extended() {
        let clock = ManualClock::default();
        let lease = Lease::new(Arc::new(clock.clone()), Tick(100), LeaseCheck::On);
        assert!(lease.check().is_ok());
        lease.extend(Tick(200));
        clock.advance(Duration::from_nanos(150));
        assert!(lease.is_live());
        clock.advance(Duration::from_nanos(50));
        assert_eq!(lease.check(), Err(LeaseEnded));
        lease.extend(Tick(900));
        assert_eq!(lease.check(), Err(LeaseEnded));
    }

    #[test]
    fn stopped_lease_is_never_extended() {
        let lease = Lease::new(Arc::new(ManualClock::default()), Tick(100), LeaseCheck::On);
        lease.stop();
        lease.extend(Tick(900));
        assert_eq!(lease.check(), Err(LeaseEnded));
    }
}
