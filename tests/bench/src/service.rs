//! The cost of a `Service` with default settings, relative to an unfenced loop.

mod phases;
mod report;
mod servers;
mod workers;

use std::time::Duration;

use clap::ValueEnum;

pub use self::phases::Phase;
use self::report::Samples;
use self::servers::Servers;
use self::workers::Program;
use super::{BenchError, Measured, Options, Scenario, nodes};
use crate::orders::Orders;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "service",
    about: "a Service on PostgreSQL beside a plain loop: CPU, backlog rate, start time and memory",
    run,
};

const SIZES: [u16; 3] = [2, 12, 1200];
const ROUNDS: u32 = 3;
const DURATION: Duration = Duration::from_secs(3);

/// Several times what the plain loop buffers, so that unbounded read-ahead shows.
const BACKLOG_RECORDS: u32 = 1_200_000;

struct Plan {
    phases: Vec<Phase>,
    rounds: u32,
    duration: Duration,
    backlog_records: u32,
}

fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(job) = std::env::var(workers::JOB) {
        workers::run(serde_json::from_str(&job)?)?;
        return Err("the worker was stopped".into());
    }

    let only_size = options.partitions.or(options.is_small.then_some(SIZES[1]));
    let sizes = only_size.map_or(SIZES.to_vec(), |size| vec![size]);
    // The other phases measure costs that do not depend on the network.
    let phases = match (options.phase, options.round_trip.is_zero()) {
        (Some(phase), _) => vec![phase],
        (None, false) => vec![Phase::Backlog],
        (None, true) => Phase::value_variants().to_vec(),
    };
    let plan = Plan {
        phases,
        rounds: options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS }),
        duration: options.length(DURATION),
        backlog_records: if options.is_small { BACKLOG_RECORDS / 10 } else { BACKLOG_RECORDS },
    };

    let servers = Servers::start(options)?;
    let mut samples = Samples::default();
    for size in &sizes {
        plan.measure(&servers, *size, &mut samples)?;
    }

    let mut measured = Measured::default();
    nodes::note(&mut measured, &servers.cluster);
    measured.setup("partitions", sizes);
    measured.setup("round_trip_ms", options.round_trip.as_secs_f64() * 1e3);
    measured.setup("rounds", plan.rounds);
    measured.setup("seconds", plan.duration.as_secs_f64());
    measured.setup("steady_records_per_s", phases::RECORDS_PER_S);
    measured.setup("backlog_records", plan.backlog_records);
    samples.report(&mut measured, !options.round_trip.is_zero());
    Ok(measured)
}

impl Plan {
    #[allow(clippy::print_stderr, reason = "progress of a run that takes minutes")]
    fn measure(
        &self,
        servers: &Servers,
        size: u16,
        samples: &mut Samples,
    ) -> Result<(), BenchError> {
        let mut orders = Orders::create(&servers.kafka, size)?;
        // Warms up the broker, and has it create its offsets topic.
        Phase::Start.measure(servers, Program::Plain, &mut orders, self.duration)?;

        for &phase in &self.phases {
            if phase >= Phase::Backlog {
                orders
                    .produce(self.backlog_records.saturating_sub(orders.count), Duration::ZERO)?;
            }

            for &program in (0..self.rounds).flat_map(|_| phase.programs()) {
                for (figure, value) in
                    phase.measure(servers, program, &mut orders, self.duration)?
                {
                    eprintln!("{size} partitions, {program:?}: {figure} {value:.3}");
                    samples.add(figure, size, program, value);
                }
            }
        }

        servers.kafka.delete_topic(&orders.topic);
        Ok(())
    }
}
