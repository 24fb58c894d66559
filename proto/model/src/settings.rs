//! Settings that both ends of the protocol share.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::NameError;
use crate::limits::{RACK_SLACK_MAX, SINKS_MAX, TTL_MS_MAX, TTL_MS_MIN};
use crate::topic::TopicName;

/// Where a group's offsets live. Exactly one home per group; set when the group is created.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Home {
    /// In the coordinator's replicated state. At least once with a sink that only fences.
    #[default]
    Coordinator,
    /// In the sink, moved by the same transaction as the data. Exactly once.
    Sink,
    /// In Kafka, moved by the transaction that produces the records. Exactly once.
    KafkaTransaction,
}

impl Home {
    /// The setting's text.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::Sink => "sink",
            Self::KafkaTransaction => "kafka-transaction",
        }
    }
}

/// When a partition may be taken from a member that does not respond.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Takeover {
    /// Only once the member's own lease has certainly run out.
    #[default]
    Lease,
    /// As soon as the drain deadline passes; every sink must enforce the epoch itself.
    Fence,
}

impl Takeover {
    /// The setting's text.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Fence => "fence",
        }
    }
}

/// The measure by which a group's members are balanced.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum LoadUnit {
    /// The number of their partitions.
    #[default]
    Count,
    /// The records that they process.
    Records,
}

/// How a group's partitions are balanced. `rack_slack` applies only with [`LoadUnit::Count`], and the other settings
/// only without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadSettings {
    /// Default [`LoadUnit::Count`].
    pub unit: LoadUnit,
    /// The tolerated excess load of a member, from 1 to 100 percent of its share. Beyond it, the member sheds
    /// partitions down to half this excess. Default 10.
    pub slack_percent: u32,
    /// How long a partition that has moved stays where it is, in milliseconds, at most one day. Default 1800000, half an
    /// hour.
    pub rest_ms: u64,
    /// How many partitions may move in a minute because of their load, at least 1. Default 20.
    pub moves_per_minute: u32,
    /// The extra partitions that a member may own so that they are read in a replica's rack, at most
    /// [`RACK_SLACK_MAX`]. Default 0: racks only decide between equally balanced plans.
    pub rack_slack: u32,
}

impl Default for LoadSettings {
    fn default() -> Self {
        let unit = LoadUnit::default();
        let rest_ms = 1_800_000;
        Self { unit, slack_percent: 10, rest_ms, moves_per_minute: 20, rack_slack: 0 }
    }
}

impl LoadSettings {
    /// Balances by processed records, with the defaults of the other settings.
    #[must_use]
    pub fn records() -> Self {
        Self { unit: LoadUnit::Records, ..Self::default() }
    }

    /// Checks that each setting is in its range.
    ///
    /// # Errors
    ///
    /// [`SettingsError::Range`] with the first that is not.
    pub fn validate(&self) -> Result<(), SettingsError> {
        let Self { unit: _, slack_percent, rest_ms, moves_per_minute, rack_slack } = *self;
        let ranges = [
            ("load.slack_percent", u64::from(slack_percent), 1, 100),
            ("load.rest_ms", rest_ms, 1, 86_400_000),
            ("load.moves_per_minute", u64::from(moves_per_minute), 1, u64::from(u32::MAX)),
            ("load.rack_slack", u64::from(rack_slack), 0, u64::from(RACK_SLACK_MAX)),
        ];
        for (name, value, least, most) in ranges {
            if !(least..=most).contains(&value) {
                return Err(SettingsError::Range { name, value, least, most });
            }
        }
        Ok(())
    }
}

/// The settings on which all members of a group must agree. A join that differs is refused, except in `load` and
/// `co_partitioned`. The newest member decides those, so that a rolling restart can change them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSettings {
    /// Home of the offsets. Default [`Home::Coordinator`].
    pub home: Home,
    /// Default [`Takeover::Lease`].
    pub takeover: Takeover,
    /// Names of the sinks, sorted; at most [`SINKS_MAX`].
    pub sinks: Vec<SinkSetting>,
    /// How partitions are weighed. Default: all alike.
    pub load: LoadSettings,
    /// The co-partitioned topics, sorted: partitions of one index have one owner. Default: none.
    pub co_partitioned: Vec<TopicName>,
}

