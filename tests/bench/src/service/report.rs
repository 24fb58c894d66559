//! Reduces the samples to the median of the rounds and the worst partition count.

use std::collections::BTreeMap;

use super::workers::Program;
use crate::{Bound, Measured, median};

/// A metric, the figure that it is derived from, and how.
const METRICS: [(&str, &str, Reduction, Option<Bound>); 9] = [
    ("db_cpu_ratio", "db_core_share", Reduction::HighestRatio, Some(Bound::AtMost(1.4))),
    ("backlog_rate_ratio", "backlog_per_s", Reduction::LowestRatio, Some(Bound::AtLeast(1.2))),
    ("backlog_to_pipelined_ratio", "backlog_per_s", Reduction::LowestRatioToPipelined, None),
    ("start_ratio", "start_s", Reduction::RatioAtLargestSize, Some(Bound::AtMost(2.0))),
    ("idle_core_share", "idle_core_share", Reduction::Highest, Some(Bound::AtMost(0.02))),
    ("rss_ratio", "rss_mib", Reduction::HighestRatio, Some(Bound::AtMost(2.0))),
    ("steady_rss_ratio", "steady_rss_mib", Reduction::HighestRatio, Some(Bound::AtMost(2.5))),
    (
        "shared_keys_rate_ratio",
        "shared_keys_per_s",
        Reduction::LowestRatio,
        Some(Bound::AtLeast(0.9)),
    ),
    ("latency_p99_ms", "latency_p99_ms", Reduction::Highest, None),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reduction {
    Highest,
    HighestRatio,
    LowestRatio,
    LowestRatioToPipelined,
    RatioAtLargestSize,
}

/// One sample per round for each program.
#[derive(Default)]
struct Rounds(BTreeMap<Program, Vec<f64>>);

impl Rounds {
    fn values(&self, reduction: Reduction) -> Vec<f64> {
        let service = &self.0[&Program::Service];
        let baseline = match reduction {
            Reduction::Highest => return service.clone(),
            Reduction::LowestRatioToPipelined => Program::Pipelined,
            Reduction::HighestRatio | Reduction::LowestRatio | Reduction::RatioAtLargestSize => {
                Program::Plain
            }
        };
        service.iter().zip(&self.0[&baseline]).map(|(service, other)| service / other).collect()
    }
}

/// Samples by figure and partition count.
#[derive(Default)]
pub(super) struct Samples(BTreeMap<&'static str, BTreeMap<u16, Rounds>>);

impl Samples {
    pub(super) fn add(&mut self, figure: &'static str, size: u16, program: Program, value: f64) {
        let rounds = self.0.entry(figure).or_default().entry(size).or_default();
        rounds.0.entry(program).or_default().push(value);
    }

    pub(super) fn report(&self, measured: &mut Measured) {
        for (figure, sizes) in &self.0 {
            for (size, rounds) in sizes {
                for (program, values) in &rounds.0 {
                    let name = format!("{program:?}_{size}_{figure}").to_lowercase();
                    measured.metric(&name, median(values));
                }
            }
        }

        for (name, figure, reduction, bound) in METRICS {
            let Some(mut values) = self.worst(figure, reduction) else { continue };
            match bound {
                Some(bound) => measured.bounded(name, median(&values), bound),
                None => measured.metric(name, median(&values)),
            }

            values.sort_by(f64::total_cmp);
            if let [lowest, .., highest] = values[..] {
                measured.metric(&format!("{name}_min"), lowest);
                measured.metric(&format!("{name}_max"), highest);
            }
        }
    }

    /// The rounds of the size that counts; `None` if the phase did not run.
    fn worst(&self, figure: &str, reduction: Reduction) -> Option<Vec<f64>> {
        let mut sizes = self.0.get(figure)?.values().map(|rounds| rounds.values(reduction));
        let by_median = |one: &Vec<f64>, other: &Vec<f64>| median(one).total_cmp(&median(other));
        match reduction {
            Reduction::Highest | Reduction::HighestRatio => sizes.max_by(by_median),
            Reduction::LowestRatio | Reduction::LowestRatioToPipelined => sizes.min_by(by_median),
            Reduction::RatioAtLargestSize => sizes.next_back(),
        }
    }
}
