//! The rows and their bounds. Each row differs from the base of its group in what its name says.

use std::time::Duration;

use super::case::Language::{Java, Python, Rust, Spring};
use super::case::{
    Calls, Case, Decoder, Driver, Interface, Language, Limit, Load, Program, Setup, Size,
};
use crate::Bound::{AtLeast, AtMost};
use crate::{BenchError, Options};

const SINGLE: Setup = Setup {
    peer: Program::Loop,
    interface: Interface::Service,
    decoder: Decoder::Json,
    calls: Calls::Single,
    driver: None,
    size: Size::Large,
    partitions: 3,
    load: Load::Backlog,
    has_conditions: false,
    is_remote: false,
    is_parallel: false,
    shares_rows: false,
    processes: 1,
    step_ms: 0,
    keys: None,
    warm_up: Duration::from_millis(500),
    sample: Duration::from_secs(1),
};

/// What a client reads and decodes ahead grows with the partitions, and would distort a short sample.
const MANY: Setup = Setup {
    partitions: 200,
    warm_up: Duration::from_secs(1),
    sample: Duration::from_secs(3),
    ..SINGLE
};
pub(super) const POSTGRES: Setup =
    Setup { driver: Some(Driver::Postgres), size: Size::Small, ..SINGLE };
const PARALLEL: Setup = Setup { is_parallel: true, partitions: 12, ..POSTGRES };

const NONE: &[Limit] = &[];
const LARGE_CPU: &[Limit] = &[("cpu_us_ratio", AtMost(2.5))];
const SMALL_CPU: &[Limit] = &[("cpu_us_excess", AtMost(15.0))];
const BATCH_CPU: &[Limit] = &[("cpu_us_ratio", AtMost(1.5))];
const LATENCY: &[Limit] = &[("p50_ms_ratio", AtMost(2.5))];

/// The rows that the options name, in the order in which they run.
pub(super) fn selected(mut cases: Vec<Case>, options: &Options) -> Result<Vec<Case>, BenchError> {
    let is_known = |prefix: &&String| cases.iter().any(|case| case.name.starts_with(*prefix));
    if let Some(unknown) = options.rows.iter().find(|prefix| !is_known(prefix)) {
        let mut names = Vec::from_iter(cases.iter().map(|case| case.name));
        names.dedup();
        return Err(format!("no row begins with {unknown:?}; use {}", names.join(", ")).into());
    }

    cases.retain(|case| is_selected(case, options));
    if cases.is_empty() {
        return Err("no row matches all options".into());
    }

    for case in &mut cases {
        adjust(case, options);
    }
    Ok(cases)
}

fn is_selected(case: &Case, options: &Options) -> bool {
    let has_name = options.rows.iter().any(|prefix| case.name.starts_with(prefix));
    (options.rows.is_empty() || has_name)
        && (options.languages.is_empty() || options.languages.contains(&case.language))
        && !(options.is_only_bounded && case.limits.is_empty())
}

fn adjust(case: &mut Case, options: &Options) {
    let setup = &mut case.setup;
    let partitions = options.partitions.unwrap_or(setup.partitions);
    if options.is_small || partitions != setup.partitions {
        case.limits.clear();
    }

    setup.partitions = partitions;
    setup.sample = options.length(setup.sample);
    setup.warm_up =
        options.warm_up.or(options.is_small.then_some(Duration::ZERO)).unwrap_or(setup.warm_up);
}

#[derive(Default)]
pub(super) struct Cases(pub(super) Vec<Case>);

impl Cases {
    pub(super) fn add(
        &mut self,
        name: &'static str,
        setup: Setup,
        languages: &[(Language, &[Limit])],
    ) {
        for &(language, limits) in languages {
            self.0.push(Case { language, name, setup, limits: limits.to_vec() });
        }
    }
}

pub(super) fn all() -> Vec<Case> {
    let mut cases = Cases::default();
    single_records(&mut cases);
    batches(&mut cases);
    low_rates(&mut cases);
    drivers(&mut cases);
    parallel_transactions(&mut cases);
    shared_transactions(&mut cases);
    consumers(&mut cases);
    cases.0
}

