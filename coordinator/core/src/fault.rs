//! Why an owner cannot process a partition, and which log its offset belongs to.
//!
//! | fault        | back-off                        | ends with                      |
//! |--------------|---------------------------------|--------------------------------|
//! | sink, source | doubles, up to 5 s              | the next successful acquire    |
//! | sink at      | doubles, up to 5 s              | committed progress, or a reset |
//! | handler      | doubles, up to `backoff_max_ms` | committed progress, or a reset |
//! | log diverged | no grant at all                 | an offset reset                |

use serde::{Deserialize, Serialize};
use tenure_model::{NextOffset, OffsetTarget};

use crate::finished::Finished;

/// The class of a failure, as the owner reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// A sink is unavailable or misconfigured.
    Sink,
    /// The source is unavailable or misconfigured.
    Source,
    /// The handler failed. `record` is set once the owner has narrowed the failure down to it.
    Handler { record: Option<NextOffset> },
    /// The log was truncated below the committed offset.
    LogDiverged(Divergence),
    /// The write of one record keeps failing with an error that an outage could cause too. From feature level 3.
    SinkAt { record: NextOffset },
}

impl Fault {
    /// Whether the cause is outside the consumer, and no record is at fault.
    #[must_use]
    pub const fn is_outage(self) -> bool {
        matches!(self, Self::Sink | Self::Source)
    }
}

/// The point from which a log may differ from what the group has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// `None` if the source could not determine it.
    pub offset: Option<NextOffset>,
}

impl Divergence {
    /// Whether a reset chooses a position in the new log. A skip and a short replay only adjust the invalid offset.
    #[must_use]
    pub fn is_resolved_by(self, target: OffsetTarget) -> bool {
        match target {
            OffsetTarget::Past(_) => false,
            OffsetTarget::BackTo(offset) => Some(offset) <= self.offset,
            OffsetTarget::Earliest
            | OffsetTarget::Latest
            | OffsetTarget::Since(_)
            | OffsetTarget::At(_) => true,
        }
    }
}

/// A committed offset with the Kafka leader epoch of the record before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub next_offset: NextOffset,
    pub leader_epoch: i32,
}

/// Something that a heartbeat reported about a grant and that must outlive the Raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Observation {
    /// The owner found the log truncated.
    Diverged(Divergence),
    /// The owner committed this offset in a sink.
    Committed { next_offset: NextOffset, leader_epoch: Option<i32> },
    /// The owner was lost, and this is the last offset that it reported as committed in a sink. From feature level 3.
    LostAt(NextOffset),
    /// The same of an owner with a window, in any home. From feature level 8.
    LostWith { committed: Option<NextOffset>, finished: Finished },
}
