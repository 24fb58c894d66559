//! Generated handlers: nothing that they write commits outside the fence, whatever they do with their transaction.
//!
//! Each record is a program, which the worker runs through its library's own API. A failure prints the shortest program
//! that shows it. Add that to `programs/failed.txt`. `TENURE_SEEDS` sets the number of generated programs.

mod generator;
mod listeners;
mod oracle;
mod program;
mod record;
mod rules;
mod runner;
mod target;
mod trace;

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use tenure_harness::pipeline::driver::{Driver, Language, PARALLEL_KEYS};
use tenure_harness::pipeline::{Database, Dialect, LONG_LEASE, LONG_PAUSES, Pipeline, Worker};
use tenure_harness::servers::{PgBouncer, Postgres, repository, require};
use tenure_harness::tier::{seed, seed_count};

use self::generator::{Generator, shorter};
use self::program::Program;
use self::runner::{Failure, Runner};
use self::target::Target;

/// The end of a URL that tells a worker to configure its library for PgBouncer.
pub(super) const POOLED: &str = "?application_name=pooled";

const FULL_COUNT: usize = 2000;
const SAMPLE_COUNT: usize = 20;
const PARTITIONS: u16 = 24;

const FULL_COUNT_WITH_KEYS: usize = 500;
const PARTITIONS_WITH_KEYS: u16 = 6;

/// A failure ends the test after at most this many programs.
const ROUND_PROGRAMS: usize = 250;

/// Ends a call that hangs in sqlx. Any other stall has failed the test by then.
const MYSQL_DEADLINE: (&str, &str) = ("TENURE_CALL_DEADLINE", "150s");

const SHRINKING_MAX: Duration = Duration::from_secs(30);

pub(super) fn generated_handlers_stay_inside_the_fence(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    start_and_check(driver, &pipeline, &[], FULL_COUNT);
}

pub(super) fn generated_handlers_stay_inside_the_fence_behind_a_pooler(driver: Driver) {
    let Some((_pooler, pipeline)) = behind_a_pooler(driver, PARTITIONS) else { return };
    start_and_check(driver, &pipeline, &[], FULL_COUNT);
}

pub(super) fn generated_handlers_of_parallel_keys_stay_inside_the_fence(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS_WITH_KEYS) else { return };
    start_and_check(driver, &pipeline, &[PARALLEL_KEYS], FULL_COUNT_WITH_KEYS);
}

pub(super) fn generated_handlers_of_parallel_keys_stay_inside_the_fence_behind_a_pooler(
    driver: Driver,
) {
    let Some((_pooler, pipeline)) = behind_a_pooler(driver, PARTITIONS_WITH_KEYS) else { return };
    start_and_check(driver, &pipeline, &[PARALLEL_KEYS], FULL_COUNT_WITH_KEYS);
}

#[test]
fn panic_is_not_logged_as_a_cancellation() {
    let driver =
        Driver { name: "tokio_postgres", language: Language::Rust, dialect: Dialect::Postgres };
    let Some(pipeline) = driver.pipeline(1) else { return };
    let worker = driver.start(&pipeline, &[LONG_LEASE]);

    let mut runner = Runner::new(Target { driver, has_pooler: false }, &pipeline, &worker);
    assert!(runner.run(&[Program::parse("write panic | write")]).is_empty());

    // The failure is logged after the call has been dropped.
    worker.prints("the program gives up");
    let lines = worker.process.lines();
    assert!(!lines.iter().any(|line| line.contains("was cancelled")), "{lines:#?}");
}

/// Uses a worker that another test has started. The pipeline cannot be audited afterwards.
pub(super) fn sample_of_handlers_stays_inside_the_fence(
    driver: Driver,
    pipeline: &Pipeline,
    worker: &Worker,
) {
    check(driver, pipeline, worker, SAMPLE_COUNT);
}

