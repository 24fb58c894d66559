//! The rates of Python handlers with one statement per record, on loopback or across a network.

use std::time::Duration;

use serde_json::Value;

use super::{Bench, figure};
use crate::{BenchError, Bound, Measured, Options, network};

const SIZES: [u16; 3] = [2, 12, 1200];
const DURATION: Duration = Duration::from_secs(3);

/// The name of a ratio, a default handler, and the plain loop with a transaction for each record.
const OWN: [[&str; 3]; 3] = [
    ["own_rate_ratio", "own", "per_record"],
    ["django_rate_ratio", "django", "django_per_record"],
    ["sqlalchemy_rate_ratio", "sqlalchemy", "sqlalchemy_per_record"],
];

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

    /// Handlers with a transaction for each message.
    pub(super) fn own(&self, measured: &mut Measured) -> Result<(), BenchError> {
        let (sizes, bound) = if self.options.round_trip.is_zero() {
            (&SIZES[..2], 0.75)
        } else {
            (&SIZES[1..2], 4.0)
        };
        let consumers =
            Vec::from_iter(OWN.iter().flat_map(|[_, handler, plain]| [*plain, *handler]));

        let mut ratios = [f64::INFINITY; OWN.len()];
        for &size in sizes {
            let result = self.run(size, &consumers, 60_000, measured)?;
            for (ratio, [_, handler, plain]) in ratios.iter_mut().zip(OWN) {
                *ratio = ratio.min(rate(&result, handler)? / rate(&result, plain)?);
            }
        }

        measured.bounded(OWN[0][0], ratios[0], Bound::AtLeast(bound));
        for (ratio, [name, ..]) in ratios.into_iter().zip(OWN).skip(1) {
            measured.metric(name, ratio);
        }
        Ok(())
    }

    /// Handlers that share transactions.
    pub(super) fn shared(&self, measured: &mut Measured) -> Result<(), BenchError> {
        let (sizes, record_count) =
            if self.options.is_small { (&SIZES[..1], 60_000) } else { (&SIZES[..], 600_000) };

        let [mut waiting, mut queued, mut to_pipelined] = [f64::INFINITY; 3];
        for &size in sizes {
            let result = self.run(
                size,
                &["plain", "pipelined", "tenure", "queued"],
                record_count,
                measured,
            )?;
            let rate = |consumer| rate(&result, consumer);
            waiting = waiting.min(rate("tenure")? / rate("plain")?);
            queued = queued.min(rate("queued")? / rate("plain")?);
            to_pipelined = to_pipelined.min(rate("queued")? / rate("pipelined")?);
        }

        measured.metric("backlog_rate_ratio", waiting);
        measured.bounded("queued_rate_ratio", queued, Bound::AtLeast(10.0));
        measured.metric("queued_to_pipelined_ratio", to_pipelined);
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
