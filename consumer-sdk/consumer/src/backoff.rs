//! Pauses between attempts.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// Exponential backoff. Each pause is twice the previous one, up to a maximum. Random jitter shortens it by up to half,
/// so that clients that failed together do not retry together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// First pause. Default 100 ms.
    pub first: Duration,
    /// Longest pause. Default 30 s.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { first: Duration::from_millis(100), max: Duration::from_secs(30) }
    }
}

impl Backoff {
    /// The duration of the next pause after `taken` pauses, without jitter.
    #[must_use]
    pub fn length(self, taken: u32) -> Duration {
        self.first.saturating_mul(1 << taken.min(30)).min(self.max)
    }

    /// Between attempts at reaching a node: from 50 ms to `max`, which counts as 50 ms to 2 s.
    pub(crate) fn for_nodes(max: Duration) -> Self {
        let first = Duration::from_millis(50);
        Self { first, max: max.clamp(first, Duration::from_secs(2)) }
    }

    /// Begins with the first pause. The same seed gives the same pauses.
    #[must_use]
    pub const fn seeded(self, seed: u64) -> Pauses {
        Pauses { lengths: self, seed, taken: 0 }
    }

    /// Starts a sequence of pauses with a random seed.
    #[must_use]
    pub fn start(self) -> Pauses {
        self.seeded(rand::random())
    }
}

/// The pauses of one sequence of attempts.
#[derive(Clone, Debug)]
pub struct Pauses {
    lengths: Backoff,
    /// Determines the jitter of the next pause.
    seed: u64,
    taken: u32,
}

impl Pauses {
    /// Pause before the next attempt.
    pub fn pause(&mut self) -> Duration {
        let whole = self.lengths.length(self.taken);
        self.taken = self.taken.saturating_add(1);

        let mut random = SmallRng::seed_from_u64(self.seed);
        self.seed = random.random();
        random.random_range(whole / 2..=whole)
    }

    /// The pause before the next attempt, added to the delay that the server requested.
    pub fn pause_after(&mut self, asked_for: Option<Duration>) -> Duration {
        asked_for.unwrap_or_default().saturating_add(self.pause())
    }

    /// Whether no pause was taken since the start or the last reset.
    #[must_use]
    pub const fn is_fresh(&self) -> bool {
        self.taken == 0
    }

    /// Starts again with the first pause.
    pub const fn reset(&mut self) {
        self.taken = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff =
        Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) };

    #[test]
    fn pauses_double_up_to_the_longest_and_are_cut_by_at_most_half() {
        for seed in 0..200 {
            let mut pauses = BACKOFF.seeded(seed);
            for whole_ms in [50, 100, 200, 400, 800, 1600, 2000, 2000, 2000] {
                let (pause, whole) = (pauses.pause(), Duration::from_millis(whole_ms));
                assert!(
                    (whole / 2..=whole).contains(&pause),
                    "seed {seed}: {pause:?} of {whole:?}"
                );
            }
            pauses.reset();
            assert!(pauses.pause() <= BACKOFF.first);
        }
    }

    #[test]
    fn what_was_asked_for_is_the_least_that_is_waited() {
        let asked_for = Duration::from_secs(7);
        for seed in 0..200 {
            let pause = BACKOFF.seeded(seed).pause_after(Some(asked_for));
            assert!(pause >= asked_for && pause <= asked_for + BACKOFF.first, "{pause:?}");
        }
    }

    #[test]
    fn several_attempts_fit_into_one_lease() {
        let ttl = Duration::from_secs(3);
        let mut pauses = Backoff::for_nodes(ttl / 10).seeded(1);
        let sum: Duration = (0..10).map(|_| pauses.pause()).sum();
        assert!(sum < ttl, "{sum:?}");
    }

    #[test]
    fn other_seeds_give_other_pauses() {
        assert_ne!(BACKOFF.seeded(1).pause(), BACKOFF.seeded(2).pause());
        assert_eq!(BACKOFF.seeded(7).pause(), BACKOFF.seeded(7).pause());
    }
}
