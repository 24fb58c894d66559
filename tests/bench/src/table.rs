//! The results of a scenario as a Markdown table, in the form that the README has.

use std::fmt;

use crate::stats::{Rounds, median, percentile};

#[derive(Debug)]
pub(super) struct Table {
    headings: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) const fn new(headings: &'static [&'static str]) -> Self {
        Self { headings, rows: Vec::new() }
    }

    pub(super) fn add(&mut self, row: Vec<String>) {
        assert_eq!(row.len(), self.headings.len(), "a row has a cell for each heading");
        self.rows.push(row);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} |", self.headings.join(" | "))?;
        write!(f, "|{}", "---|".repeat(self.headings.len()))?;
        self.rows.iter().try_for_each(|row| write!(f, "\n| {} |", row.join(" | ")))
    }
}

/// The median of a figure, or a dash if it was not measured.
pub(super) fn middle(rounds: &Rounds, figure: &str) -> String {
    rounds.0.get(figure).map_or_else(|| "–".to_owned(), |values| number(median(values)))
}

/// As [`middle`], followed by the range of several rounds.
pub(super) fn with_range(rounds: &Rounds, figure: &str) -> String {
    let middle = middle(rounds, figure);
    let Some(values) = rounds.0.get(figure).filter(|values| values.len() > 1) else {
        return middle;
    };
    format!("{middle} ({}–{})", number(percentile(values, 0)), number(percentile(values, 100)))
}

fn number(value: f64) -> String {
    let decimals = if value.abs() >= 100.0 || value.fract() == 0.0 {
        0
    } else if value.abs() >= 10.0 {
        1
    } else if value.abs() >= 0.1 {
        2
    } else {
        4
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cell_has_the_median_and_the_range_or_a_dash() {
        let mut rounds = Rounds::default();
        for (ratio, rate) in [(0.614, 980.4), (1.2, 1_010.0), (0.7, 950.0)] {
            rounds.add("ratio", ratio);
            rounds.add("rate", rate);
        }

        let mut table = Table::new(&["Ratio", "Rate", "Other"]);
        table.add(vec![
            with_range(&rounds, "ratio"),
            middle(&rounds, "rate"),
            with_range(&rounds, "other"),
        ]);
        assert_eq!(
            table.to_string(),
            "| Ratio | Rate | Other |\n|---|---|---|\n| 0.70 (0.61–1.20) | 980 | – |"
        );
    }
}