/// One sink as named at join.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SinkSetting {
    /// Name that the service gave it.
    pub name: String,
    /// Whether the resource itself refuses an older epoch.
    pub enforces_epoch: bool,
}

/// Two settings that contradict each other, or one out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The ttl is out of range.
    #[error("ttl_ms is {ttl_ms}: use {TTL_MS_MIN} to {TTL_MS_MAX}")]
    Ttl {
        /// The invalid value.
        ttl_ms: u64,
    },
    /// A duration is zero.
    #[error("{name} is 0: use a duration above 0")]
    Zero {
        /// The setting's name.
        name: &'static str,
    },
    /// Heartbeats are too rare for the lease.
    #[error(
        "heartbeat_interval_ms is {interval_ms}, more than a third of ttl_ms {ttl_ms}: \
         lower it to {} or raise ttl_ms", ttl_ms / 3
    )]
    HeartbeatTooSlow {
        /// Heartbeat interval, in milliseconds.
        interval_ms: u64,
        /// Ttl, in milliseconds.
        ttl_ms: u64,
    },
    /// After the drift margin is subtracted, the lease is too short for two heartbeats and a response.
    #[error(
        "ttl_ms is {ttl_ms}, too short for two heartbeats with clock_drift_max_ms {drift_ms}: use at least {least_ms}"
    )]
    TtlTooShort {
        /// Ttl, in milliseconds.
        ttl_ms: u64,
        /// Drift, in milliseconds.
        drift_ms: u64,
        /// Shortest ttl with heartbeats at the same share of it, in milliseconds.
        least_ms: u64,
    },
    /// A drain must outlast the owner's lease.
    #[error(
        "drain_deadline_ms is {drain_ms}, below the {least_ms} that outlast a lease of the default ttl: \
         raise it, or lower ttl_ms"
    )]
    DrainTooShort {
        /// Drain deadline, in milliseconds.
        drain_ms: u64,
        /// The least that is allowed, in milliseconds.
        least_ms: u64,
    },
    /// No cluster setting has this name.
    #[error("there is no cluster setting {name}: `tenure cluster settings` lists them")]
    UnknownSetting {
        /// The name, cut to 64 characters.
        name: String,
    },
    /// A value is out of range.
    #[error("{name} is {value}: use {least} to {most}")]
    Range {
        /// The setting's name.
        name: &'static str,
        /// The invalid value.
        value: u64,
        /// Smallest value allowed.
        least: u64,
        /// Largest value allowed.
        most: u64,
    },
    /// An initial duration exceeds its maximum.
    #[error("{low} {low_ms} is above {high} {high_ms}: lower the one or raise the other")]
    Above {
        /// The name of the initial duration.
        low: &'static str,
        /// Its value, in milliseconds.
        low_ms: u64,
        /// The name of the maximum.
        high: &'static str,
        /// Its value, in milliseconds.
        high_ms: u64,
    },
    /// `takeover = fence` with a sink that cannot enforce the epoch.
    #[error(
        "takeover is fence, but the sink {sink:?} does not enforce the epoch itself: use takeover = lease"
    )]
    SinkNotFenced {
        /// The sink's name.
        sink: String,
    },
    /// `takeover = fence` without any sink.
    #[error("takeover is fence, but no sink is named: name the sinks or use takeover = lease")]
    NoSink,
    /// Only one topic is listed as co-partitioned.
    #[error("co_partitioned names only {topic}: name at least two topics")]
    TogetherAlone {
        /// The topic.
        topic: TopicName,
    },
    /// A member subscribes to some co-partitioned topics, but not to all.
    #[error("{wanted} is co-partitioned with {missing}: subscribe to both, or to neither")]
    NotTogether {
        /// A topic in its subscription.
        wanted: TopicName,
        /// A topic that its subscription lacks.
        missing: TopicName,
    },
    /// Too many sinks.
    #[error("{count} sinks are named, at most {SINKS_MAX} are allowed")]
    TooManySinks {
        /// How many were named.
        count: usize,
    },
    /// A sink's name is invalid or given twice.
    #[error("sink {sink:?}: {problem}")]
    SinkName {
        /// The name.
        sink: String,
        /// What is wrong with it.
        problem: String,
    },
}

