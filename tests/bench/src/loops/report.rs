//! Compares the samples of each round, and orders the rows by their gaps. Performs no I/O.

use super::case::{Case, Load};
use super::sample::Figures;
use crate::stats::Rounds;
use crate::table::{Table, middle, with_range};
use crate::{BenchError, median};

const HEADINGS: &[&str] = &[
    "Row",
    "Gap",
    "Figure",
    "Tenure; peer",
    "Ratio",
    "Records per second",
    "CPU, µs",
    "Database CPU, µs",
    "Memory, MiB",
    "Bounds",
];

/// For each figure `NAME` of a sample, a round has `tenure_NAME`, `peer_NAME`, `NAME_ratio` and `NAME_excess`.
pub(super) struct Row<'a> {
    case: &'a Case,
    pub(super) rounds: Rounds,
}

impl<'a> Row<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        Self { case, rounds: Rounds::default() }
    }

    /// Adds a round. Both samples have the same figures, except that a JVM lacks the last ones, which describe memory.
    pub(super) fn add(&mut self, tenure: &Figures, peer: &Figures) {
        for (figure, own) in tenure {
            self.rounds.add(&format!("tenure_{figure}"), *own);
        }

        for ((figure, own), (_, other)) in tenure.iter().zip(peer) {
            self.rounds.add(&format!("peer_{figure}"), *other);
            self.rounds.add(&format!("{figure}_ratio"), own / other.max(f64::EPSILON));
            self.rounds.add(&format!("{figure}_excess"), own - other);
        }
    }

    /// A bound on a figure that was not measured would seem to hold.
    pub(super) fn check_limits(&self) -> Result<(), BenchError> {
        match self.case.limits.iter().find(|(figure, _)| !self.rounds.0.contains_key(*figure)) {
            Some((figure, _)) => Err(format!("{figure} has a bound, but was not measured").into()),
            None => Ok(()),
        }
    }

    pub(super) fn cells(&self) -> Vec<String> {
        let figure = self.figure();
        vec![
            format!("`{}`", self.case.title()),
            format!("{:.2}", self.gap()),
            format!("`{figure}`"),
            self.pair(figure),
            with_range(&self.rounds, &format!("{figure}_ratio")),
            self.pair("per_s"),
            self.pair("cpu_us"),
            self.pair("database_cpu_us"),
            self.pair("memory_mib"),
            self.verdicts(),
        ]
    }

    /// The figure by which the row is ranked.
    const fn figure(&self) -> &'static str {
        let has_keys = self.case.setup.keys.is_some();
        match (self.case.setup.load, self.case.setup.driver) {
            (Load::Backlog, _) if has_keys => "per_s",
            (Load::Trickle(_), _) if has_keys => "max_ms",
            (Load::Backlog, None) => "cpu_us",
            (Load::Backlog, Some(_)) => "per_s",
            (Load::Trickle(_), _) => "p50_ms",
            (Load::Idle, _) => "cores",
        }
    }

    /// The factor by which Tenure is worse.
    fn gap(&self) -> f64 {
        let figure = self.figure();
        let ratio = median(&self.rounds.0[&format!("{figure}_ratio")]);
        if figure == "per_s" { ratio.recip() } else { ratio }
    }

    fn pair(&self, figure: &str) -> String {
        if !self.rounds.0.contains_key(&format!("tenure_{figure}")) {
            return "–".to_owned();
        }
        ["tenure", "peer"].map(|side| middle(&self.rounds, &format!("{side}_{figure}"))).join("; ")
    }

    fn verdicts(&self) -> String {
        let mut verdicts = Vec::new();
        for &(figure, bound) in &self.case.limits {
            let holds = bound.holds(median(&self.rounds.0[figure]));
            let verdict = if holds { "holds" } else { "MISSED" };
            verdicts
                .push(format!("`{figure}` {}, {bound}: {verdict}", middle(&self.rounds, figure)));
        }
        verdicts.join("; ")
    }
}

/// The largest gap comes first.
pub(super) fn table(rows: &[Row<'_>]) -> Table {
    let mut rows = Vec::from_iter(rows);
    rows.sort_by(|one, other| other.gap().total_cmp(&one.gap()));

    let mut table = Table::new(HEADINGS);
    rows.iter().for_each(|row| table.add(row.cells()));
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::loops::{Language, cases};

    #[test]
    fn low_rate_and_high_cost_are_both_gaps_and_the_largest_is_first() {
        let rows = vec!["single-raw".to_owned(), "network".to_owned()];
        let options = Options { rows, languages: vec![Language::Python], ..Options::default() };
        let cases = cases::selected(cases::all(), &options).unwrap();

        let mut raw = Row::new(&cases[0]);
        assert!(raw.check_limits().is_err());
        for cpu_us in [12.0, 40.0, 8.0] {
            raw.add(&vec![("cpu_us", cpu_us)], &vec![("cpu_us", 4.0)]);
        }
        let mut network = Row::new(&cases[1]);
        network.add(&vec![("per_s", 100.0)], &vec![("per_s", 400.0)]);

        let text = table(&[raw, network]).to_string();
        let lines = Vec::from_iter(text.lines().skip(2));
        assert!(lines[0].starts_with("| `python network` | 4.00 |"), "{text}");
        assert!(lines[0].ends_with("`per_s_ratio` 0.25, at least 1.5: MISSED |"), "{text}");
        assert!(lines[1].starts_with("| `python single-raw` | 3.00 |"), "{text}");
        assert!(lines[1].ends_with("`cpu_us_excess` 8, at most 15: holds |"), "{text}");
    }
}
