//! Compares the lags and the verdict of one group with its recent offsets.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use serde_json::Value;

/// A lag must be made of an end offset and a committed offset of this age at most, unless it is marked.
const AGE_MAX: Duration = Duration::from_secs(15);

/// A state that has lasted this long must not be contradicted by the verdict.
const LASTING: Duration = Duration::from_secs(60);

/// `TenureNoProgress` pages above this.
const NO_PROGRESS_MS: u64 = 30_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) committed: i64,
    pub(super) end: i64,
}

/// By topic and index. Paused partitions are absent, and so are those whose end Kafka has not reported.
type Positions = BTreeMap<(String, i32), Position>;

struct Sample {
    at: Instant,
    positions: Positions,
    /// What `DescribeGroup` returned just afterwards.
    shown: Value,
}

#[derive(Default)]
pub(super) struct History(VecDeque<Sample>);

#[derive(Default)]
pub(super) struct Judged {
    pub(super) has_lag: bool,
    pub(super) violations: Vec<String>,
}

impl History {
    /// Adds a sample, and judges what was shown after the one before, which is now enclosed by two.
    pub(super) fn add(&mut self, positions: Positions, describe: impl FnOnce() -> Value) -> Judged {
        let at = Instant::now();
        self.0.push_back(Sample { at, positions, shown: describe() });
        while self.0.get(1).is_some_and(|second| at - second.at > 2 * LASTING) {
            self.0.pop_front();
        }

        let mut judged = Judged::default();
        if let Some(samples) = self.covering(AGE_MAX) {
            judge_lags(&samples, &mut judged);
        }
        if let Some(samples) = self.covering(LASTING) {
            judged.violations.extend(judge_verdict(&samples));
        }
        judged
    }

    /// The newest sample, the judged one, and those of the `length` before that. `None` if they cover less.
    fn covering(&self, length: Duration) -> Option<Vec<&Sample>> {
        let judged = self.0.iter().nth_back(1)?;
        let first = self
            .0
            .iter()
            .rposition(|sample| judged.at.saturating_duration_since(sample.at) >= length)?;
        Some(self.0.range(first..).rev().collect())
    }
}

fn judge_lags(samples: &[&Sample], judged: &mut Judged) {
    for info in partitions(samples[1]).filter(|info| info["replaced"] != true) {
        let lag = &info["lag"];
        let index = info["partition"]["index"].as_i64().and_then(|index| index.try_into().ok());
        let (Some(topic), Some(index), Some(shown)) =
            (info["topic"].as_str(), index, lag["records"].as_i64())
        else {
            continue;
        };
        let key = (topic.to_owned(), index);
        let positions = samples.iter().map(|sample| sample.positions.get(&key).copied());
        let Some((lowest, highest)) =
            positions.collect::<Option<Vec<_>>>().and_then(|all| range(&all))
        else {
            continue;
        };

        let is_lower_bound =
            lag["age_ms"].as_u64().is_some_and(|ms| Duration::from_millis(ms) >= AGE_MAX);
        judged.has_lag |= shown > 0;
        if shown > highest || (shown < lowest && !is_lower_bound) {
            judged.violations.push(format!(
                "the lag of {topic}/{index} was {lowest} to {highest}, but shown as {lag}"
            ));
        }
    }
}

/// The lowest and the highest lag that offsets from `positions` can make.
fn range(positions: &[Position]) -> Option<(i64, i64)> {
    let ends = || positions.iter().map(|position| position.end);
    let committed = || positions.iter().map(|position| position.committed);
    Some((ends().min()? - committed().max()?, (ends().max()? - committed().min()?).max(0)))
}

fn judge_verdict(samples: &[&Sample]) -> Option<String> {
    let summary = &samples[1].shown["summary"];
    let lag = |sample: &Sample| {
        sample.positions.values().map(|each| each.end - each.committed).sum::<i64>()
    };
    let all_are = |field: &str| {
        samples.iter().all(|sample| {
            partitions(sample).next().is_some()
                && partitions(sample).all(|info| info[field] == true)
        })
    };

    let lags = Vec::from_iter(samples.iter().step_by(5).map(|sample| lag(sample)));
    let has_grown = lags.is_sorted_by(|newer, older| newer > older);
    let catches_up =
        summary["diagnosis"]["cause"].as_str().is_some_and(|cause| cause.contains("catch up"));

    let keeps_up =
        all_are("acquired") && samples.windows(2).all(|pair| has_caught_up(pair[0], pair[1]));
    let is_stalled = summary["no_progress_ms"].as_u64() > Some(NO_PROGRESS_MS)
        || summary["not_advancing"].as_u64() > Some(0);
    let is_overdue = summary["deferred"]["overdue"].as_u64() > Some(0);

    let claims = [
        (has_grown && catches_up, "its lag has grown for a minute"),
        (keeps_up && is_stalled, "it has kept up for a minute"),
        (all_are("paused") && (is_stalled || is_overdue), "it has been paused for a minute"),
    ];
    claims
        .into_iter()
        .find(|(is_wrong, _)| *is_wrong)
        .map(|(_, truth)| format!("{truth}, but it is shown as {summary}"))
}

/// Whether every partition has committed all that it had at the sample before.
fn has_caught_up(newer: &Sample, older: &Sample) -> bool {
    newer.positions.len() == partitions(newer).count()
        && newer.positions.iter().all(|(key, position)| {
            older.positions.get(key).is_some_and(|before| position.committed >= before.end)
        })
}

fn partitions(sample: &Sample) -> impl Iterator<Item = &Value> {
    sample.shown["partitions"].as_array().into_iter().flatten()
}
