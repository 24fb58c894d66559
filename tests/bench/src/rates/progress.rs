//! Derives rates from the counts of committed records. Performs no I/O.

use std::time::Duration;

pub(super) const READING_INTERVAL: Duration = Duration::from_millis(250);

/// This many readings span about a second.
const WINDOW_READINGS: usize = 5;

/// The share of the sample's rate that counts as the full rate.
const FULL_SHARE: f64 = 0.9;

/// What the database shows of a worker at one moment.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    /// Since the start of the process.
    pub(super) at_s: f64,
    pub(super) records: f64,
    /// The open transactions that have written.
    pub(super) transactions: f64,
}

/// The records between the first and the last of `readings`.
pub(super) fn records(readings: &[Reading]) -> f64 {
    readings[readings.len() - 1].records - readings[0].records
}

/// `readings` begin at the first commit, and the sample at the index `sample_start`.
pub(super) fn figures(readings: &[Reading], sample_start: usize) -> Vec<(&'static str, f64)> {
    let sample = &readings[sample_start..];
    let per_s = rate(sample);
    let first_second = &readings[..readings.len().min(WINDOW_READINGS)];

    let mut windows = readings.windows(WINDOW_READINGS);
    let first_full = windows.find(|window| rate(window) >= FULL_SHARE * per_s).unwrap_or(sample);

    vec![
        ("per_s", per_s),
        ("transactions_max", sample.iter().map(|each| each.transactions).fold(0.0, f64::max)),
        ("first_commit_s", readings[0].at_s),
        ("first_second_share", rate(first_second) / per_s),
        ("full_rate_s", first_full[0].at_s - readings[0].at_s),
        ("second_half_share", rate(&sample[(sample.len() - 1) / 2..]) / per_s),
    ]
}

fn rate(readings: &[Reading]) -> f64 {
    records(readings) / (readings[readings.len() - 1].at_s - readings[0].at_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_start_is_reported_and_does_not_lower_the_rate() {
        let counts = [1.0, 1.0, 1.0, 26.0, 51.0, 76.0, 101.0, 126.0, 151.0];
        let readings = Vec::from_iter((8_u32..).zip(counts).map(|(tick, records)| Reading {
            at_s: f64::from(tick) / 4.0,
            records,
            transactions: 2.0,
        }));

        let expected = [
            ("per_s", 100.0),
            ("transactions_max", 2.0),
            ("first_commit_s", 2.0),
            ("first_second_share", 0.5),
            ("full_rate_s", 0.5),
            ("second_half_share", 1.0),
        ];
        assert_eq!(figures(&readings, 4), expected);
    }
}
