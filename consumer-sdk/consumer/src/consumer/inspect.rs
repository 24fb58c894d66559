//! What a consumer does at this moment, for people who look into it.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_model::{Epoch, NextOffset, Partition};
use tokio::time::Instant;

use super::control::Control;
use super::{Counters, Readiness};
use crate::grant::Grant;
use crate::partition::{End, Phase};

/// From how long on a dump shows that a grant stands still.
const STILL_SHOWN: Duration = Duration::from_secs(5);

/// Grants at work; written by their tasks, read by whoever dumps them.
#[derive(Default)]
pub(crate) struct Grants {
    seen: Mutex<BTreeMap<(Partition, Epoch), Seen>>,
    /// The source has told the end of a partition.
    tells_ends: AtomicBool,
}

/// Why an owned partition is not read until somebody acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unread {
    /// Its handler failed too often.
    Parked,
    /// No owner could read it.
    Frozen,
}

struct Seen {
    grant: Grant,
    control: Arc<Control>,
    phase: Phase,
    error: Option<String>,
    unread: Option<Unread>,
    has_run: bool,
    began_at: Instant,
    /// When it last committed, or its handler had nothing to do.
    went_on_at: Instant,
    /// End of its partition, as the source last heard it.
    end_offset: Option<NextOffset>,
}

impl Seen {
    /// Records between its position and the end of its partition.
    fn lag(&self) -> Option<u64> {
        let done = self.control.reported_position().get() + self.control.finished_count();
        Some(self.end_offset?.get().saturating_sub(done))
    }

    /// How long it has stood still.
    fn still(&self) -> Duration {
        // A frozen partition is tried again now and then, which is no progress.
        if self.has_run || self.unread.is_some() {
            self.went_on_at.elapsed()
        } else {
            Duration::ZERO
        }
    }
}

impl Grants {
    pub(super) fn begin(&self, grant: &Grant, control: &Arc<Control>) {
        let seen = Seen {
            grant: grant.clone(),
            control: Arc::clone(control),
            phase: Phase::Registering,
            error: None,
            unread: None,
            has_run: false,
            began_at: Instant::now(),
            went_on_at: Instant::now(),
            end_offset: None,
        };
        self.seen.lock().insert((grant.partition, grant.epoch), seen);
    }

    pub(super) fn note(&self, grant: &Grant, phase: Phase, error: Option<&String>) {
        if let Some(seen) = self.seen.lock().get_mut(&(grant.partition, grant.epoch)) {
            // A retry passes through the phases again, which is no progress.
            if phase == Phase::Running && !std::mem::replace(&mut seen.has_run, true) {
                seen.went_on_at = Instant::now();
            }
            seen.phase = phase;
            seen.error = error.cloned();
        }
    }

    /// Notes why a grant is not read; nothing once it is.
    pub(super) fn note_unread(&self, grant: &Grant, unread: Option<Unread>) {
        if let Some(seen) = self.seen.lock().get_mut(&(grant.partition, grant.epoch))
            && seen.unread != unread
        {
            (seen.unread, seen.went_on_at) = (unread, Instant::now());
        }
    }

    /// How many partitions are not read for this reason.
    pub(crate) fn unread(&self, why: Unread) -> usize {
        self.seen.lock().values().filter(|seen| seen.unread == Some(why)).count()
    }

    /// Notes whether a running grant goes on, and where its partition ends.
    pub(super) fn note_progress(
        &self,
        grant: &Grant,
        goes_on: bool,
        end_offset: Option<NextOffset>,
    ) {
        if let Some(seen) = self.seen.lock().get_mut(&(grant.partition, grant.epoch)) {
            seen.end_offset = end_offset;
            self.tells_ends.fetch_or(end_offset.is_some(), Ordering::Relaxed);
            if goes_on {
                seen.went_on_at = Instant::now();
            }
        }
    }

    /// The largest lag of a grant, and that of all together; nothing from a source that tells no ends.
    pub(crate) fn lags(&self) -> Option<(u64, u64)> {
        let seen = self.seen.lock();
        let lags = seen.values().filter_map(Seen::lag);
        let both = lags.fold((0, 0_u64), |(max, sum), lag| (lag.max(max), sum.saturating_add(lag)));
        self.tells_ends.load(Ordering::Relaxed).then_some(both)
    }

    /// The longest time for which a running grant has stood still.
    pub(crate) fn still_max(&self) -> Duration {
        self.seen.lock().values().map(Seen::still).max().unwrap_or_default()
    }

    pub(super) fn end(&self, partition: Partition, epoch: Epoch) {
        self.seen.lock().remove(&(partition, epoch));
    }

    pub(super) fn count(&self) -> usize {
        self.seen.lock().len()
    }
}

/// Reports the state of a running consumer. Cheap to clone.
#[derive(Clone)]
pub struct Inspector {
    pub(super) readiness: Readiness,
    pub(super) grants: Arc<Grants>,
    pub(super) counters: Arc<Counters>,
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspector").field("grants", &self.grants.count()).finish_non_exhaustive()
    }
}

impl Inspector {
    /// The grants that have been acquiring, or have had work without a commit, for at least `duration`.
    #[must_use]
    pub fn grants_without_progress(&self, duration: Duration) -> Vec<Grant> {
        let seen = self.grants.seen.lock();
        let stuck = seen.values().filter(|seen| seen.went_on_at.elapsed() >= duration);
        stuck.filter(|seen| seen.unread.is_none()).map(|seen| seen.grant.clone()).collect()
    }

    /// The grants that the consumer has held for at least `duration`.
    #[must_use]
    pub fn grants_held_for(&self, duration: Duration) -> Vec<Grant> {
        let seen = self.grants.seen.lock();
        let old = seen.values().filter(|seen| seen.began_at.elapsed() >= duration);
        old.map(|seen| seen.grant.clone()).collect()
    }

    /// Describes the consumer's current state in human-readable text, whose format may change.
    #[must_use]
    pub fn dump(&self) -> String {
        let mut text = String::new();
        let ready = if self.readiness.is_ready() { "ready" } else { "not ready" };
        // Writing to a String cannot fail.
        let _written = writeln!(text, "consumer: {ready}, {} partitions", self.grants.count());
        for seen in self.grants.seen.lock().values() {
            let Seen { grant, control, phase, error, .. } = seen;
            let lag = seen.lag().map_or_else(String::new, |lag| format!(", lag {lag}"));
            let still = match seen.still() {
                length if length >= STILL_SHOWN => format!(", still for {length:?}"),
                _ => String::new(),
            };
            let end = match control.ending() {
                None => "",
                Some(End::Revoked { .. }) => ", revoked",
                Some(End::Shutdown { .. }) => ", shutting down",
                Some(End::Lost { .. }) => ", lost",
            };
            let _written = writeln!(
                text,
                "  {}/{} {} handoff {}: {phase:?}{end}, position {}{still}{lag}, lease {:?}{}",
                grant.topic,
                grant.partition.index,
                grant.epoch,
                grant.handoff,
                control.position(),
                grant.lease.remaining(),
                error.as_ref().map_or_else(String::new, |error| format!(", error: {error}")),
            );
        }
        for (name, value) in Counters::METRICS.iter().zip(self.counters.values()) {
            let _written = writeln!(text, "  {name} {value}");
        }
        text
    }
}
