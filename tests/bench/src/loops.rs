//! Each interface of Tenure in turns with the plain loop that it replaces.

mod case;
mod cases;
pub(super) mod keys;
mod orders;
mod report;
mod rust;
mod sample;
mod servers;
mod topic;
mod worker;

pub use self::case::Language;
use self::case::{Case, Load, Program};
use self::report::Row;
use self::servers::Servers;
use super::{BenchError, Bound, Measured, Options, Scenario, nodes};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "loops",
    about: "CPU time, rate and latency of each interface, relative to a plain loop",
    run,
};

const ROUNDS: u32 = 3;

fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(address) = std::env::var(worker::HARNESS) {
        rust::run(&address)?;
        return Err("the worker was stopped".into());
    }

    compare(&cases::selected(cases::all(), options)?, options)
}

#[allow(clippy::print_stderr, reason = "progress of a run that takes minutes")]
fn compare(cases: &[Case], options: &Options) -> Result<Measured, BenchError> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let round_count = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    eprintln!("{} rows, with --seed {seed}\n{}", cases.len(), report::table(&[]));

    let mut servers = Servers::start(seed, options.is_small)?;
    let mut measured = Measured { has_only_table: true, ..Measured::default() };
    nodes::note(&mut measured, &servers.cluster);
    measured.setup("seed", seed);
    measured.setup("rounds", round_count);
    measured.setup("round_trip_ms", servers.round_trip_ms());

    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for case in cases {
        match measure(&mut servers, case, round_count) {
            Ok(row) => {
                eprintln!("| {} |", row.cells().join(" | "));
                measured.rounds(&case.metric_prefix(), &row.rounds, &case.limits);
                rows.push(row);
            }
            Err(error) => {
                eprintln!("error: {}: {error}", case.title());
                failures.push(case.title());
            }
        }
    }

    measured.bounded("failed_rows", failures.len() as f64, Bound::AtMost(0.0));
    measured.setup("not_measured", failures);
    measured.table = Some(report::table(&rows));
    Ok(measured)
}

/// Runs the two programs in turns. Each round starts with the one that ended the last.
fn measure<'a>(
    servers: &mut Servers,
    case: &'a Case,
    round_count: u32,
) -> Result<Row<'a>, BenchError> {
    let setup = &case.setup;
    let mut topic = servers.topic(setup)?;

    // Without a database, a backlog ends before the JIT compiler has finished.
    let is_brief = setup.load == Load::Backlog && setup.driver.is_none() && setup.keys.is_none();
    if case.language.is_jvm() && is_brief && round_count > 1 {
        servers.sample(case, Program::Tenure, &mut topic)?;
        servers.sample(case, setup.peer, &mut topic)?;
    }

    let mut row = Row::new(case);
    for round in 0..round_count {
        if round % 2 == 0 {
            let tenure = servers.sample(case, Program::Tenure, &mut topic)?;
            row.add(&tenure, &servers.sample(case, setup.peer, &mut topic)?);
        } else {
            let peer = servers.sample(case, setup.peer, &mut topic)?;
            row.add(&servers.sample(case, Program::Tenure, &mut topic)?, &peer);
        }
    }

    servers.release(setup, topic);
    row.check_limits()?;
    Ok(row)
}
