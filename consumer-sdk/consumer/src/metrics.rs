//! The metrics that a consumer reports to the `metrics` facade, as listed in `docs/reference/metrics.md`.
//!
//! They add no work per record: existing counters are published once a second and at shutdown. They cost nothing in a
//! process without a recorder.

use std::sync::Arc;
use std::time::Duration;

use tenure_model::GroupId;

use crate::counters::Counters;

/// Label of every metric: the group of the consumer.
const GROUP: &str = "group";

/// Kind of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only rises.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Distribution of single values.
    Histogram,
}

/// One metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// Its name.
    pub name: &'static str,
    /// Its kind.
    pub kind: Kind,
}

/// Partitions that this process owns, acquired or not.
pub(crate) const PARTITIONS_OWNED: &str = "tenure_consumer_partitions_owned";
/// Partitions that are parked now.
const PARTITIONS_PARKED: &str = "tenure_consumer_partitions_parked";
/// Partitions that are frozen now.
const PARTITIONS_FROZEN: &str = "tenure_consumer_partitions_frozen";
/// 1 while the consumer is in its group with a live lease, else 0.
const READY: &str = "tenure_consumer_ready";
/// 1 while the coordinator finds that the consumer fails records through its own fault, else 0.
const FAILING: &str = "tenure_consumer_failing";
/// 1 while a rollout should halt at this consumer, else 0.
const HALTS_ROLLOUT: &str = "tenure_consumer_halts_rollout";
/// Time since the member's lease ended without a renewal.
const UNCONFIRMED_SECONDS: &str = "tenure_consumer_unconfirmed_seconds";
/// Longest time for which a running partition stands still: its handler holds records, or some wait for it.
const STILL_SECONDS: &str = "tenure_consumer_still_seconds";
/// Records between the position of a partition and its end, as the source last heard it: of the partition with the most.
const LAG_MAX_RECORDS: &str = "tenure_consumer_lag_max_records";
/// The same of all partitions together.
const LAG_RECORDS: &str = "tenure_consumer_lag_records";
/// From a grant to the first delivery: registering, verifying, resuming, opening.
pub(crate) const ACQUIRE_SECONDS: &str = "tenure_consumer_acquire_duration_seconds";
/// From a revoke until its handler has ended and the source is closed.
pub(crate) const DRAIN_SECONDS: &str = "tenure_consumer_drain_duration_seconds";

/// All metrics of a consumer.
#[must_use]
pub fn all() -> Vec<Metric> {
    let counters = Counters::METRICS.iter().map(|name| Metric { name, kind: Kind::Counter });
    let gauges = [
        PARTITIONS_OWNED,
        PARTITIONS_PARKED,
        PARTITIONS_FROZEN,
        READY,
        FAILING,
        HALTS_ROLLOUT,
        UNCONFIRMED_SECONDS,
        STILL_SECONDS,
        LAG_MAX_RECORDS,
        LAG_RECORDS,
    ];
    let gauges = gauges.map(|name| Metric { name, kind: Kind::Gauge });
    let histograms =
        [ACQUIRE_SECONDS, DRAIN_SECONDS].map(|name| Metric { name, kind: Kind::Histogram });
    counters.chain(gauges).chain(histograms).collect()
}

/// Current values of a consumer's gauges.
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    pub(crate) parked_count: usize,
    pub(crate) frozen_count: usize,
    pub(crate) is_ready: bool,
    pub(crate) is_failing: bool,
    pub(crate) halts_rollout: bool,
    pub(crate) unconfirmed: Duration,
    pub(crate) stalled_max: Duration,
    /// Largest and total lag, in records.
    pub(crate) lags: Option<(u64, u64)>,
}

/// Metrics of one consumer: its group tells them from those of others in the same process.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    group: Arc<str>,
}

impl Metrics {
    pub(crate) fn of(group: &GroupId) -> Self {
        Self { group: group.as_str().into() }
    }

    pub(crate) fn set(&self, name: &'static str, value: f64) {
        metrics::gauge!(name, GROUP => Arc::clone(&self.group)).set(value);
    }