impl GroupSettings {
    /// Checks the settings against each other and sorts the sinks.
    ///
    /// # Errors
    ///
    /// The first contradiction found.
    pub fn validate(mut self) -> Result<Self, SettingsError> {
        self.load.validate()?;
        self.co_partitioned.sort();
        self.co_partitioned.dedup();
        if let [topic] = &self.co_partitioned[..] {
            return Err(SettingsError::TogetherAlone { topic: topic.clone() });
        }
        if self.sinks.len() > SINKS_MAX {
            return Err(SettingsError::TooManySinks { count: self.sinks.len() });
        }
        self.sinks.sort();
        for sink in &self.sinks {
            crate::id::check_name("sink", &sink.name).map_err(|error: NameError| {
                SettingsError::SinkName {
                    sink: sink.name.chars().take(64).collect(),
                    problem: error.to_string(),
                }
            })?;
        }
        if let Some(pair) = self.sinks.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(SettingsError::SinkName {
                sink: pair[0].name.clone(),
                problem: "is named twice".to_owned(),
            });
        }
        if self.takeover == Takeover::Fence {
            if let Some(sink) = self.sinks.iter().find(|sink| !sink.enforces_epoch) {
                return Err(SettingsError::SinkNotFenced { sink: sink.name.clone() });
            }
            if self.sinks.is_empty() {
                return Err(SettingsError::NoSink);
            }
        }
        Ok(self)
    }
}

impl GroupSettings {
    /// Checks that a subscription has all co-partitioned topics or none.
    ///
    /// # Errors
    ///
    /// [`SettingsError::NotTogether`] with one of each.
    pub fn check_together(&self, subscription: &[TopicName]) -> Result<(), SettingsError> {
        let find = |is_wanted| {
            let mut topics = self.co_partitioned.iter();
            topics.find(|topic| subscription.contains(topic) == is_wanted).cloned()
        };
        match (find(true), find(false)) {
            (Some(wanted), Some(missing)) => Err(SettingsError::NotTogether { wanted, missing }),
            (Some(_) | None, None) | (None, Some(_)) => Ok(()),
        }
    }
}

/// The durations of a lease, in milliseconds.
///
/// Safety never rests on them; they bound how long a partition stays unowned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseSettings {
    /// How long a member keeps its partitions after its last heartbeat. Default 10000.
    pub ttl_ms: u64,
    /// How often a member heartbeats; at most a third of the ttl. Default 3000.
    pub heartbeat_interval_ms: u64,
    /// How far two clocks may drift apart during one ttl. Default 500.
    pub clock_drift_max_ms: u64,
}

impl Default for LeaseSettings {
    fn default() -> Self {
        Self { ttl_ms: 10_000, heartbeat_interval_ms: 3_000, clock_drift_max_ms: 500 }
    }
}

/// What the answer to a heartbeat may take at least, in milliseconds.
const ANSWER_MS: u64 = 50;

/// Shortest ttls are named in steps of this, in milliseconds.
const LEAST_STEP_MS: u64 = 100;

impl LeaseSettings {
    /// Derives the settings from a TTL: the heartbeat interval is 3/10 of it, and the drift margin 1/20.
    #[must_use]
    pub const fn for_ttl(ttl_ms: u64) -> Self {
        Self { ttl_ms, heartbeat_interval_ms: ttl_ms / 10 * 3, clock_drift_max_ms: ttl_ms / 20 }
    }

    /// Checks the durations against each other.
    ///
    /// # Errors
    ///
    /// The first contradiction found.
    pub fn validate(self) -> Result<Self, SettingsError> {
        let Self { ttl_ms, heartbeat_interval_ms: interval_ms, clock_drift_max_ms: drift_ms } =
            self;
        if !(TTL_MS_MIN..=TTL_MS_MAX).contains(&ttl_ms) {
            return Err(SettingsError::Ttl { ttl_ms });
        }
        if interval_ms == 0 {
            return Err(SettingsError::Zero { name: "heartbeat_interval_ms" });
        }
        if interval_ms > ttl_ms / 3 {
            return Err(SettingsError::HeartbeatTooSlow { interval_ms, ttl_ms });
        }
        let used_ms = drift_ms.saturating_add(ANSWER_MS);
        let left_ms = ttl_ms - 2 * interval_ms;
        if used_ms > left_ms {
            let least_ms = used_ms.saturating_mul(ttl_ms).div_ceil(left_ms);
            let least_ms =
                least_ms.saturating_add(LEAST_STEP_MS - 1) / LEAST_STEP_MS * LEAST_STEP_MS;
            return Err(SettingsError::TtlTooShort { ttl_ms, drift_ms, least_ms });
        }
        Ok(self)
    }

