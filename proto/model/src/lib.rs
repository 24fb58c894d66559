//! The basic types of the Tenure protocol.
//!
//! All crates share these types: names of groups, members and partitions, epochs, offsets, time, stable error codes and
//! the limits of what may come from outside. The crate has no IO, no clock and no dependency but `thiserror` and
//! `serde`.

#![warn(missing_docs)]

mod cluster_settings;
mod code;
mod epoch;
mod fence;
mod id;
#[doc(hidden)]
pub mod letters;
pub mod limits;
mod name_table;
mod offset;
mod racks;
mod secret;
mod settings;
mod time;
mod topic;
mod version;

pub use cluster_settings::ClusterSettings;
pub use code::{ErrorCode, RetryClass};
pub use epoch::{Epoch, EpochError, GroupEpoch, Incarnation, Index, MemberEpoch, Term};
pub use fence::{DamagedFence, FenceRow};
pub use id::{GroupId, InstanceId, LabelName, MemberId, NameError, RequestId};
pub use name_table::with_name_table;
pub use offset::{CommitSequence, NextOffset, OffsetError, OffsetMove, OffsetTarget};
pub use racks::{RACK_LABEL, ReplicaRacks};
pub use secret::SecretHash;
pub use settings::{
    GroupSettings, Home, LeaseSettings, LoadSettings, LoadUnit, SettingsError, SinkSetting,
    Takeover,
};
pub use time::{AHEAD_MS_MAX, Clock, ClusterTime, ManualClock, Tick, Timestamp};
pub use topic::{Partition, PartitionIndex, TopicId, TopicIdError, TopicName};
pub use version::{FeatureLevel, StateDigest};
