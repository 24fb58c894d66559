//! Publishes the metrics of a running consumer.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::parts::Setup;
use super::{Grants, Unread};
use crate::coordinator::Coordinator;
use crate::counters::Counters;
use crate::metrics::{Gauges, Metrics};
use crate::rollout::Rollout;

/// How often counts and gauges are handed over.
const INTERVAL: Duration = Duration::from_secs(1);

/// Hands over every second; never ends by itself. Dropped, it hands over once more.
pub(super) async fn publish(
    metrics: Metrics,
    counters: Arc<Counters>,
    grants: Arc<Grants>,
    setup: Arc<Setup>,
    coordinator: Weak<dyn Coordinator>,
) {
    struct Last<F: FnMut()>(F);
    impl<F: FnMut()> Drop for Last<F> {
        fn drop(&mut self) {
            (self.0)();
        }
    }
    let mut told = vec![0; Counters::METRICS.len()];
    let mut last = Last(|| {
        let coordinator = coordinator.upgrade();
        let rollout = coordinator.as_ref().and_then(|found| found.rollout());
        let is_ready = setup.is_ready()
            && rollout.as_ref().is_none_or(Rollout::is_announced)
            && coordinator.as_ref().is_some_and(|coordinator| coordinator.is_ready());
        let gauges = Gauges {
            parked_count: grants.unread(Unread::Parked),
            frozen_count: grants.unread(Unread::Frozen),
            is_ready,
            is_failing: rollout.as_ref().is_some_and(|found| found.is_failing),
            halts_rollout: rollout.is_some_and(|found| found.halt.is_some()),
            unconfirmed: coordinator.map_or(Duration::ZERO, |found| found.unconfirmed_for()),
            stalled_max: grants.still_max(),
            lags: grants.lags(),
        };
        metrics.publish(&mut told, &counters, &gauges);
    });
    let mut due = tokio::time::interval(INTERVAL);
    loop {
        due.tick().await;
        (last.0)();
    }
}
