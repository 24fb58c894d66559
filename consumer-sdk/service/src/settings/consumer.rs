//! Settings of the underlying consumer that a variable can change.

use std::time::Duration;

use tenure_sdk::ConsumerBuilder;
use tenure_sdk::consumer::TruncationPolicy;
use tenure_sdk::model::{LoadSettings, Takeover, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::source::ReadAhead;

type Builder = ConsumerBuilder<CoordinatorOffsets>;

/// `None` keeps the consumer's default. Code uses [`Service::configure`](crate::Service::configure) instead.
#[derive(Clone, Default)]
pub(crate) struct ConsumerSettings {
    pub(super) client: Option<String>,
    pub(crate) takeover: Option<Takeover>,
    pub(crate) continue_for: Option<Duration>,
    pub(super) returning_within: Option<Duration>,
    pub(super) weight: Option<u32>,
    pub(super) partitions_max: Option<u32>,
    pub(super) load: Option<LoadSettings>,
    pub(super) co_partitioned: Option<Vec<TopicName>>,
    pub(super) on_truncation: Option<TruncationPolicy>,
    pub(super) read_ahead: Option<ReadAhead>,
    pub(super) acquire_deadline: Option<Duration>,
    pub(super) topics_interval: Option<Duration>,
    pub(super) commit_interval: Option<Duration>,
}

impl ConsumerSettings {
    pub(crate) fn apply(self, mut builder: Builder) -> Builder {
        macro_rules! apply {
            ($($name:ident),*) => {
                let Self { $($name),* } = self;
                $(if let Some(value) = $name {
                    builder = builder.$name(value);
                })*
            };
        }

        apply!(
            client,
            takeover,
            continue_for,
            returning_within,
            weight,
            partitions_max,
            load,
            co_partitioned,
            on_truncation,
            read_ahead,
            acquire_deadline,
            topics_interval,
            commit_interval
        );
        builder
    }
}
