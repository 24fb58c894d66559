//! Faults of processes, connections and the database, while records have finished beyond the offset.

use std::time::Duration;

use tenure_harness::pipeline::Stage::Before;
use tenure_harness::pipeline::driver::{Driver, PARALLEL_KEYS, STEPS};
use tenure_harness::pipeline::{
    Database, LONG_LEASE, LONG_PAUSES, Pipeline, Script, Worker, eventually,
};
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::servers::{PgBouncer, Postgres, require};
use tenure_sink_postgres::sql;

use super::entries::{
    BACKLOG, REPAIR, ROWS, audit, audit_to_the_end, backlog, entry, handle_backlog, kill_and_evict,
    pipeline_on, row_count, stuck,
};
use crate::contract::programs::POOLED;

/// The number in `PARALLEL_KEYS`.
const CALLS_MAX: usize = 4;

const HELD_KEYS: [&str; 2] = ["first held", "second held"];

pub(super) fn each_record_has_one_effect_in_the_order_of_its_key(driver: Driver) {
    let Some(server) = require(Postgres::start()) else { return };
    let proxy = Proxy::to_port(server.port());
    let url = server.url_of("postgres", proxy.port());

    pass_through_faults(driver, server, &proxy, &url);
}

pub(super) fn each_record_has_one_effect_in_the_order_of_its_key_behind_a_pooler(driver: Driver) {
    let Some(server) = require(Postgres::start()) else { return };
    let Some(pooler) = require(PgBouncer::start_plain(server.port())) else { return };
    let proxy = Proxy::to_port(pooler.port());
    let url = server.url_of("postgres", proxy.port()) + POOLED;

    pass_through_faults(driver, server, &proxy, &url);
}

/// `url` leads through `proxy`.
fn pass_through_faults(driver: Driver, mut server: Postgres, proxy: &Proxy, url: &str) {
    let Some(mut pipeline) = pipeline_on(driver, Database::connect(&server.url()), 2) else {
        return;
    };
    let node = Proxy::start(pipeline.cluster.addresses()[0].parse().unwrap());
    let address = node.address().to_string();
    let plain = [PARALLEL_KEYS, LONG_LEASE, LONG_PAUSES, ("DATABASE_URL", url)];
    let with_step = [&plain[..], &[STEPS]].concat();

    let first =
        driver.start(&pipeline, &[&with_step[..], &[("TENURE_COORDINATORS", &address)]].concat());
    pipeline.db.sql(&sql::guard("tenure_fence", "handled"));
    calls_overlap_up_to_their_limit(&pipeline, &first);
    error_keeps_the_order_of_its_key(&pipeline);
    lost_commit_responses_repeat_nothing(&pipeline, proxy);
    database_crash_repeats_nothing(&mut pipeline, &first, &mut server);

    let second = suspended_owner_writes_nothing(driver, &pipeline, first, &node, &with_step);

    hold_keys(&pipeline, &second, "killed");
    kill_and_evict(&pipeline, second);
    let _third = driver.start(&pipeline, &plain);
    pipeline.submit_together(&[backlog(0), backlog(1)].concat());
    audit_to_the_end(&pipeline);
}

/// Each call has written to the guarded table when it reaches the gate. The limit is for both partitions together.
fn calls_overlap_up_to_their_limit(pipeline: &Pipeline, worker: &Worker) {
    let waiting = || {
        worker.process.lines().iter().filter(|line| line.contains("waiting at overlap.")).count()
    };
    worker.close_gate("overlap");
    let slow =
        |number: i32| entry(&number.to_string()).gate("overlap").sleep(Duration::from_millis(100));
    pipeline.submit_together(&Vec::from_iter((0..12).map(|number| (number % 2, slow(number)))));

    eventually(waiting, |count| *count >= CALLS_MAX);
    worker.open_gate("overlap");
    audit(pipeline);

    let lines = worker.process.lines();
    let sleepers = lines.iter().filter_map(|line| line.strip_prefix("sleepers=")?.parse().ok());
    assert_eq!(waiting(), CALLS_MAX);
    assert!(sleepers.max() <= Some(CALLS_MAX), "{lines:#?}");
}

fn error_keeps_the_order_of_its_key(pipeline: &Pipeline) {
    let scripts = [
        entry("failing").fail("not yet").times(2),
        entry("rejected").reject("invalid"),
        entry("failing"),
        entry("rejected"),
        Script::default(),
        entry("failing"),
    ];

    pipeline.submit_together(&scripts.map(|script| (0, script)));
    audit(pipeline);
}

/// The other calls and a checkpoint lose their connections at the same moment, wherever they are.
fn lost_commit_responses_repeat_nothing(pipeline: &Pipeline, proxy: &Proxy) {
    for committed_count in [1, BACKLOG / 2] {
        let expected = row_count(pipeline) + committed_count;
        let has_committed = || row_count(pipeline) >= expected;

        proxy.lose_response(|| pipeline.submit_together(&backlog(0)), has_committed);
        audit(pipeline);
    }
}

