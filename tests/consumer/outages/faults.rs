//! Each fault under every error policy.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tenure_harness::cluster::block_on;
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::servers::{Kafka, Postgres, require};
use tenure_harness::tier::Tier;

use crate::outages::pipeline::{Counts, PARTITIONS, Pipeline, auditor};
use crate::outages::workers::{Policy, sink_settings};

fn servers() -> Option<(&'static Kafka, &'static Postgres)> {
    Some((require(Kafka::shared())?, require(Postgres::shared())?))
}

/// Checks that `tenure why` names the cause of a fault without advising a skip. In the full tier, the fault first outlasts
/// the acquire deadline.
fn endure(pipeline: &Pipeline, causes: &[&str]) {
    if Tier::current() == Tier::Full {
        std::thread::sleep(Duration::from_secs(75));
    }

    for policy in Policy::ALL {
        let why = pipeline.why_shows(policy, causes);
        assert!(!why.contains("offsets skip"), "{why}");
    }
}

#[test]
#[ignore = "full tier"]
fn table_lock_loses_nothing() {
    let Some((kafka, postgres)) = servers() else { return };
    let mut pipeline = Pipeline::new(kafka, postgres);
    let feed = pipeline.start(kafka, postgres);

    let locker = block_on(async {
        let connect =
            tokio_postgres::connect(&pipeline.workers.database_url, tokio_postgres::NoTls);
        let (client, connection) = connect.await.unwrap();
        drop(tokio::spawn(connection));
        client.batch_execute("BEGIN; LOCK copies IN SHARE MODE").await.unwrap();
        client
    });
    pipeline.is_hit();
    // The statement of a `Service` has no timeout.
    endure(&pipeline, &["timeout", "holds a database lock on copies"]);
    block_on(locker.batch_execute("COMMIT")).unwrap();

    pipeline.recovers(postgres);
    pipeline.audit(postgres, feed.end());
}

#[test]
fn renamed_column_loses_nothing() {
    let Some((kafka, postgres)) = servers() else { return };
    let mut pipeline = Pipeline::new(kafka, postgres);
    let feed = pipeline.start(kafka, postgres);

    postgres.sql(&pipeline.database, "ALTER TABLE copies RENAME value TO renamed");
    pipeline.is_hit();
    endure(&pipeline, &["42703"]);
    postgres.sql(&pipeline.database, "ALTER TABLE copies RENAME renamed TO value");

    pipeline.recovers(postgres);
    pipeline.audit(postgres, feed.end());
}

#[test]
fn database_restart_loses_nothing() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let Some(mut postgres) = require(Postgres::start()) else { return };
    let mut pipeline = Pipeline::new(kafka, &postgres);
    let feed = pipeline.start(kafka, &postgres);

    for _ in 0..Tier::current().repetitions(2) {
        postgres.restart();
        pipeline.recovers(&postgres);
    }
    pipeline.audit(&postgres, feed.end());
}

#[test]
fn black_hole_loses_nothing() {
    let Some((kafka, postgres)) = servers() else { return };
    let proxy = Proxy::to_port(postgres.port());
    let mut pipeline = Pipeline::new(kafka, postgres);
    pipeline.workers.database_url = postgres.url_of(&pipeline.database, proxy.port());
    let feed = pipeline.start(kafka, postgres);

    proxy.hold(Direction::ToClient);
    proxy.hold(Direction::ToServer);
    pipeline.is_hit();
    // The second is reported if the fault begins during a statement of the `Service`'s handler.
    endure(&pipeline, &["postgres", "the database does not respond"]);
    // The held writes arrive late.
    proxy.release();

    pipeline.recovers(postgres);
    pipeline.audit(postgres, feed.end());
}

fn check_lossy_failover(is_busy: bool) {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let Some(primary) = require(Postgres::start()) else { return };
    let mut pipeline = Pipeline::new(kafka, &primary);
    let replica = primary.start_standby().unwrap();
    let proxy = Proxy::to_port(primary.port());
    pipeline.workers.database_url = primary.url_of(&pipeline.database, proxy.port());
    pipeline.auditor = auditor(&pipeline.cluster, kafka, &pipeline.workers);
    let feed = pipeline.start(kafka, &primary);

    pipeline.advances(&replica);
    assert_eq!(replica.sql("postgres", "SELECT pg_promote()"), "t");
    let replicated = pipeline.counts(&replica);
    pipeline.advances(&primary);
    let fail_over = || {
        proxy.redirect(replica.port());
        proxy.cut();
        pipeline.recovers_from(&replica, &replicated);
    };

    if is_busy {
        fail_over();
        pipeline.audit(&replica, feed.end());
    } else {
        let count = feed.end();
        pipeline.audit(&primary, count);
        fail_over();
        pipeline.audit(&replica, count);
    }
}

#[test]
fn lossy_failover_of_busy_partitions_loses_nothing() {
    check_lossy_failover(true);
}

#[test]
fn lossy_failover_of_quiet_partitions_loses_nothing() {
    check_lossy_failover(false);
}

#[test]
#[ignore = "full tier"]
fn slow_handler_works_off_a_backlog() {
    const BACKLOG: u64 = 1_000;
    let Some((kafka, postgres)) = servers() else { return };
    let mut pipeline = Pipeline::new(kafka, postgres);
    pipeline.produce(kafka, BACKLOG);

    // A batch of 200 records exceeds the timeout.
    pipeline.workers.work = sink_settings().idle_in_transaction_timeout / 200;
    pipeline.start_workers();
    pipeline.is_hit();

    pipeline.recovers_from(postgres, &Counts::new());
    pipeline.audit(postgres, BACKLOG);
}

#[test]
fn broker_outage_loses_nothing() {
    let Some(postgres) = require(Postgres::shared()) else { return };
    let Some(mut kafka) = require(Kafka::start()) else { return };
    let mut pipeline = Pipeline::new(&kafka, postgres);
    let feed = pipeline.start(&kafka, postgres);

    let pid = Pid::from_raw(kafka.pid().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::KILL).unwrap();
    endure(&pipeline, &["Kafka"]);
    kafka.restart();

    pipeline.recovers(postgres);
    pipeline.audit(postgres, feed.end());
}

#[test]
fn bad_record_costs_none_of_its_neighbours() {
    let Some((kafka, postgres)) = servers() else { return };
    let mut pipeline = Pipeline::new(kafka, postgres);
    postgres.sql(&pipeline.database, "ALTER TABLE copies ADD CHECK (at <> 5)");
    pipeline.produce(kafka, 9);
    pipeline.start_workers();

    for policy in [Policy::Fail, Policy::Park, Policy::Service] {
        for partition in 0..PARTITIONS {
            let group = policy.group(&pipeline.workers.topic);
            let skip =
                format!("offsets skip {group} {}/{partition} --at 5", pipeline.workers.topic);

            // In the full tier, both members of the service fail until the first skip, so neither can try the other's record.
            let mut diagnoses = vec![skip.as_str()];
            if Tier::current() == Tier::Full && matches!(policy, Policy::Service) && partition == 0
            {
                diagnoses.push("the outage is shared");
            }
            pipeline.why_shows(policy, &diagnoses);

            let arguments = Vec::from_iter(skip.split(' ').chain(["--reason", "test"]));
            let output = pipeline.cluster.tenure(&arguments);
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }
    pipeline.has_exactly(postgres, &[0, 1, 2, 3, 4, 6, 7, 8]);
}
