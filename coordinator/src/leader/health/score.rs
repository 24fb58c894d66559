//! Turns the totals that members report into the counts that the gate compares.

use std::collections::BTreeMap;

use tenure_core::opinion::Trial;
use tenure_model::{ClusterTime, Partition, TopicId};

use super::gate::{self, FailureCounts, Tally};
use crate::leader::handler_times::{HandlerReport, Totals};

/// The time between two reports of a busy member.
const REPORT_MS: u64 = 5_000;

/// A member's counts since its start or its retest. Those of a settled member fade.
#[derive(Clone, Debug, Default)]
pub(super) struct Score {
    pub(super) failures: FailureCounts,
    pub(super) setbacks: f64,
    pub(super) last_lost_trial: Option<(ClusterTime, Trial)>,
    /// Its time without a concern.
    pub(super) calm_ms: u64,
    /// Since when it has had too many setbacks, and its present counts.
    pub(super) excess: Option<(ClusterTime, Tally)>,
    /// While it is new: its own counts, and those of the settled members.
    partitions: BTreeMap<Partition, Tally>,
    peers: Tally,
}

/// The counts of settled members for each partition. They fade only while further ones arrive.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    pub(super) partitions: BTreeMap<Partition, Tally>,
    /// What has arrived since the last check.
    pub(super) latest: Tally,
}

impl Score {
    /// Adds what has happened between two reports. The counts of a settled member also go to `past`.
    pub(super) fn add(&mut self, reports: [&HandlerReport; 2], is_new: bool, past: &mut Past) {
        let [earlier, later] = reports;
        let mut sum = Tally::default();

        for (&partition, totals) in &later.totals {
            let Some(added) = difference(earlier.totals.get(&partition), totals) else { continue };
            sum = sum + added;

            let all = if is_new { &mut self.partitions } else { &mut past.partitions };
            let kept = if is_new { 1.0 } else { gate::fading(REPORT_MS) };
            let tally = all.entry(partition).or_default();
            *tally = *tally * kept + added;
        }

        if !is_new {
            past.latest = past.latest + sum;
        }
        // A member may report no totals.
        let handled = later.handled.saturating_sub(earlier.handled) as f64;
        self.failures.records += sum.records.max(handled);
        self.setbacks += sum.setbacks;
    }

    /// Updates the comparison of a new member. A partition without a past is no evidence.
    pub(super) fn compare(&mut self, past: &Past, now: ClusterTime) {
        self.peers = self.peers + past.latest;
        if self.setbacks <= 0.0 {
            return;
        }

        let pair = |(at, own): (&Partition, &Tally)| Some((*own, *past.partitions.get(at)?));
        let pairs = Vec::from_iter(self.partitions.iter().filter_map(pair));
        let past_record_count = past.partitions.values().map(|tally| tally.records).sum();

        let since = self.excess.map_or(now, |(since, _)| since);
        let excess = gate::excess_of_setbacks(&pairs, self.peers, past_record_count);
        self.excess = excess.map(|own| (since, own));
    }

    /// Ages the counts of a settled member.
    pub(super) fn fade(&mut self, elapsed_ms: u64) {
        let FailureCounts { records, stuck, lost_trials } = &mut self.failures;
        for count in [records, stuck, lost_trials, &mut self.setbacks] {
            *count *= gate::fading(elapsed_ms);
        }
        self.partitions.clear();
        self.excess = None;
    }

    /// Forgets the evidence against the member.
    pub(super) fn pardon(&mut self) {
        let failures = FailureCounts { lost_trials: 0.0, ..self.failures };
        *self = Self { failures, setbacks: self.setbacks, ..Self::default() };
    }

    pub(super) fn worst_partition(&self) -> Option<Partition> {
        let all = self.partitions.iter();
        all.max_by(|(_, one), (_, other)| one.setbacks.total_cmp(&other.setbacks))
            .map(|(at, _)| *at)
    }

    /// The successful calls of a topic, by this member and by settled ones.
    pub(super) fn usual(&self, topic_id: TopicId, past: &Past) -> Tally {
        let all = past.partitions.iter().chain(&self.partitions);
        all.filter(|(at, _)| at.topic_id == topic_id).map(|(_, tally)| *tally).sum()
    }

    pub(super) fn has_enough_records(&self) -> bool {
        self.failures.records >= gate::PROOF_RECORDS
    }
}

/// The nearest whole number.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(super) const fn rounded(count: f64) -> u64 {
    count.round() as u64
}

fn difference(earlier: Option<&Totals>, later: &Totals) -> Option<Tally> {
    let earlier = earlier.filter(|earlier| earlier.records <= later.records);
    let earlier = earlier.copied().unwrap_or_default();
    let added = |of: fn(&Totals) -> u64| of(later).saturating_sub(of(&earlier)) as f64;

    (earlier != *later).then(|| Tally {
        records: added(|totals| totals.records),
        setbacks: added(|totals| totals.setbacks),
        calls: added(|totals| totals.calls),
        busy_ms: added(|totals| totals.busy_us) / 1_000.0,
    })
}
