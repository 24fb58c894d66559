//! Settings that hold for a whole cluster. They are part of the replicated state, so every node computes with the same.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use crate::limits::TTL_MS_MAX;
use crate::settings::{LeaseSettings, SettingsError};
use crate::time::AHEAD_MS_MAX;

/// Largest length, in milliseconds: one day.
const DAY_MS: u64 = 86_400_000;

const WEEK_MS: u64 = 7 * DAY_MS;

macro_rules! cluster_settings {
    ($($(#[doc = $doc:literal])+ $name:ident: $default:expr, $range:expr;)+) => {
        /// The settings of a whole cluster. The first Raft leader reads them from its configuration file. After that,
        /// `tenure cluster settings` shows and changes them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
        #[serde(try_from = "BTreeMap<String, u64>")]
        pub struct ClusterSettings {
            $($(#[doc = $doc])+ pub $name: u64,)+
        }

        impl Default for ClusterSettings {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        impl ClusterSettings {
            /// Names and values, in the order of the documentation.
            pub fn values(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name),)+].into_iter()
            }

            /// Changes one setting by its name.
            ///
            /// # Errors
            ///
            /// [`SettingsError::UnknownSetting`] and [`SettingsError::Range`]. Whether it fits the others is checked by
            /// [`ClusterSettings::validate`].
            pub fn set(&mut self, name: &str, value: u64) -> Result<(), SettingsError> {
                match name {
                    $(stringify!($name) => self.$name = check(stringify!($name), value, $range)?,)+
                    _ => return Err(SettingsError::UnknownSetting { name: name.chars().take(64).collect() }),
                }
                Ok(())
            }

            fn check_ranges(&self) -> Result<(), SettingsError> {
                $(check(stringify!($name), self.$name, $range)?;)+
                Ok(())
            }
        }
    };
}

fn check(
    name: &'static str,
    value: u64,
    allowed: std::ops::RangeInclusive<u64>,
) -> Result<u64, SettingsError> {
    if allowed.contains(&value) {
        return Ok(value);
    }
    Err(SettingsError::Range { name, value, least: *allowed.start(), most: *allowed.end() })
}

// docs/reference/configuration.md has the same table; a test compares them.
cluster_settings! {
    /// The TTL of members that request none: how long a member keeps its partitions after its last heartbeat. Default
    /// 10000.
    ttl_ms: 10_000, 1..=DAY_MS;
    /// Heartbeat interval of members that name none; at most a third of the ttl. Default 3000.
    heartbeat_interval_ms: 3_000, 1..=DAY_MS;
    /// How far two clocks may drift apart during one ttl. Default 500.
    clock_drift_max_ms: 500, 0..=DAY_MS;
    /// The time from the revocation of a partition to its forced release. With `takeover = lease`, it is raised to
    /// outlast the owner's lease. Default 30000.
    drain_deadline_ms: 30_000, 1..=DAY_MS;
    /// From the grant of a partition until its owner must run it. Default 30000.
    acquire_deadline_ms: 30_000, 1..=DAY_MS;
    /// How long a move waits for a next owner that prepares. Default 30000.
    prepare_deadline_ms: 30_000, 1..=DAY_MS;
    /// Back-off after the first failed acquire of a partition; doubles with each one in a row. Default 1000.
    backoff_ms: 1_000, 1..=DAY_MS;
    /// Longest back-off. Default 60000.
    backoff_max_ms: 60_000, 1..=DAY_MS;
    /// How long a group must be quiet before it is planned. Default 300.
    rebalance_delay_ms: 300, 1..=DAY_MS;
    /// Longest wait for a quiet group, from its first change. Default 3000.
    rebalance_delay_max_ms: 3_000, 1..=DAY_MS;
    /// How long after a missed heartbeat interval a member is logged as silent. Default 1000.
    silence_slack_ms: 1_000, 1..=DAY_MS;
    /// With `takeover = fence` or for a continuing member: the time to reconnect after the member closes its
    /// connection, before its lease ends. Static members keep their whole TTL. Default 250.
    fence_grace_ms: 250, 1..=DAY_MS;
    /// How many leases may be shortened within one `vanished_window_ms`; 0 disables shortening. Default 8.
    fence_grace_most: 8, 0..=DAY_MS;
    /// Expiry pauses when more than this share of all members vanish within one window, in percent. 100: never.
    /// Default 50.
    vanished_share_percent: 50, 0..=100;
    /// How many members must vanish before the share counts. Default 5.
    vanished_least: 5, 0..=DAY_MS;
    /// Duration of that window. Default 3000.
    vanished_window_ms: 3_000, 1..=DAY_MS;
    /// Duration of that pause. Default 10000.
    vanished_pause_ms: 10_000, 1..=DAY_MS;
    /// The number of consecutive lost owners after which a partition is quarantined, so that it does not crash further
    /// members; 0 disables quarantine. Default 5.
    quarantine_owners: 5, 0..=100;
    /// The maximum time from the grant to the first of these owners until the loss of the last. Default 600000.
    quarantine_window_ms: 600_000, 1..=DAY_MS;
    /// The longest duration of a quarantine. An operator can end it earlier. Default 600000.
    quarantine_ms: 600_000, 1..=DAY_MS;
    /// After how long an owned partition whose position does not change counts as stalled. Default 30000.
    stalled_after_ms: 30_000, 1..=DAY_MS;
    /// The window over which the Raft leader measures partitions, in groups that are balanced by load. Default 300000.
    load_window_ms: 300_000, 1_000..=DAY_MS;
    /// How long a group without members is kept, with its offsets: longer than any lease. Default 604800000, a week.
    group_retention_ms: WEEK_MS, TTL_MS_MAX..=100 * WEEK_MS;
    /// Members of all groups together. Default 50000.
    members_max: 50_000, 1..=10_000_000;
    /// Partitions known to all groups together. One takes 200 bytes and more on each node. Default 1000000.
    partitions_max: 1_000_000, 1..=100_000_000;
    /// Partitions known to one group. Default 200000.
    group_partitions_max: 200_000, 1..=1_000_000;
    /// Longest ttl that a member may request; never more than one hour. Default 3600000.
    member_ttl_max_ms: 3_600_000, 1..=DAY_MS;
}

impl Serialize for ClusterSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.values())
    }
}

