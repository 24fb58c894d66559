//! The rates of Python handlers with one statement per record, in shared transactions across a network.

use std::time::Duration;

use serde_json::Value;

use super::{Bench, figure};
use crate::{BenchError, Bound, Measured, Options, network};

const SIZES: [u16; 3] = [2, 12, 1200];
const DURATION: Duration = Duration::from_secs(3);

pub(super) struct Rates<'a> {
    bench: &'a Bench,
    options: &'a Options,
    port: u16,
}

impl<'a> Rates<'a> {
    pub(super) fn new(bench: &'a Bench, options: &'a Options) -> Result<Self, BenchError> {
        Ok(Self {
            bench,
            options,
            port: network::delayed(bench.postgres.port(), options.round_trip)?,
        })
    }

    /// Handlers that share transactions.
    pub(super) fn shared(&self, measured: &mut Measured) -> Result<(), BenchError> {
        let (sizes, record_count) =
            if self.options.is_small { (&SIZES[..1], 60_000) } else { (&SIZES[..], 600_000) };

        let mut lowest = f64::INFINITY;
        for &size in sizes {
            let result = self.run(
                size,
                &["plain", "pipelined", "tenure", "queued"],
                record_count,
                measured,
            )?;
            lowest = lowest.min(rate(&result, "queued")? / rate(&result, "tenure")?);
        }

        measured.bounded("queued_to_execute_ratio", lowest, Bound::AtLeast(2.0));
        Ok(())
    }

    /// Runs the consumers in turns on a new backlog, and reports their rates.
    fn run(
        &self,
        size: u16,
        consumers: &[&str],
        record_count: u32,
        measured: &mut Measured,
    ) -> Result<Value, BenchError> {
        let round_count = self.options.rounds.unwrap_or(if self.options.is_small { 1 } else { 3 });
        let seconds = self.options.length(DURATION).as_secs_f64();
        measured.setup("round_trip_ms", self.options.round_trip.as_secs_f64() * 1e3);
        measured.setup("seconds", seconds);

        let mut script = self.bench.script("rates.py", size);
        script
            .args([f64::from(record_count), round_count.into(), seconds].map(|n| n.to_string()))
            .args(consumers);
        script.env("DELAYED_DATABASE_URL", self.bench.postgres.url_of("postgres", self.port));
        let result = serde_json::from_slice(&super::output(&mut script)?)?;

        for consumer in consumers {
            measured.metric(&format!("{consumer}_{size}_per_s"), rate(&result, consumer)?);
        }
        Ok(result)
    }
}

fn rate(result: &Value, consumer: &str) -> Result<f64, BenchError> {
    figure(result, consumer, "per_s")
}