    /// The TTL as a duration.
    #[must_use]
    pub const fn ttl(self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// The heartbeat interval as a duration.
    #[must_use]
    pub const fn heartbeat_interval(self) -> Duration {
        Duration::from_millis(self.heartbeat_interval_ms)
    }

    /// The drift margin as a duration.
    #[must_use]
    pub const fn clock_drift_max(self) -> Duration {
        Duration::from_millis(self.clock_drift_max_ms)
    }

    /// The time left on a member's lease after two consecutive heartbeats without a response, when it becomes *at
    /// risk*. It is at least a quarter of the lease.
    #[must_use]
    pub fn lease_at_risk(self) -> Duration {
        let lease = self.ttl().saturating_sub(self.clock_drift_max());
        lease.saturating_sub(self.heartbeat_interval() * 2).max(lease / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contradicting_lengths_are_refused_by_name() {
        let check = |ttl_ms, heartbeat_interval_ms, clock_drift_max_ms, want: &str| {
            let settings = LeaseSettings { ttl_ms, heartbeat_interval_ms, clock_drift_max_ms };
            assert_eq!(settings.validate().unwrap_err().to_string(), want);
        };
        check(0, 1, 0, "ttl_ms is 0: use 300 to 3600000");
        check(u64::MAX, 1, 0, "ttl_ms is 18446744073709551615: use 300 to 3600000");
        check(900, 0, 0, "heartbeat_interval_ms is 0: use a duration above 0");
        check(
            900,
            301,
            0,
            "heartbeat_interval_ms is 301, more than a third of ttl_ms 900: lower it to 300 or raise ttl_ms",
        );
        check(
            900,
            300,
            600,
            "ttl_ms is 900, too short for two heartbeats with clock_drift_max_ms 600: use at least 2000",
        );
        check(
            714,
            213,
            500,
            "ttl_ms is 714, too short for two heartbeats with clock_drift_max_ms 500: use at least 1400",
        );
        let named = LeaseSettings { clock_drift_max_ms: 500, ..LeaseSettings::for_ttl(1_400) };
        assert!(named.validate().is_ok(), "what is named works");
        assert!(LeaseSettings::for_ttl(TTL_MS_MIN).validate().is_ok());
        assert!(LeaseSettings::default().validate().is_ok());
        assert!(LeaseSettings::for_ttl(1500).validate().is_ok());
    }

    #[test]
    fn load_settings_out_of_range_are_refused_by_name() {
        let check = |load, want: &str| {
            let settings = GroupSettings { load, ..GroupSettings::default() };
            assert_eq!(settings.validate().unwrap_err().to_string(), want);
        };
        let records = LoadSettings::records();
        check(
            LoadSettings { slack_percent: 101, ..records },
            "load.slack_percent is 101: use 1 to 100",
        );
        check(LoadSettings { rest_ms: 0, ..records }, "load.rest_ms is 0: use 1 to 86400000");
        check(
            LoadSettings { moves_per_minute: 0, ..records },
            "load.moves_per_minute is 0: use 1 to 4294967295",
        );
        let slack = LoadSettings { rack_slack: 101, ..LoadSettings::default() };
        check(slack, "load.rack_slack is 101: use 0 to 100");
    }

    #[test]
    fn fence_takeover_needs_sinks_that_enforce_the_epoch() {
        let sink = |enforces_epoch| SinkSetting { name: "pg".into(), enforces_epoch };
        let fence =
            |sinks| GroupSettings { takeover: Takeover::Fence, sinks, ..GroupSettings::default() };
        assert!(fence(vec![]).validate().is_err());
        assert!(fence(vec![sink(false)]).validate().is_err());
        assert!(fence(vec![sink(true)]).validate().is_ok());
        assert!(fence(vec![sink(true), sink(true)]).validate().is_err());
    }
}