/// A setting that is not named has its default.
impl TryFrom<BTreeMap<String, u64>> for ClusterSettings {
    type Error = SettingsError;
    fn try_from(values: BTreeMap<String, u64>) -> Result<Self, SettingsError> {
        let mut settings = Self::default();
        values.iter().try_for_each(|(name, value)| settings.set(name, *value))?;
        Ok(settings)
    }
}

impl ClusterSettings {
    /// The lease of members that request no durations.
    #[must_use]
    pub const fn lease(&self) -> LeaseSettings {
        LeaseSettings {
            ttl_ms: self.ttl_ms,
            heartbeat_interval_ms: self.heartbeat_interval_ms,
            clock_drift_max_ms: self.clock_drift_max_ms,
        }
    }

    /// Shortest drain that certainly outlasts a lease of `ttl_ms`, in milliseconds.
    #[must_use]
    pub const fn drain_least_ms(&self, ttl_ms: u64) -> u64 {
        // Cluster time may be ahead of what was applied both when the drain begins and when it ends.
        ttl_ms.saturating_add(self.clock_drift_max_ms).saturating_add(2 * AHEAD_MS_MAX)
    }

    /// Checks the settings, each alone and against each other.
    ///
    /// # Errors
    ///
    /// The first contradiction or value out of range, by name.
    pub fn validate(self) -> Result<Self, SettingsError> {
        self.check_ranges()?;
        self.lease().validate()?;
        let (drain_ms, least_ms) = (self.drain_deadline_ms, self.drain_least_ms(self.ttl_ms));
        if drain_ms < least_ms {
            return Err(SettingsError::DrainTooShort { drain_ms, least_ms });
        }
        let pairs = [
            (
                "rebalance_delay_ms",
                self.rebalance_delay_ms,
                "rebalance_delay_max_ms",
                self.rebalance_delay_max_ms,
            ),
            ("backoff_ms", self.backoff_ms, "backoff_max_ms", self.backoff_max_ms),
            ("ttl_ms", self.ttl_ms, "member_ttl_max_ms", self.member_ttl_max_ms),
        ];
        for (low, low_ms, high, high_ms) in pairs {
            if low_ms > high_ms {
                return Err(SettingsError::Above { low, low_ms, high, high_ms });
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_is_changed_by_its_name_and_read_back() {
        let mut settings = ClusterSettings::default();
        for (name, value) in ClusterSettings::default().values() {
            settings.set(name, value + 1).unwrap();
        }
        for ((name, new), (_, old)) in settings.values().zip(ClusterSettings::default().values()) {
            assert_eq!(new, old + 1, "{name}");
        }
    }

    #[test]
    fn what_cannot_work_is_refused_by_name() {
        let refused = |changes: &[(&str, u64)], want: &str| {
            let mut settings = ClusterSettings::default();
            let changed = changes.iter().try_for_each(|(name, value)| settings.set(name, *value));
            let error = changed.and_then(|()| settings.validate().map(drop)).unwrap_err();
            assert_eq!(error.to_string(), want);
        };
        refused(
            &[("ttl", 5)],
            "there is no cluster setting ttl: `tenure cluster settings` lists them",
        );
        refused(&[("acquire_deadline_ms", 0)], "acquire_deadline_ms is 0: use 1 to 86400000");
        refused(&[("vanished_share_percent", 101)], "vanished_share_percent is 101: use 0 to 100");
        refused(
            &[("drain_deadline_ms", 14_499)],
            "drain_deadline_ms is 14499, below the 14500 that outlast a lease of the default ttl: raise it, or lower ttl_ms",
        );
        refused(
            &[("backoff_ms", 60_001)],
            "backoff_ms 60001 is above backoff_max_ms 60000: lower the one or raise the other",
        );
        assert!(ClusterSettings::default().validate().is_ok());
    }
}
