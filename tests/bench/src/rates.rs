//! A service with a transaction for each record, compared with loops that have as many connections.

mod case;
mod progress;
mod servers;
mod workers;

use std::time::Duration;

pub use self::case::Row;
use self::case::{Case, Program};
use self::servers::Servers;
use super::{BenchError, Measured, Options, Scenario, name_of, nodes, selected};
use crate::orders::Orders;
use crate::stats::Rounds;
use crate::table::{Table, middle, with_range};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "rates",
    about: "rate and CPU time of Rust, Python and Spring services, and of loops with equal connections",
    run,
};

const ROUNDS: u32 = 3;

const HEADINGS: &[&str] = &[
    "Language",
    "Row",
    "Partitions",
    "Records per second",
    "Relative to `offset`",
    "Relative to `plain`",
    "Client CPU, µs",
    "Database CPU, µs",
];

fn run(options: &Options) -> Result<Measured, BenchError> {
    if let Ok(job) = std::env::var(workers::JOB) {
        workers::run(serde_json::from_str(&job)?)?;
        return Err("the worker was stopped".into());
    }

    let round_count = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    let servers = Servers::start(options.is_small)?;
    let mut measured = Measured::default();
    nodes::note(&mut measured, &servers.cluster);
    measured.setup("rounds", round_count);

    let mut table = Table::new(HEADINGS);
    for row in selected(&options.rows) {
        measured.metric(&format!("{}_round_trip_ms", name_of(&row)), servers.round_trip_ms(row));

        for case in cases(row, options) {
            measured.setup(&case.name(), case.describe());

            let rounds = measure(&servers, &case, round_count)?;
            let bounds = case.bound().filter(|_| !options.is_small);
            measured.rounds(&case.name(), &rounds, bounds.as_slice());
            table.add(cells(&case, &rounds));
        }
    }

    measured.table = Some(table);
    Ok(measured)
}

fn cases(row: Row, options: &Options) -> Vec<Case> {
    let mut cases = Vec::new();
    for partition_count in row.partition_counts(options) {
        for language in selected(&options.languages) {
            cases.push(Case::new(language, row, partition_count, options));
        }
    }
    cases
}

/// A CPU time is that of the service, and then that of the loops that store offsets.
fn cells(case: &Case, rounds: &Rounds) -> Vec<String> {
    let service = if case.row == Row::Steps { Program::Before } else { Program::Tenure };
    let cpu = |figure: &str| {
        let of = |program: Program| middle(rounds, &format!("{}_{figure}", program.name()));
        format!("{}; {}", of(service), of(Program::Offset))
    };

    vec![
        format!("`{}`", name_of(&case.language)),
        format!("`{}`", name_of(&case.row)),
        case.partition_count.to_string(),
        with_range(rounds, &format!("{}_per_s", service.name())),
        with_range(rounds, "ratio_to_offset"),
        middle(rounds, "ratio_to_plain"),
        cpu("client_cpu_us"),
        cpu("database_cpu_us"),
    ]
}

/// Runs the programs in turns on one backlog. Each round starts with another one.
#[allow(clippy::print_stderr, reason = "progress of a run that takes minutes")]
fn measure(servers: &Servers, case: &Case, round_count: u32) -> Result<Rounds, BenchError> {
    let mut orders = Orders::create(&servers.kafka, case.partition_count)?;
    orders.produce(case.backlog_records()?, Duration::ZERO)?;

    let mut programs = case.programs();
    let mut rounds = Rounds::default();
    for _ in 0..round_count {
        for &program in &programs {
            let figures = servers.sample(case, program, &orders)?;
            eprintln!("{}, {}: {figures:.2?}", case.name(), program.name());
            for (figure, value) in figures {
                rounds.add(&format!("{}_{figure}", program.name()), value);
            }
        }

        add_ratios(case, &mut rounds);
        programs.rotate_left(1);
    }

    servers.kafka.delete_topic(&orders.topic);
    Ok(rounds)
}

/// Compares the rates of the last round.
fn add_ratios(case: &Case, rounds: &mut Rounds) {
    let rate = |program: Program| rounds.last(&format!("{}_per_s", program.name()));
    let ratios = match case.row {
        Row::Loopback | Row::Network => vec![
            ("ratio_to_plain", rate(Program::Tenure) / rate(Program::Plain)),
            ("ratio_to_offset", rate(Program::Tenure) / rate(Program::Offset)),
        ],
        Row::Steps => vec![("share", rate(Program::Before) / case.steps_per_s())],
    };

    for (name, value) in ratios {
        rounds.add(name, value);
    }
}
