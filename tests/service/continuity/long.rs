//! Tests of the full tier that need servers of their own.

use std::time::Instant;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Kafka, Postgres, require};

use super::*;

const OUTAGE: Duration = Duration::from_secs(600);
const DATABASE_OUTAGE: Duration = Duration::from_secs(40);
const PARTITIONS: u16 = 4;

/// Appends a record to each partition. Every tenth round fails twice in the handler.
fn produce(kafka: &Kafka, topic: &str, round: u32) {
    let fails = Script::at(Handler).fail("a bug").times(2);
    let script = if round % 10 == 5 { fails } else { Script::default() };

    for partition in 0..PARTITIONS {
        let mut value = serde_json::json!(script);
        value["id"] = (round * u32::from(PARTITIONS) + u32::from(partition)).into();
        kafka.produce(topic, partition, &[value.to_string()]);
    }
}

#[test]
#[ignore = "full tier"]
fn ten_minutes_with_handler_errors_and_restarts_of_database_and_broker_lose_and_repeat_nothing() {
    let Some(_) = require(Package::shared()) else { return };
    let Some(mut kafka) = require(Kafka::start()) else { return };
    let Some(mut postgres) = require(Postgres::start()) else { return };
    let (topic, database) = (kafka.new_topic("orders", PARTITIONS), postgres.new_database());
    let table =
        "handled (topic text, partition_index int, record_offset bigint, timestamp_ms bigint)";
    postgres.sql(&database, &format!("CREATE TABLE {table}"));

    let mut cluster = Cluster::start(1);
    wait_for_level_4(&cluster);
    let _workers = [RUST, PYTHON].map(|driver| {
        let mut program = driver.program();
        program.env("GROUP", &topic).env("TOPICS", &topic);
        program.env("DATABASE_URL", postgres.url_of(&database, postgres.port()));
        program.env("KAFKA_BOOTSTRAP", kafka.bootstrap());
        Process::spawn("worker", program.env("TENURE_COORDINATORS", &cluster.addresses()[0]))
    });
    let grants = |cluster: &Cluster| {
        let partitions = cluster.describe(&topic).unwrap_or_default().partitions;
        let running = partitions.into_iter().filter(|info| info.acquired);
        Vec::from_iter(running.map(|info| (info.member, info.epoch)))
    };
    let before = eventually(
        || grants(&cluster),
        |grants| grants.len() == 4 && grants.iter().any(|(owner, _)| *owner != grants[0].0),
    );

    cluster.kill(1);
    let (started, mut round) = (Instant::now(), 0);
    while started.elapsed() < OUTAGE || round < 60 {
        produce(&kafka, &topic, round);
        match round {
            15 => postgres.restart(),
            25 => {
                postgres
                    .sql("postgres", &format!("ALTER DATABASE {database} ALLOW_CONNECTIONS false"));
                let sessions = format!("pg_stat_activity WHERE datname = '{database}'");
                postgres
                    .sql("postgres", &format!("SELECT pg_terminate_backend(pid) FROM {sessions}"));
                std::thread::sleep(DATABASE_OUTAGE);
                postgres
                    .sql("postgres", &format!("ALTER DATABASE {database} ALLOW_CONNECTIONS true"));
            }
            45 => kafka.restart(),
            _ => std::thread::sleep(Duration::from_secs(2)),
        }
        round += 1;
    }

    let counts = "SELECT count(*), count(DISTINCT (partition_index, record_offset)) FROM handled";
    let ends: i64 = (0..PARTITIONS).map(|partition| kafka.end_offset(&topic, partition)).sum();
    eventually(
        || postgres.sql(&database, counts),
        |found| found.trim() == format!("{ends}|{ends}"),
    );

    cluster.run(1);
    // Longer than a lease: a member that had not resumed its session would be gone.
    std::thread::sleep(Duration::from_secs(15));
    assert_eq!(grants(&cluster), before);
}
