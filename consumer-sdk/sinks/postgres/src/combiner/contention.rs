//! Decides how many transactions of a topic run at once, so that deadlocks cost little time. Performs no I/O.
//!
//! | Event | Result |
//! |---|---|
//! | A conflict | The topic is serial for 30 times as long as the failed attempt took |
//! | A second commit in a row under a backlog, while as many ran as may | One more may run, unless the topic is serial |
//! | A commit while fewer ran | One fewer may run |
//! | The holder of the topic's lock does nothing | The topic runs without that lock for a short time |
//!
//! PostgreSQL resolves one deadlock per second, and the transactions behind it form the next ones. So the number grows
//! only while they commit.

use std::time::Duration;

use tokio::time::Instant;

use crate::statements::Lock;

/// Conflicts then take about a thirtieth of the time. A deadlock makes the topic serial for 30 s.
const SERIAL_PER_LOST: u32 = 30;
const SERIAL_MAX: Duration = Duration::from_secs(16 * 60);

const UNLOCKED_FOR: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Contention {
    pub(super) running_count: usize,
    /// How many may run unless the topic is serial.
    width: usize,
    width_max: usize,
    /// Whether the last commit has shown a backlog. One alone may only have waited for a lock.
    had_backlog: bool,
    serial_until: Option<Instant>,
    unlocked_until: Option<Instant>,
}

impl Contention {
    pub(super) fn new(width: usize, width_max: usize) -> Self {
        Self {
            running_count: 0,
            width,
            width_max,
            had_backlog: false,
            serial_until: None,
            unlocked_until: None,
        }
    }

    /// Whether another transaction may start.
    pub(super) fn has_room(&self, now: Instant) -> bool {
        self.running_count < if self.is_serial(now) { 1 } else { self.width }
    }

    /// The lock that a shared transaction takes.
    pub(super) fn lock(&self, now: Instant) -> Lock {
        if self.unlocked_until > Some(now) {
            Lock::None
        } else if self.is_serial(now) {
            Lock::Serial
        } else {
            Lock::Parallel
        }
    }

    /// Returns whether more transactions may run than before.
    pub(super) fn note_commit(&mut self, has_backlog: bool, now: Instant) -> bool {
        let had_backlog = std::mem::replace(&mut self.had_backlog, has_backlog);
        if self.running_count < self.width {
            self.width = (self.width - 1).max(1);
            return false;
        }
        had_backlog && has_backlog && self.widen(now)
    }

    /// Returns whether one more transaction may run.
    pub(super) fn widen(&mut self, now: Instant) -> bool {
        let widens = !self.is_serial(now) && self.width < self.width_max;
        self.width += usize::from(widens);
        widens
    }

    /// A deadlock or a serialization failure has ended an attempt that took `lost`.
    pub(super) fn note_conflict(&mut self, lost: Duration, now: Instant) {
        let until = now + lost.saturating_mul(SERIAL_PER_LOST).min(SERIAL_MAX);
        self.serial_until = self.serial_until.max(Some(until));
        self.unlocked_until = None;
        self.width = 1;
    }

    pub(super) fn note_stalled_lock(&mut self, now: Instant) {
        self.unlocked_until = Some(now + UNLOCKED_FOR);
    }

    fn is_serial(&self, now: Instant) -> bool {
        self.serial_until > Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Starts as many transactions as may run, and returns their number.
    fn fill(contention: &mut Contention, now: Instant) -> usize {
        contention.running_count = 0;
        while contention.has_room(now) {
            contention.running_count += 1;
        }
        contention.running_count
    }

    #[test]
    fn width_grows_only_under_a_backlog_and_shrinks_when_it_is_unused() {
        let now = Instant::now();
        let mut contention = Contention::new(1, 3);

        for (has_backlog, width) in
            [(true, 1), (false, 1), (true, 1), (true, 1), (true, 2), (true, 3), (true, 3)]
        {
            assert_eq!(fill(&mut contention, now), width);
            contention.note_commit(has_backlog, now);
        }

        contention.running_count = 1;
        contention.note_commit(true, now);
        assert_eq!(fill(&mut contention, now), 2);
    }

    #[test]
    fn conflict_makes_the_topic_serial_in_proportion_to_its_cost() {
        let now = Instant::now();
        let mut contention = Contention::new(8, 8);
        contention.note_conflict(SECOND, now);
        contention.note_conflict(SECOND / 100, now);

        for (seconds, width, lock) in [(29, 1, Lock::Serial), (30, 1, Lock::Parallel)] {
            let later = now + SECOND * seconds;
            assert_eq!((fill(&mut contention, later), contention.lock(later)), (width, lock));
            contention.note_commit(true, later);
        }
    }

    #[test]
    fn stalled_lock_is_omitted_briefly_or_until_a_conflict() {
        let now = Instant::now();
        let mut contention = Contention::new(8, 8);
        contention.note_stalled_lock(now);
        assert_eq!(contention.lock(now), Lock::None);
        assert_eq!(contention.lock(now + UNLOCKED_FOR), Lock::Parallel);

        contention.note_conflict(SECOND, now);
        assert_eq!(contention.lock(now), Lock::Serial);
    }
}
