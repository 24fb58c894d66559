//! Reduces the samples to the median of the rounds and the worst partition count.

use std::collections::BTreeMap;

use super::workers::Program;
use crate::{Bound, Measured, median};

/// What is reported about one figure of a program.
struct Metric {
    name: &'static str,
    figure: &'static str,
    program: Program,
    /// With a baseline, the metric is a ratio.
    baseline: Option<Program>,
    size: Size,
    bound: Option<Bound>,
}

/// The partition count that is reported.
#[derive(Clone, Copy)]
enum Size {
    HighestValue,
    LowestValue,
    Largest,
}

/// The bound on queued writes applies across a network. There the plain loop is too slow to fill its buffers.
fn metrics(has_network: bool) -> [Metric; 10] {
    use Bound::{AtLeast, AtMost};
    use Program::{Plain, Queued, Service};

    let cost = |name, figure, bound| {
        let (program, baseline, size) = (Service, Some(Plain), Size::HighestValue);
        Metric { name, figure, program, baseline, size, bound }
    };
    let rate =
        |name, figure, bound| Metric { size: Size::LowestValue, ..cost(name, figure, bound) };
    let queued = |metric| Metric { program: Queued, ..metric };
    let across_network = |limit| has_network.then_some(AtLeast(limit));

    [
        cost("db_cpu_ratio", "db_core_share", Some(AtMost(2.0))),
        queued(cost("queued_db_cpu_ratio", "db_core_share", None)),
        Metric {
            baseline: Some(Service),
            ..queued(rate("queued_to_execute_ratio", "backlog_per_s", across_network(5.0)))
        },
        Metric { size: Size::Largest, ..cost("start_ratio", "start_s", Some(AtMost(2.6))) },
        Metric {
            baseline: None,
            ..cost("idle_core_share", "idle_core_share", Some(AtMost(0.045)))
        },
        cost("rss_ratio", "rss_mib", (!has_network).then_some(AtMost(2.0))),
        cost("steady_rss_ratio", "steady_rss_mib", Some(AtMost(3.6))),
        rate("shared_keys_rate_ratio", "shared_keys_per_s", Some(AtLeast(0.35))),
        queued(rate("queued_shared_keys_rate_ratio", "shared_keys_per_s", None)),
        Metric { baseline: None, ..cost("latency_p99_ms", "latency_p99_ms", None) },
    ]
}

/// One sample per round for each program.
#[derive(Default)]
struct Rounds(BTreeMap<Program, Vec<f64>>);

impl Rounds {
    fn values(&self, metric: &Metric) -> Vec<f64> {
        let own = &self.0[&metric.program];
        let Some(baseline) = metric.baseline else { return own.clone() };
        own.iter().zip(&self.0[&baseline]).map(|(own, other)| own / other).collect()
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

    pub(super) fn report(&self, measured: &mut Measured, has_network: bool) {
        for (figure, sizes) in &self.0 {
            for (size, rounds) in sizes {
                for (program, values) in &rounds.0 {
                    let name = format!("{program:?}_{size}_{figure}").to_lowercase();
                    measured.metric(&name, median(values));
                }
            }
        }

        for metric @ Metric { name, bound, .. } in &metrics(has_network) {
            let Some(mut values) = self.worst(metric) else { continue };
            match *bound {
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
    fn worst(&self, metric: &Metric) -> Option<Vec<f64>> {
        let mut sizes = self.0.get(metric.figure)?.values().map(|rounds| rounds.values(metric));
        let by_median = |one: &Vec<f64>, other: &Vec<f64>| median(one).total_cmp(&median(other));
        match metric.size {
            Size::HighestValue => sizes.max_by(by_median),
            Size::LowestValue => sizes.min_by(by_median),
            Size::Largest => sizes.next_back(),
        }
    }
}