fn database_crash_repeats_nothing(pipeline: &mut Pipeline, worker: &Worker, server: &mut Postgres) {
    hold_keys(pipeline, worker, "crashed");

    server.restart();
    pipeline.db = Database::connect(&server.url());
    worker.open_gate("crashed");

    audit(pipeline);
}

/// `stale` has open transactions in partition 0. In partition 1 it is about to begin one, and its successor has only
/// registered there. It reaches the coordinator through `node`, so only the database can stop it. Returns the successor.
fn suspended_owner_writes_nothing(
    driver: Driver,
    pipeline: &Pipeline,
    stale: Worker,
    node: &Proxy,
    variables: &[(&str, &str)],
) -> Worker {
    stale.close_gate("late");
    pipeline.submit(1, &Script::at(Before).key("late").gate("late"));
    stale.reaches("late");
    hold_keys(pipeline, &stale, "suspended");
    let expected = row_count(pipeline) + 2 * HELD_KEYS.len();

    let member = pipeline.owner(0);
    node.hold(Direction::ToServer);
    node.hold(Direction::ToClient);
    stale.process.pause();
    pipeline.evict(&member);

    let successor = pipeline.start_gated_worker(driver.program(), variables, &["late"]);
    successor.reaches("late");
    pipeline.db.reaches(ROWS, &expected.to_string());

    stale.open_gate("suspended");
    stale.open_gate("late");
    stale.process.resume();
    let outcome = || (is_fenced(&stale, 1), row_count(pipeline));
    let (_, rows) = eventually(outcome, |(is_fenced, rows)| *is_fenced || *rows > expected);
    assert_eq!(rows, expected, "the database accepted a stale epoch");

    successor.open_gate("late");
    audit(pipeline);
    successor
}

fn is_fenced(worker: &Worker, partition: i32) -> bool {
    let field = format!("partition={partition}");
    let is_refusal = |line: &str| line.contains("late write refused") || line.contains("fenced");
    worker.process.lines().iter().any(|line| line.contains(&field) && is_refusal(line))
}

/// Stops calls of partition 0 inside their transactions, each with a successor, and lets later keys finish.
fn hold_keys(pipeline: &Pipeline, worker: &Worker, gate: &str) {
    worker.close_gate(gate);
    for key in HELD_KEYS {
        pipeline.submit(0, &entry(key).gate(gate));
        pipeline.submit(0, &entry(key));
    }
    for _ in HELD_KEYS {
        worker.reaches(gate);
    }

    handle_backlog(pipeline, 0);
}

/// Partitions 0 and 1 have a stuck key, so they lose only markers. Partitions 0 and 2 receive further records of the keys
/// whose commits are lost, and the other two are idle.
pub(super) fn commits_that_a_failover_loses_are_repeated_in_order(driver: Driver) {
    let Some(primary) = require(Postgres::start()) else { return };
    let Some(mut pipeline) = pipeline_on(driver, Database::connect(&primary.url()), 4) else {
        return;
    };
    let (proxy, url) = pipeline.db.proxy();
    let _worker = driver.start(&pipeline, &[PARALLEL_KEYS, LONG_LEASE, ("DATABASE_URL", &url)]);
    pipeline.submit_together(&[(0, stuck("0-stuck")), (1, stuck("1-stuck"))]);
    (0..4).for_each(|partition| handle_backlog(&pipeline, partition));

    // The standby receives nothing after its promotion.
    let Some(standby) = require(primary.start_standby()) else { return };
    standby.promote();
    (0..4).for_each(|partition| handle_backlog(&pipeline, partition));

    pipeline.db = Database::connect(&standby.url());
    assert_eq!(row_count(&pipeline), 4 * BACKLOG);
    proxy.redirect(standby.port());
    proxy.cut();

    pipeline.submit_together(&[backlog(0), backlog(2)].concat());
    pipeline.db.reaches(&format!("{ROWS} WHERE partition_index = 0"), &(3 * BACKLOG).to_string());
    pipeline.db.sql(REPAIR);
    audit_to_the_end(&pipeline);
}

pub(super) fn small_pool_is_reported_and_calls_wait_for_it(driver: Driver) {
    let Some(db) = Database::new(driver.dialect) else { return };
    let Some(pipeline) = pipeline_on(driver, db, 2) else { return };
    for number in 0..12 {
        pipeline.submit(number % 2, &entry(&number.to_string()).sleep(Duration::from_millis(50)));
    }

    let worker =
        driver.start(&pipeline, &[PARALLEL_KEYS, LONG_LEASE, ("TENURE_CONNECTIONS_MAX", "2")]);
    audit_to_the_end(&pipeline);

    let lines = worker.process.lines();
    let is_warning = |line: &String| {
        ["warn", "parallel", "connection"].iter().all(|word| line.to_lowercase().contains(word))
    };
    assert_eq!(lines.iter().filter(|line| is_warning(line)).count(), 1, "{lines:#?}");
}
