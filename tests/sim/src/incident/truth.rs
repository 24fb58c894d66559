//! What happens in an incident, and what the group's summary may therefore say.

use std::collections::{BTreeSet, VecDeque};

use tenure_core::State;
use tenure_model::Epoch;
use tenure_proto::v1;

use super::node::group;
use super::process::Process;
use super::{BEGIN_MS, Connections, Handler, INTENT_MS, Incident, Intent, Load, PARTITION_COUNT};

/// A shown lag is at most this old.
const LAG_AGE_MS: u64 = 15_000;

/// How long a state lasts before the verdict must reflect it.
const NOTICED_MS: u64 = 60_000;
const STOP_NOTICED_MS: u64 = 20_000;

/// One partition, in the source and in the sink.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Log {
    pub(super) end: u64,
    pub(super) committed: u64,
    pub(super) deferred: u64,
    /// The highest epoch that the sink has registered.
    pub(super) epoch: Option<Epoch>,
}

impl Log {
    pub(super) const fn lag(&self) -> u64 {
        self.end - self.committed
    }
}

pub(super) struct Truth {
    incident: Incident,
    pub(super) logs: Vec<Log>,
    /// The recent logs, before and after each step.
    history: VecDeque<(u64, Vec<Log>)>,
    settled_epoch: u64,
    has_seen_quarantine: bool,
    applied: BTreeSet<&'static str>,
}

impl Truth {
    pub(super) fn new(incident: Incident) -> Self {
        let logs = vec![Log::default(); PARTITION_COUNT as usize];
        let (history, applied) = Default::default();
        Self { incident, logs, history, settled_epoch: 0, has_seen_quarantine: false, applied }
    }

    pub(super) fn into_applied(self) -> Vec<&'static str> {
        self.applied.into_iter().collect()
    }

    pub(super) fn produce(&mut self, now_ms: u64) {
        let per_second = match self.incident.load {
            Load::Idle => 0,
            Load::KeepingUp => 10,
            Load::Overloaded => 200,
        };

        self.remember(now_ms);
        for log in &mut self.logs {
            log.end = now_ms.saturating_sub(BEGIN_MS) * per_second / 1_000;
        }
        self.remember(now_ms);
    }

    fn remember(&mut self, now_ms: u64) {
        self.history.push_back((now_ms, self.logs.clone()));
        while self.history.front().is_some_and(|(at_ms, _)| now_ms - at_ms > LAG_AGE_MS) {
            self.history.pop_front();
        }
    }

    /// Returns the name of the first check that applies and fails.
    pub(super) fn check(
        &mut self,
        summary: &v1::GroupSummary,
        state: &State,
        processes: &[Process],
        now_ms: u64,
    ) -> Result<(), &'static str> {
        self.remember(now_ms);
        let Some(since_ms) = now_ms.checked_sub(BEGIN_MS) else {
            self.settled_epoch = state.epoch_counter;
            return Ok(());
        };

        let Incident { load, handler, connections, intent, .. } = self.incident;
        let found = &state.groups[&group()];
        let quarantined =
            Vec::from_iter(found.quarantined().map(|partition| partition.index.get()));
        self.has_seen_quarantine |= quarantined.contains(&0);

        let stopped_ms = now_ms.checked_sub(INTENT_MS).filter(|_| intent != Intent::Nothing);
        let runs = stopped_ms.is_none();
        let has_lasted = runs && since_ms >= NOTICED_MS;
        let has_records = load != Load::Idle;
        let crashes = has_records && handler == Handler::Crashing;
        let defers = has_records && handler == Handler::Deferring;
        let keeps_up = !has_records || (load == Load::KeepingUp && handler == Handler::Fast);
        let falls_behind = has_records && (load == Load::Overloaded || handler == Handler::Slow);
        let is_interrupted = matches!(connections, Connections::Interrupted { .. });
        let have_rejoined = processes.iter().all(|each| each.is_joined() && !each.way(now_ms).0);

        let diagnosis = summary.diagnosis.clone().unwrap_or_default();
        let problem = diagnosis.problem.as_str();
        let is_problem = summary.health() == v1::Health::Problem;
        let is_connection = matches!(problem, "connection-unstable" | "member-silent");
        let is_contained = !quarantined.is_empty() || found.bisection.is_some();
        let is_blamed = matches!(problem, "crash-loop" | "owners-lost" | "quarantined");
        let is_exact = summary.lag.is_some_and(|lag| lag.unknown == 0);
        let breaks_often = match connections {
            Connections::Stable => false,
            Connections::Recycled { age_ms } => age_ms <= 10_000,
            Connections::Interrupted { closes, period_ms, .. } => closes && period_ms <= 10_000,
        };

        // Each has a name, whether it applies, and whether it holds.
        let checks = [
            ("lag is true", summary.lag.is_some(), self.is_true(summary.lag.unwrap_or_default())),
            ("lag is known", runs && !crashes && !is_interrupted, is_exact),
            (
                "growing lag never catches up",
                has_lasted && falls_behind,
                !diagnosis.cause.contains("catch up"),
            ),
            (
                "growing lag is a problem",
                has_lasted && falls_behind && !crashes && !is_interrupted,
                is_problem,
            ),
            (
                "deferrals are a problem",
                has_lasted && defers && !is_interrupted,
                problem == "deferral-flood",
            ),
            (
                "keeping up never pages",
                runs && keeps_up,
                !pages(summary) && (!is_problem || is_interrupted && is_connection),
            ),
            (
                "stopped work never pages",
                stopped_ms.is_some_and(|ms| ms >= STOP_NOTICED_MS) && !crashes,
                !pages(summary) && (!is_problem || is_interrupted && is_connection),
            ),
            ("survivors are not blamed", !crashes && have_rejoined, !is_contained && !is_blamed),
            (
                "epochs stay",
                runs && !crashes && !is_interrupted,
                state.epoch_counter == self.settled_epoch,
            ),
            (
                "broken connections are named",
                has_lasted && keeps_up && breaks_often && have_rejoined,
                problem.starts_with("connection-") || is_interrupted && diagnosis.passes,
            ),
            ("crashing record is quarantined", has_lasted && crashes, self.has_seen_quarantine),
        ];
        for (name, _, holds) in checks.into_iter().filter(|(_, applies, _)| *applies) {
            self.applied.insert(name);
            if !holds {
                return Err(name);
            }
        }
        Ok(())
    }

    /// Whether a lag lies between the recent true ones, or below them if it is marked as incomplete.
    fn is_true(&self, shown: v1::Lag) -> bool {
        let lags = |index: usize| self.history.iter().map(move |(_, logs)| logs[index].lag());
        let lowest: u64 = (0..self.logs.len()).filter_map(|index| lags(index).min()).sum();
        let highest: u64 = (0..self.logs.len()).filter_map(|index| lags(index).max()).sum();

        shown.records <= highest && (shown.unknown > 0 || lowest <= shown.records)
    }
}

/// Whether a figure is above the threshold of an alert that pages.
fn pages(summary: &v1::GroupSummary) -> bool {
    summary.no_progress_ms.is_some_and(|ms| ms > 30_000)
        || summary.not_advancing.is_some_and(|count| count > 0)
        || summary.deferred.as_ref().is_some_and(|rows| rows.overdue > 0)
}