    pub(crate) fn record(&self, name: &'static str, length: Duration) {
        metrics::histogram!(name, GROUP => Arc::clone(&self.group)).record(length);
    }

    /// Hands over what is known now. Of the counts, what was added since `told`: another consumer of the group, beside this
    /// one or before it, has counted there too.
    pub(crate) fn publish(&self, told: &mut [u64], counters: &Counters, gauges: &Gauges) {
        for ((name, value), told) in Counters::METRICS.iter().zip(counters.values()).zip(told) {
            let added = value - std::mem::replace(told, value);
            metrics::counter!(*name, GROUP => Arc::clone(&self.group)).increment(added);
        }
        self.set(PARTITIONS_PARKED, gauges.parked_count as f64);
        self.set(PARTITIONS_FROZEN, gauges.frozen_count as f64);
        self.set(READY, f64::from(u8::from(gauges.is_ready)));
        self.set(FAILING, f64::from(u8::from(gauges.is_failing)));
        self.set(HALTS_ROLLOUT, f64::from(u8::from(gauges.halts_rollout)));
        self.set(UNCONFIRMED_SECONDS, gauges.unconfirmed.as_secs_f64());
        self.set(STILL_SECONDS, gauges.stalled_max.as_secs_f64());
        // Nothing for a source that does not tell: 0 would be a claim.
        if let Some((max, sum)) = gauges.lags {
            self.set(LAG_MAX_RECORDS, rounded(max));
            self.set(LAG_RECORDS, rounded(sum));
        }
    }
}

/// As the facade wants it; exact up to 2^53.
#[allow(clippy::cast_precision_loss, reason = "a lag of more than 2^53 records need not be exact")]
const fn rounded(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicU64, Ordering};

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };
    use parking_lot::Mutex;

    use super::*;

    /// Keeps each metric by its name and labels.
    #[derive(Default)]
    struct Values(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

    impl Values {
        fn of(&self, key: &Key) -> Arc<AtomicU64> {
            let labels = key.labels().map(|label| format!(" {}={}", label.key(), label.value()));
            let key = format!("{}{}", key.name(), labels.collect::<String>());
            Arc::clone(self.0.lock().entry(key).or_default())
        }
    }

    impl Recorder for Values {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            Counter::from_arc(self.of(key))
        }

        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::from_arc(self.of(key))
        }

        fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
            self.of(key);
            Histogram::noop()
        }
    }

    /// What a new consumer hands over that delivers so many records before each time.
    fn publish_counts(group: &str, delivered: &[usize]) {
        let metrics = Metrics::of(&GroupId::new(group).unwrap());
        let (counters, mut told) = (Counters::default(), vec![0; Counters::METRICS.len()]);
        for count in delivered {
            counters.add_records_delivered(*count);
            metrics.publish(&mut told, &counters, &Gauges::default());
        }
    }

    #[test]
    fn consumers_of_one_process_are_told_apart_by_their_group() {
        let values = Values::default();
        metrics::with_local_recorder(&values, || {
            for group in ["orders", "payments"] {
                publish_counts(group, &[0]);
                Metrics::of(&GroupId::new(group).unwrap()).record(DRAIN_SECONDS, Duration::ZERO);
            }
        });
        let names: Vec<String> = values.0.into_inner().into_keys().collect();
        for group in ["orders", "payments"] {
            for name in [Counters::METRICS[0], READY, STILL_SECONDS, DRAIN_SECONDS] {
                assert!(names.contains(&format!("{name} group={group}")), "{name}: {names:?}");
            }
        }
        assert!(names.iter().all(|name| name.contains(" group=")), "{names:?}");
    }

    #[test]
    fn consumers_of_one_group_add_to_the_same_counts() {
        let values = Values::default();
        metrics::with_local_recorder(&values, || {
            publish_counts("orders", &[5, 0, 2]);
            // As after a restart within the process.
            publish_counts("orders", &[1]);
        });
        let values = values.0.into_inner();
        let name = "tenure_consumer_records_delivered_total group=orders";
        assert_eq!(values[name].load(Ordering::Relaxed), 8);
    }
}