/// A pipeline whose workers and whose own connection pass through PgBouncer.
pub(super) fn behind_a_pooler(
    driver: Driver,
    partition_count: u16,
) -> Option<(PgBouncer, Pipeline)> {
    let server = require(Postgres::shared())?;
    let pooler = require(PgBouncer::start_plain(server.port()))?;
    let mut pipeline = driver.pipeline(partition_count)?;

    let url = server.url_of(&pipeline.db.name, pooler.port());
    pipeline.db = Database::connect(&format!("{url}{POOLED}"));
    Some((pooler, pipeline))
}

fn start_and_check(
    driver: Driver,
    pipeline: &Pipeline,
    options: &[(&str, &str)],
    full_count: usize,
) {
    // A long batch would repeat its first messages for each of the many failures.
    let mut variables = vec![
        LONG_LEASE,
        LONG_PAUSES,
        ("TENURE_DEAD_LETTERS_IN_A_ROW", "1000"),
        ("TENURE_BATCH_RECORDS", "8"),
    ];
    variables.extend(options);
    if driver.dialect == Dialect::Mysql {
        variables.push(MYSQL_DEADLINE);
    }

    let worker = driver.start(pipeline, &variables);
    check(driver, pipeline, &worker, seed_count(full_count));
}

/// Runs the programs that have ever failed, and `count` new ones.
fn check(driver: Driver, pipeline: &Pipeline, worker: &Worker, count: usize) {
    let target = Target { driver, has_pooler: pipeline.db.url.ends_with(POOLED) };
    let seed = seed();
    let mut programs = failed_before(target);
    programs.extend(Generator::new(target, seed).take(count));
    programs.sort_by_key(|it| target.ends_sharing(&it.first) || target.ends_sharing(&it.retry));

    let mut runner = Runner::new(target, pipeline, worker);
    for round in programs.chunks(ROUND_PROGRAMS) {
        let failures = runner.run(round);
        assert!(
            failures.is_empty(),
            "{target:?} with TENURE_SEED={seed}:\n{}",
            explain(&mut runner, failures)
        );
    }

    // Another user fails on such a connection only if it happens to get it.
    let leak = worker
        .process
        .lines()
        .into_iter()
        .find(|line| line.contains("returned inside a transaction"));
    assert_eq!(leak, None);
}

fn failed_before(target: Target) -> Vec<Program> {
    let text = fs::read_to_string(repository().join("tests/service/contract/programs/failed.txt"))
        .unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(Program::parse)
        .filter(|it| target.supports(&it.first) && target.supports(&it.retry))
        .collect()
}

/// Describes the shortest program for each kind of violation, and lists a few others.
fn explain(runner: &mut Runner<'_>, failures: Vec<Failure>) -> String {
    let mut by_violation = BTreeMap::<_, Vec<_>>::new();
    for failure in failures {
        by_violation.entry(failure.violation).or_default().push(failure);
    }

    let mut lines = Vec::new();
    for (violation, mut failures) in by_violation {
        let count = failures.len();
        let Failure { program, evidence, .. } = shrink(runner, failures.remove(0));

        lines.push(format!("* {violation:?} in {count} programs, the shortest: {program}"));
        lines.push(format!(
            "  - rows (call, step): {:?}, letter: {}, deferred: {}",
            evidence.rows, evidence.is_letter, evidence.is_deferred
        ));
        lines.extend(evidence.lines.iter().take(3).map(|line| format!("  - {line:.400}")));
        lines.extend(failures.iter().take(5).map(|other| format!("  - also: {}", other.program)));
    }
    lines.join("\n")
}

fn shrink(runner: &mut Runner<'_>, mut failure: Failure) -> Failure {
    // The test has already failed, and each round would wait for all of this time.
    runner.evidence_delay_max = Duration::from_secs(1);

    let started = Instant::now();
    while !runner.is_stalled && failure.program.size() > 1 && started.elapsed() < SHRINKING_MAX {
        let failures = runner.run(&shorter(runner.target, &failure.program));
        let Some(next) = failures.into_iter().find(|it| it.violation == failure.violation) else {
            break;
        };
        failure = next;
    }
    failure
}
