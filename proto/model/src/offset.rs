//! Offsets.

use std::fmt;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The record to read next: one past the last one done, never the last one read.
///
/// 0 to 2^63 − 1, as in Kafka.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
// One more than the offset, so that an offset that may be absent takes no more room: there are millions of them.
pub struct NextOffset(NonZeroU64);

/// A number outside the range of offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("offset {given} is outside 0 to {}", NextOffset::MAX)]
pub struct OffsetError {
    /// The invalid value.
    pub given: i128,
}

impl NextOffset {
    /// Start of a partition.
    pub const ZERO: Self = Self(NonZeroU64::MIN);

    /// Highest offset, 2^63 − 1.
    pub const MAX: u64 = i64::MAX as u64;

    /// Checks `value` and makes an offset of it.
    ///
    /// # Errors
    ///
    /// [`OffsetError`] above [`NextOffset::MAX`].
    pub const fn new(value: u64) -> Result<Self, OffsetError> {
        if value > Self::MAX {
            return Err(OffsetError { given: value as i128 });
        }
        Ok(Self(NonZeroU64::MIN.saturating_add(value)))
    }

    /// Checks a signed number, as Kafka and SQL carry it.
    ///
    /// # Errors
    ///
    /// [`OffsetError`] below 0.
    pub const fn from_signed(value: i64) -> Result<Self, OffsetError> {
        if value >= 0 { Self::new(value as u64) } else { Err(OffsetError { given: value as i128 }) }
    }

    /// The plain number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0.get() - 1
    }

    /// The number as Kafka and SQL carry it.
    #[must_use]
    pub const fn signed(self) -> i64 {
        self.get() as i64
    }
}

impl TryFrom<u64> for NextOffset {
    type Error = OffsetError;
    fn try_from(value: u64) -> Result<Self, OffsetError> {
        Self::new(value)
    }
}

impl From<NextOffset> for u64 {
    fn from(offset: NextOffset) -> Self {
        offset.get()
    }
}

impl fmt::Debug for NextOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NextOffset").field(&self.get()).finish()
    }
}

impl fmt::Display for NextOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.get(), f)
    }
}

/// The target of an operator's reset. The partition's owner, which can read the log, resolves it to an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsetTarget {
    /// At the first record that is still there.
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record that is not older than this; after the last one where there is none.
    Since(Timestamp),
    /// At this offset, or at the end of the log that is nearer to it.
    At(NextOffset),
    /// Past the first record from this offset on, if the partition is still at this offset. If not, nothing moves.
    Past(NextOffset),
    /// At this offset, as [`At`](Self::At), unless the partition is before it already: no record is skipped.
    BackTo(NextOffset),
}

impl fmt::Display for OffsetTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Since(time) => write!(f, "{} ms since 1970", time.0),
            Self::At(offset) => write!(f, "{offset}"),
            Self::Past(offset) => write!(f, "past the record at {offset}"),
            Self::BackTo(offset) => write!(f, "back to {offset}"),
        }
    }
}

/// Where an offset was, and where it goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetMove {
    /// The previous offset, or `None` if the home had none.
    pub from: Option<NextOffset>,
    /// The record to read next.
    pub to: NextOffset,
}

/// The position of a commit within its grant, from 1. It identifies a delayed commit of the same epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CommitSequence(pub u64);

impl fmt::Display for CommitSequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
