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
    /// Whether it had lost a trial before the last one that it lost began. An outage can end during one trial.
    pub(super) has_relapsed: bool,
    /// Its samples since it last lost a trial.
    pub(super) sample_count: u32,
    /// Its counts while it is new.
    partitions: Tallies,
}

/// Counts for each partition. Those of the settled members are the *past*, and fade only while further ones arrive.
pub(super) type Tallies = BTreeMap<Partition, Tally>;

impl Score {
    /// Adds what has happened between two reports. The counts of a settled member also go to `past`.
    pub(super) fn add(&mut self, reports: [&HandlerReport; 2], is_new: bool, past: &mut Tallies) {
        let [earlier, later] = reports;
        let mut sum = Tally::default();

        for (&partition, totals) in &later.totals {
            let Some(added) = difference(earlier.totals.get(&partition), totals) else { continue };
            sum = sum + added;

            let all = if is_new { &mut self.partitions } else { &mut *past };
            let kept = if is_new { 1.0 } else { gate::fading(REPORT_MS) };
            let tally = all.entry(partition).or_default();
            *tally = *tally * kept + added;
        }

        // A member may report no totals.
        let handled = later.handled.saturating_sub(earlier.handled) as f64;
        self.failures.records += sum.records.max(handled);
        self.setbacks += sum.setbacks;
    }

    /// The partitions in which a new member has unusually many setbacks, the worst first. Each needs a past.
    pub(super) fn unusual_partitions(&self, past: &Tallies) -> Vec<Partition> {
        if self.setbacks <= 0.0 {
            return Vec::new();
        }

        let mut surpluses = Vec::new();
        let mut record_count = 0.0;
        for (partition, own) in &self.partitions {
            let Some(usual) = past.get(partition) else { continue };
            surpluses.push((*partition, gate::surplus(*own, *usual)));
            record_count += own.records;
        }

        let total = surpluses.iter().map(|(_, surplus)| surplus).sum();
        let past_record_count = past.values().map(|tally| tally.records).sum();
        let is_unusual = gate::is_unusual(total, record_count, past_record_count);
        surpluses.retain(|(_, surplus)| is_unusual && *surplus > 0.0);
        surpluses.sort_by(|(_, one), (_, other)| other.total_cmp(one));
        surpluses.into_iter().map(|(partition, _)| partition).collect()
    }

    /// Whether a lost trial still counts against the member.
    pub(super) const fn has_lost(&self) -> bool {
        self.last_lost_trial.is_some() && rounded(self.failures.lost_trials) > 0
    }

    /// Ages the counts of a settled member.
    pub(super) fn fade(&mut self, elapsed_ms: u64) {
        let FailureCounts { records, stuck, lost_trials } = &mut self.failures;
        for count in [records, stuck, lost_trials, &mut self.setbacks] {
            *count *= gate::fading(elapsed_ms);
        }
        self.partitions.clear();
    }

    /// Forgets the evidence against the member.
    pub(super) fn pardon(&mut self) {
        let failures = FailureCounts { lost_trials: 0.0, ..self.failures };
        *self = Self { failures, setbacks: self.setbacks, ..Self::default() };
    }

    /// The successful calls of a topic, by this member and by settled ones.
    pub(super) fn usual(&self, topic_id: TopicId, past: &Tallies) -> Tally {
        let all = past.iter().chain(&self.partitions);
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