fn single_records(cases: &mut Cases) {
    let large = [(Rust, NONE), (Python, LARGE_CPU), (Spring, LARGE_CPU)];
    let small = [(Rust, NONE), (Python, SMALL_CPU), (Spring, SMALL_CPU)];
    cases.add("single-json", SINGLE, &large);
    cases.add("single-json", SINGLE, &[(Java, NONE)]);
    cases.add("single-200", MANY, &large);
    cases.add("single-raw", Setup { decoder: Decoder::Raw, ..SINGLE }, &small);
    cases.add("single-small", Setup { size: Size::Small, ..SINGLE }, &small);

    let decoder = |decoder| Setup { decoder, ..SINGLE };
    cases.add("single-model", decoder(Decoder::Model), &[(Python, LARGE_CPU)]);
    cases.add("single-decimal", decoder(Decoder::Decimal), &[(Python, LARGE_CPU)]);
    cases.add("single-protobuf", decoder(Decoder::Protobuf), &[(Rust, NONE), (Python, NONE)]);

    let conditions = Setup { has_conditions: true, ..SINGLE };
    cases.add("single-when-field", conditions, &[(Rust, NONE), (Python, NONE)]);

    let listener = Setup { interface: Interface::TenureListener, ..SINGLE };
    cases.add("single-tenure-listener", listener, &[(Spring, LARGE_CPU)]);

    let in_event_loop = Setup { interface: Interface::AsyncService, ..SINGLE };
    let faststream = Setup { peer: Program::FastStream, ..in_event_loop };
    cases.add("single-async", in_event_loop, &[(Python, LARGE_CPU)]);
    cases.add("single-faststream", faststream, &[(Python, &[("cpu_us_ratio", AtMost(0.333))])]);
}

fn batches(cases: &mut Cases) {
    let batch = Setup { calls: Calls::Batch, ..SINGLE };
    let languages = [Rust, Python, Java, Spring].map(|language| (language, BATCH_CPU));
    let python = [(Python, BATCH_CPU)];

    cases.add("batch-json", batch, &languages);
    cases.add("batch-200", Setup { calls: Calls::Batch, ..MANY }, &python);
    cases.add("batch-small", Setup { size: Size::Small, ..batch }, &languages[..2]);
    cases.add("batch-decimal", Setup { decoder: Decoder::Decimal, ..batch }, &python);
    cases.add("batch-protobuf", Setup { decoder: Decoder::Protobuf, ..batch }, &python);
}

fn low_rates(cases: &mut Cases) {
    let trickle = Setup { load: Load::Trickle(50), sample: Duration::from_secs(2), ..SINGLE };
    cases.add("trickle", trickle, &[Rust, Python, Java, Spring].map(|each| (each, LATENCY)));
    cases.add("trickle-postgres", Setup { driver: POSTGRES.driver, ..trickle }, &[(Python, NONE)]);

    let idle = Setup { load: Load::Idle, warm_up: Duration::from_secs(5), ..trickle };
    cases.add("idle-48", Setup { partitions: 48, ..idle }, &[(Python, NONE)]);

    let limits = [
        ("tenure_cores", AtMost(0.045)),
        ("start_s_ratio", AtMost(2.6)),
        ("memory_mib_ratio", AtMost(3.6)),
    ];
    let many = Setup { partitions: 1200, driver: POSTGRES.driver, calls: Calls::Shared, ..idle };
    cases.add("idle-1200", Setup { size: Size::Small, ..many }, &[(Rust, &limits)]);
}

fn drivers(cases: &mut Cases) {
    // JDBC sends `BEGIN` with the first statement, so a service saves fewer round trips.
    let native = [("per_s_ratio", AtLeast(1.5))];
    let jdbc = [("per_s_ratio", AtLeast(1.25))];
    let remote = Setup { is_remote: true, ..POSTGRES };
    cases.add(
        "network",
        remote,
        &[(Rust, &native), (Python, &native), (Java, &jdbc), (Spring, &jdbc)],
    );

    let driver = |driver| Setup { driver: Some(driver), ..POSTGRES };
    let in_event_loop = |setup| Setup { interface: Interface::AsyncService, ..setup };
    cases.add("driver-postgres", POSTGRES, &[(Rust, NONE), (Python, NONE), (Spring, NONE)]);
    cases.add("driver-sqlx", driver(Driver::Sqlx), &[(Rust, NONE)]);
    cases.add("driver-adapter", driver(Driver::Adapter), &[(Rust, NONE)]);
    cases.add("driver-mysql", driver(Driver::Mysql), &[(Rust, NONE)]);
    cases.add("driver-sqlite", driver(Driver::Sqlite), &[(Rust, NONE), (Python, NONE)]);
    cases.add("driver-async-psycopg", in_event_loop(POSTGRES), &[(Python, NONE)]);
    cases.add("driver-asyncpg", in_event_loop(driver(Driver::Asyncpg)), &[(Python, NONE)]);
    cases.add("driver-sqlalchemy", driver(Driver::SqlAlchemy), &[(Python, NONE)]);
    cases.add("driver-django", driver(Driver::Django), &[(Python, NONE)]);
}

