//! How much one run repeats, and from which seed.

use std::env;

/// How much of the repetitions to run. Set by `tests/run` in `TENURE_TEST_TIER`; default `Ci`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// `fast`: about a fiftieth of the repetitions.
    Fast,
    /// `ci`: about a twenty-fifth of the repetitions.
    Ci,
    /// `full`: all repetitions.
    Full,
}

impl Tier {
    /// Tier of this run.
    #[must_use]
    pub fn current() -> Self {
        match env::var("TENURE_TEST_TIER").as_deref() {
            Ok("fast") => Self::Fast,
            Ok("full") => Self::Full,
            Ok("ci") | Err(_) => Self::Ci,
            Ok(other) => panic!("TENURE_TEST_TIER is {other:?}; give fast, ci or full"),
        }
    }

    /// Repetitions out of `full`: all, a twenty-fifth, or a fiftieth; rounded up.
    #[must_use]
    pub fn repetitions(self, full: usize) -> usize {
        match self {
            Self::Fast => full.div_ceil(50),
            Self::Ci => full.div_ceil(25),
            Self::Full => full,
        }
    }
}

/// Number of simulation seeds: `TENURE_SEEDS` (`tests/run --seeds N`), else the tier's share of
/// `full`.
#[must_use]
pub fn seed_count(full: usize) -> usize {
    number("TENURE_SEEDS").map_or_else(
        || Tier::current().repetitions(full),
        |count| usize::try_from(count).expect("TENURE_SEEDS fits this machine's words"),
    )
}

/// Seed of this run: `TENURE_SEED`, which `tests/run` sets, or a random one. A test prints it before it uses it.
#[must_use]
pub fn seed() -> u64 {
    number("TENURE_SEED").unwrap_or_else(rand::random)
}

fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}; give a whole number")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_runs_a_twenty_fifth_of_the_repetitions_and_at_least_one() {
        assert_eq!(Tier::Full.repetitions(20), 20);
        assert_eq!(Tier::Ci.repetitions(50), 2);
        assert_eq!(Tier::Ci.repetitions(51), 3);
        assert_eq!(Tier::Ci.repetitions(1), 1);
        assert_eq!(Tier::Fast.repetitions(101), 3);
    }
}
