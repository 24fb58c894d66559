//! A Python handler with one statement per record, with the database across a network.

use std::time::Duration;

use super::{Bench, figure};
use crate::{BenchError, Bound, Measured, Options, network};

const SIZES: [u16; 3] = [2, 12, 1200];
const DURATION: Duration = Duration::from_secs(3);

pub(super) fn run(options: &Options) -> Result<Measured, BenchError> {
    let sizes = if options.is_small { &SIZES[..1] } else { &SIZES };
    let (record_count, round_count) = if options.is_small { (60_000, 1) } else { (600_000, 3) };
    let (round_count, seconds) =
        (options.rounds.unwrap_or(round_count), options.length(DURATION).as_secs_f64());

    let bench = Bench::start()?;
    let port = network::delayed(bench.postgres.port(), options.round_trip)?;
    let mut measured = Measured::default();
    measured.setup("round_trip_ms", options.round_trip.as_secs_f64() * 1e3);
    measured.setup("rounds", round_count);
    measured.setup("seconds", seconds);

    let [mut waiting, mut queued, mut to_pipelined] = [f64::INFINITY; 3];
    for &size in sizes {
        let mut script = bench.script("rates.py", size);
        script.args([f64::from(record_count), round_count.into(), seconds].map(|n| n.to_string()));
        script.env("DELAYED_DATABASE_URL", bench.postgres.url_of("postgres", port));
        let result = serde_json::from_slice(&super::output(&mut script)?)?;

        let rate = |consumer| figure(&result, consumer, "per_s");
        for consumer in ["plain", "pipelined", "tenure", "queued"] {
            measured.metric(&format!("{consumer}_{size}_per_s"), rate(consumer)?);
        }
        waiting = waiting.min(rate("tenure")? / rate("plain")?);
        queued = queued.min(rate("queued")? / rate("plain")?);
        to_pipelined = to_pipelined.min(rate("queued")? / rate("pipelined")?);
    }

    measured.metric("backlog_rate_ratio", waiting);
    measured.bounded("queued_rate_ratio", queued, Bound::AtLeast(10.0));
    measured.metric("queued_to_pipelined_ratio", to_pipelined);
    Ok(measured)
}