/// Nine tenths of the relative rate that release 0.1.7 published.
fn near(published: f64) -> [Limit; 1] {
    [("per_s_ratio", AtLeast((published * 90.0).round() / 100.0))]
}

fn parallel_transactions(cases: &mut Cases) {
    for (name, partitions, is_remote, [rust, python, spring]) in [
        ("parallel-loopback-2", 2, false, [0.79, 0.83, 0.66]),
        ("parallel-loopback-12", 12, false, [0.74, 0.72, 0.72]),
        ("parallel-network-2", 2, true, [1.72, 1.62, 1.27]),
        ("parallel-network-12", 12, true, [1.31, 1.03, 1.28]),
    ] {
        let setup = Setup { partitions, is_remote, ..PARALLEL };
        cases.add(
            name,
            setup,
            &[(Rust, &near(rust)), (Python, &near(python)), (Spring, &near(spring))],
        );
    }

    // Twelve steps at once allow 240 records per second, and the sixteen of a `@TenureListener` 320.
    let twelve = [("tenure_per_s", AtLeast(0.8 * 240.0))];
    let sixteen = [("tenure_per_s", AtLeast(0.8 * 320.0))];
    let steps = Setup { partitions: 1, step_ms: 50, sample: Duration::from_secs(2), ..POSTGRES };
    cases.add("parallel-steps", steps, &[(Rust, &twelve), (Python, &twelve), (Spring, &sixteen)]);

    let python = [("cpu_us_ratio", AtMost(1.8)), ("memory_mib_ratio", AtMost(1.5))];
    let spring = [("per_s_ratio", AtLeast(0.55))];
    let batch = Setup { calls: Calls::Batch, ..PARALLEL };
    cases.add("parallel-batch", batch, &[(Python, &python), (Spring, &spring)]);
}

fn shared_transactions(cases: &mut Cases) {
    let execute = Setup { calls: Calls::Shared, ..PARALLEL };
    let queue = Setup { calls: Calls::Queued, ..PARALLEL };

    let remote = |setup| Setup { is_remote: true, ..setup };
    let many = Setup { partitions: 1200, ..remote(queue) };
    cases.add(
        "shared-network-execute",
        remote(execute),
        &[(Rust, &near(7.5)), (Python, &near(3.8))],
    );
    cases.add("shared-network-queue", remote(queue), &[(Rust, &near(2.22)), (Python, &near(0.66))]);
    cases.add("shared-network-1200", many, &[(Rust, &near(1.88)), (Python, &near(0.48))]);

    let memory = ("memory_mib_ratio", AtMost(2.0));
    cases.add("shared-loopback-execute", execute, &[(Rust, &[near(1.22)[0], memory])]);
    cases.add("shared-loopback-queue", queue, &[(Rust, &[memory])]);

    let sample = Duration::from_secs(2);
    let steady = Setup { load: Load::Trickle(300), partitions: 2, sample, ..execute };
    cases.add("shared-trickle", steady, &[(Rust, &[("database_cpu_us_ratio", AtMost(2.0))])]);

    // The sample includes the second in which PostgreSQL detects the first deadlock.
    let sample = Duration::from_secs(3);
    let same_rows = Setup { shares_rows: true, warm_up: Duration::ZERO, sample, ..execute };
    let half: &[Limit] = &[("per_s_ratio", AtLeast(0.5))];
    cases.add("shared-rows-execute", same_rows, &[(Rust, half)]);
    cases.add("shared-rows-processes", Setup { processes: 2, ..same_rows }, &[(Rust, half)]);
    cases.add(
        "shared-rows-queue",
        Setup { calls: Calls::Queued, ..same_rows },
        &[(Rust, &near(0.93))],
    );
}

fn consumers(cases: &mut Cases) {
    let single = Setup { interface: Interface::Consumer, decoder: Decoder::Raw, ..SINGLE };
    let single = Setup { size: Size::Small, ..single };
    let batch = Setup { calls: Calls::Batch, ..single };
    let many = Setup { partitions: 1000, load: Load::Idle, ..batch };

    let limits = [("cpu_us_ratio", AtMost(1.0)), ("per_s_ratio", AtLeast(0.95))];
    cases.add("consumer-single", single, &[(Rust, &[("cpu_us_ratio", AtMost(1.5))])]);
    cases.add("consumer-batch", batch, &[(Rust, &limits)]);
    cases.add("consumer-large", Setup { size: Size::Large, ..batch }, &[(Rust, &limits)]);
    cases.add("consumer-1000", many, &[(Rust, &[("memory_mib_excess", AtMost(64.0))])]);
}
