//! Runs the service of docs/tutorial.md on real servers.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::process::Command;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, Postgres, require, wait_until};

const PAGE: &str = include_str!("../../../docs/tutorial.md");
const TIMEOUT: Duration = Duration::from_secs(90);
const PARTITION_COUNT: u16 = 4;

#[test]
fn tutorial_service_stores_each_record_once_despite_a_suspended_process() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let Some(postgres) = require(Postgres::shared()) else { return };
    let cluster = Cluster::start(1);
    let database = postgres.new_database();
    postgres.sql(&database, schema());
    kafka.create_topic("orders", PARTITION_COUNT);

    let start = |name| {
        let mut service = Command::new(env!("CARGO_BIN_EXE_tutorial"));
        service.env("DATABASE_URL", postgres.url_of(&database, postgres.port()));
        service.env("KAFKA_BOOTSTRAP", kafka.bootstrap());
        service.env("TENURE_COORDINATORS", cluster.client_address(1));
        Process::spawn(name, &mut service)
    };
    let wait_for = |query: &str, expected: &str| {
        let reached = wait_until(TIMEOUT, || postgres.sql(&database, query).trim() == expected);
        assert!(reached, "{query}: expected {expected}, got {}", postgres.sql(&database, query));
    };
    let rows = "SELECT count(*), count(DISTINCT id) FROM orders";
    let owners = "SELECT count(DISTINCT holder) FROM tenure_fence";

    let mut services = [start("first"), start("second")];
    produce(kafka);
    wait_for(rows, "100|100");
    wait_for(owners, "2");

    services[0].pause();
    produce(kafka);
    wait_for(rows, "200|200");

    services[0].resume();
    wait_for(owners, "2");

    for service in &mut services {
        service.terminate();
        let status = service.wait(TIMEOUT);
        assert!(status.is_some_and(|status| status.success()), "{}", service.tail());
    }
    assert_eq!(postgres.sql(&database, rows).trim(), "200|200");
}

fn schema() -> &'static str {
    let (_, rest) = PAGE.split_once("```sql\n").unwrap();
    rest.split_once("```").unwrap().0
}

fn produce(kafka: &Kafka) {
    for partition in 0..PARTITION_COUNT {
        kafka.produce("orders", partition, &["order"; 25]);
    }
}
