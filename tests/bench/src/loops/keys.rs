//! The scenario `keys`, whose rows have handlers with parallel keys.

use std::time::Duration;

use super::case::Language::{Java, Python, Rust, Spring};
use super::case::{Case, Interface, Keys, Limit, Load, Program, Setup};
use super::cases::{self, Cases, POSTGRES};
use crate::Bound::{AtLeast, AtMost};
use crate::{BenchError, Measured, Options, Scenario};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "keys",
    about: "Rate and delays of parallel keys, relative to a plain loop and to parallel-consumer",
    run,
};

/// With this many, only `parallel_keys` limits the connections of calls.
pub(super) const CONNECTIONS_MAX: u16 = 24;

const LEDGER: Keys = Keys {
    parallel_keys: 16,
    burst: 1,
    wait_ms: [20, 20],
    has_down_keys: false,
    is_deployed: false,
};
const WEBHOOKS: Keys = Keys { parallel_keys: 200, wait_ms: [50, 500], ..LEDGER };

/// 200 calls with a mean duration of 275 ms.
const WEBHOOKS_PER_S: f64 = 727.0;

const ONE_PARTITION: Setup = Setup {
    partitions: 1,
    is_remote: true,
    keys: Some(LEDGER),
    warm_up: Duration::from_secs(2),
    sample: Duration::from_secs(5),
    ..POSTGRES
};
const NO_DATABASE: Setup = Setup {
    peer: Program::ParallelConsumer,
    interface: Interface::AsyncService,
    driver: None,
    partitions: 6,
    is_remote: false,
    keys: Some(WEBHOOKS),
    ..ONE_PARTITION
};

fn run(options: &Options) -> Result<Measured, BenchError> {
    super::compare(&cases::selected(all(), options)?, options)
}

/// The statements of a call. Each takes the order's customer, and the row in `bills` counts the record.
pub(super) fn statements(setup: &Setup) -> Vec<String> {
    if setup.keys.is_none() || setup.driver.is_none() {
        return Vec::new();
    }

    let locked = if setup.shares_rows { "least($1, 0)" } else { "$1" };
    vec![
        format!("SELECT cents FROM balances WHERE account = {locked} FOR UPDATE"),
        "UPDATE balances SET cents = cents + 1 WHERE account = $1".to_owned(),
        "INSERT INTO bills (account, cents) VALUES ($1, 1)".to_owned(),
        "UPDATE balances SET sent = sent + 1 WHERE account = $1".to_owned(),
        "SELECT cents FROM balances WHERE account = $1".to_owned(),
    ]
}

fn all() -> Vec<Case> {
    let mut cases = Cases::default();
    ledger(&mut cases);
    webhooks(&mut cases);
    deployments(&mut cases);
    cases.0
}

fn ledger(cases: &mut Cases) {
    let mut add = |name, peer, setup: Setup, limits: &[Limit]| {
        let languages = [Rust, Python, Java, Spring].map(|language| (language, limits));
        cases.add(name, Setup { peer, ..setup }, &languages);
    };
    let rate = |ratio| [("per_s_ratio", AtLeast(ratio))];
    let bursts = Setup { keys: Some(Keys { burst: 3, ..LEDGER }), ..ONE_PARTITION };
    let no_wait = Setup { keys: Some(Keys { wait_ms: [0, 0], ..LEDGER }), ..ONE_PARTITION };

    add("loop-wait", Program::Loop, ONE_PARTITION, &rate(12.0));
    add("loop-bursts", Program::Loop, bursts, &rate(12.0));
    add("loop-statements", Program::Loop, no_wait, &rate(5.0));
    add("loop-same-row", Program::Loop, Setup { shares_rows: true, ..no_wait }, &rate(0.8));
    add("confluent-wait", Program::ParallelConsumer, ONE_PARTITION, &rate(0.9));
    add("confluent-bursts", Program::ParallelConsumer, bursts, &rate(0.9));
    add("confluent-statements", Program::ParallelConsumer, no_wait, &[]);
}

fn webhooks(cases: &mut Cases) {
    let rate: &[Limit] = &[("tenure_per_s", AtLeast((0.9 * WEBHOOKS_PER_S).ceil()))];
    cases.add("webhooks-rate", NO_DATABASE, &[Rust, Python, Java].map(|each| (each, rate)));

    let outage = Setup {
        load: Load::Trickle(300),
        keys: Some(Keys { has_down_keys: true, ..WEBHOOKS }),
        sample: Duration::from_secs(60),
        ..NO_DATABASE
    };
    let limits: &[Limit] = &[("tenure_max_ms", AtMost(2000.0)), ("tenure_repeated", AtMost(0.0))];
    let native = [limits, &[("tenure_growth_mib", AtMost(8.0))]].concat();
    cases.add(
        "webhooks-down",
        outage,
        &[(Rust, &native[..]), (Python, &native[..]), (Java, limits)],
    );
}

fn deployments(cases: &mut Cases) {
    let alone = Setup {
        load: Load::Trickle(100),
        keys: Some(Keys { has_down_keys: true, is_deployed: true, ..LEDGER }),
        sample: Duration::from_secs(6),
        ..NO_DATABASE
    };
    let stored =
        Setup { interface: Interface::Service, driver: POSTGRES.driver, is_remote: true, ..alone };

    let limits: &[Limit] = &[("tenure_max_ms", AtMost(1000.0)), ("tenure_repeated", AtMost(0.0))];
    let languages = [Rust, Python, Java, Spring].map(|language| (language, limits));
    cases.add("deployment-no-database", alone, &languages[..3]);
    cases.add("deployment-postgres", stored, &languages);
}
