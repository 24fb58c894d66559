//! Feeds [`crate::activity`] from applied entries, heartbeats, refused commits and periodic samples.

use std::time::Duration;

use tenure_core::{Applied, Rejection, State};
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{Epoch, GroupId, Partition};
use tenure_proto::convert::{Malformed, at_most, epoch, partition};
use tenure_proto::v1;
use tokio::sync::broadcast::error::RecvError;

use super::Services;
use crate::activity::events::{Counts, Events, Refusal};
use crate::activity::series::Series;
use crate::clock::wall_clock;
use crate::leader::member_status::Statuses;
use crate::replica::{Change, GroupMachine};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// A sample visits every partition, so a large cluster is sampled less often: every 10 s with 200,000.
const SAMPLE_DELAY_PER_PARTITION: Duration = Duration::from_micros(40);

impl Services {
    /// Runs until the node stops.
    pub(crate) async fn record_activity(self) {
        let mut closing = self.0.closing.clone();
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => {}
            () = self.follow_entries() => {}
            () = self.take_samples() => {}
        }
    }

    pub(super) fn steady_ms(&self) -> u64 {
        self.0.clock.now().0 / 1_000_000
    }

    pub(crate) fn event_counts(&self, group: &GroupId) -> Counts {
        self.0.activity.events.lock().counts(group)
    }

    /// Records that one offset of a commit was rejected.
    pub(super) fn record_rejected_commit(
        &self,
        group: &GroupId,
        (partition, epoch): (Partition, Epoch),
        rejection: &Rejection,
    ) {
        self.0.metrics.refused(rejection.code().as_str());

        if matches!(rejection, Rejection::Fenced { .. } | Rejection::NotOwned { .. }) {
            let current_epoch = rejection.current_epoch().map_or(0, Epoch::get);
            let refusal =
                Refusal { time: wall_clock(), partition, epoch, current_epoch, by_sink: false };
            self.0.activity.events.lock().refused(group, refusal);
        }
    }

    /// Records the sink writes that a heartbeat reports as refused.
    pub(super) fn record_refused_writes(
        &self,
        group: &GroupId,
        writes: &[v1::RefusedWrite],
    ) -> Result<(), Malformed> {
        const FIELD: &str = "heartbeat.refused_writes";
        at_most(FIELD, writes.len(), REQUEST_PARTITIONS_MAX)?;

        for write in writes {
            let refusal = Refusal {
                time: wall_clock(),
                partition: partition(FIELD, write.partition.as_ref())?,
                epoch: epoch(FIELD, write.epoch)?,
                current_epoch: write.seen_epoch,
                by_sink: true,
            };
            self.0.activity.events.lock().refused(group, refusal);
        }
        Ok(())
    }

    async fn follow_entries(&self) {
        let mut changes = self.0.raft.with_machine(GroupMachine::subscribe);
        let leadership = self.0.raft.leadership();
        loop {
            let change = changes.recv().await;
            let is_leader = leadership.borrow().is_me;
            match change {
                Ok(Change::Applied { outcomes, .. }) if is_leader => self.record_entry(&outcomes),
                Ok(Change::Applied { .. } | Change::Restored) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn record_entry(&self, outcomes: &[Applied]) {
        for Applied { events, .. } in outcomes {
            if !events.iter().any(Events::is_relevant) {
                continue;
            }

            let now = self.0.clock.now();
            let durations = self.0.raft.with_machine(|machine| {
                self.0.activity.events.lock().applied(events, machine.state(), now)
            });
            for duration in durations {
                self.0.metrics.moves.observe(duration.as_secs_f64());
            }
        }
    }

    async fn take_samples(&self) {
        let mut leadership = self.0.raft.leadership();
        let mut sampled_term = None;
        loop {
            let current = leadership.borrow_and_update().clone();
            let term = current.is_me.then_some(current.term);
            if std::mem::replace(&mut sampled_term, term) != term {
                *self.0.activity.series.lock() = Series::starting_at(wall_clock());
            }

            let (services, statuses) = (self.clone(), self.0.driver.statuses(None).await);
            let sampled = self.look(move |state| services.sample(state, statuses.as_ref()));
            let interval = sampled.await.unwrap_or(SAMPLE_INTERVAL);
            if let Ok(Err(_closed)) = tokio::time::timeout(interval, leadership.changed()).await {
                return;
            }
        }
    }

    /// Returns the time until the next sample.
    fn sample(&self, state: &State, statuses: Option<&Statuses>) -> Duration {
        self.0.activity.events.lock().prune(state, statuses.is_some());
        self.0.attachments.prune(state, statuses.is_some());
        let Some(statuses) = statuses else { return SAMPLE_INTERVAL };

        let (steady_ms, groups) = (self.steady_ms(), Series::measure(state, statuses));
        self.0.activity.series.lock().record(
            groups,
            wall_clock(),
            steady_ms,
            state.settings.stalled_after_ms,
        );

        let partitions: usize = state.groups.values().map(|group| group.partitions.len()).sum();
        SAMPLE_INTERVAL + SAMPLE_DELAY_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX)
    }
}
