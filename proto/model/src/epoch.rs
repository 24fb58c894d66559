//! Numbers that only rise.

use std::fmt;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Fencing token of one grant of a partition.
///
/// Drawn from one counter of the whole cluster, so that it rises with every grant of a partition, also
/// when the group or the topic was deleted and created again in between.
/// 1 to 2^53 − 1, so that every language and store can compare it (Lua's numbers are doubles).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u64")]
pub struct Epoch(NonZeroU64);

/// A number outside the range of epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("epoch {given} is outside 1 to {}", Epoch::MAX)]
pub struct EpochError {
    /// The invalid value.
    pub given: u64,
}

impl Epoch {
    /// The lowest epoch.
    pub const FIRST: Self = Self(NonZeroU64::MIN);

    /// Highest epoch, 2^53 − 1.
    pub const MAX: u64 = (1 << 53) - 1;

    /// Checks `value` and makes an epoch of it.
    ///
    /// # Errors
    ///
    /// [`EpochError`] outside 1 to [`Epoch::MAX`].
    pub const fn new(value: u64) -> Result<Self, EpochError> {
        match NonZeroU64::new(value) {
            Some(nonzero) if value <= Self::MAX => Ok(Self(nonzero)),
            _ => Err(EpochError { given: value }),
        }
    }

    /// First epoch of a cluster that is bootstrapped or restored at `time`: milliseconds since 1970 × 2^11.
    ///
    /// It is above all epochs of earlier clusters, since no cluster sustains 2048 grants per millisecond. From the year
    /// 2109 on it is 2^53 − 1.
    #[must_use]
    pub fn first_at(time: Timestamp) -> Self {
        let value = time.0.saturating_mul(1 << 11).clamp(1, Self::MAX);
        NonZeroU64::new(value).map_or(Self::FIRST, Self)
    }

    /// The plain number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0.get()
    }

    /// The number as SQL carries it.
    #[must_use]
    pub const fn signed(self) -> i64 {
        self.get().cast_signed()
    }

    /// The next epoch, or `None` at [`Epoch::MAX`].
    #[must_use]
    pub const fn next(self) -> Option<Self> {
        match Self::new(self.get() + 1) {
            Ok(next) => Some(next),
            Err(_) => None,
        }
    }
}

impl TryFrom<u64> for Epoch {
    type Error = EpochError;
    fn try_from(value: u64) -> Result<Self, EpochError> {
        Self::new(value)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

macro_rules! counter {
    ($(#[$doc:meta])* $type:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        pub struct $type(pub u64);

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

counter!(
    /// Rises when a group's membership, subscriptions, weights, intents or partition counts change.
    GroupEpoch
);
counter!(
    /// Identity of one membership: the raft index of the entry in which the member joined.
    MemberEpoch
);
counter!(
    /// Identifies a cluster's incarnation by the first epoch that it could grant. It increases when the cluster is
    /// bootstrapped again, restored or recovered, and is 0 before the bootstrap.
    Incarnation
);
counter!(
    /// Raft term.
    Term
);
counter!(
    /// Raft index; also the *revision* that watchers see and the *version* of an assignment.
    Index
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_end_where_a_double_stops_counting() {
        assert_eq!(Epoch::new(0), Err(EpochError { given: 0 }));
        assert_eq!(Epoch::new(Epoch::MAX + 1), Err(EpochError { given: Epoch::MAX + 1 }));
        assert_eq!(Epoch::new(Epoch::MAX).unwrap().next(), None);
        assert_eq!(Epoch::FIRST.next().unwrap().to_string(), "e2");
    }

    #[test]
    fn first_epoch_follows_the_clock_until_2109() {
        assert_eq!(Epoch::first_at(Timestamp(0)), Epoch::FIRST);
        assert_eq!(Epoch::first_at(Timestamp(1_797_000_000_000)).get(), 3_680_256_000_000_000);
        let new_year_2109 = Timestamp(4_386_441_600_000);
        assert!(Epoch::first_at(new_year_2109).get() < Epoch::MAX);
        assert_eq!(Epoch::first_at(Timestamp(u64::MAX)).get(), Epoch::MAX);
    }
}
