//! Parallel keys publish each record once, in the order of its key.

use serde_json::Value;
use tenure_harness::pipeline::driver::{PARALLEL_KEYS, RUST_LINK, link_program};
use tenure_harness::pipeline::{LONG_LEASE, Output};
use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;
use tenure_sink_postgres::sql;

use super::chain::{ORDERS, order};
use crate::embedded::bills_pipeline;

const COUNT: i64 = 100;
const KEYS: i64 = 10;

/// What the first link of a chain does with these orders.
const REJECTED: i64 = 1;
const DEFERRED: i64 = 3;

/// Order 50 fails in the first process, and four more of its key wait behind it.
fn publish_beside_a_stuck_key(driver: &str) {
    let (Some(pipeline), Some(_)) = (bills_pipeline(1), require(Package::shared())) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let variables = [PARALLEL_KEYS, LONG_LEASE, ("LINK", "1"), ("OUTPUT", &output.topic)];
    pipeline.db.sql(&format!("{ORDERS}; ALTER TABLE orders ADD CONSTRAINT down CHECK (id <> 50)"));

    let first = pipeline.start_worker(link_program(driver), &variables);
    pipeline.db.sql(&sql::guard("tenure_fence", "orders"));
    (0..COUNT).for_each(|id| pipeline.send(0, &(id % KEYS).to_string(), Some(&order(id))));
    pipeline.flush();
    assert_eq!(output.wait_for(94).len(), 94);
    first.stop();

    pipeline.db.sql("ALTER TABLE orders DROP CONSTRAINT down");
    let _second = pipeline.start_worker(link_program(driver), &variables);
    pipeline.db.reaches("SELECT next_offset FROM tenure_fence WHERE resource LIKE '%/0'", "100");
    pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");

    let mut expected = Vec::from_iter((0..COUNT).filter(|id| *id != REJECTED));
    let mut published =
        Vec::from_iter(output.wait_for(expected.len()).into_iter().map(|(_, record)| {
            serde_json::from_slice::<Value>(&record.value.unwrap()).unwrap()["id"].as_i64().unwrap()
        }));

    // The later records of its key overtake a deferred one. The sort is stable.
    for ids in [&mut expected, &mut published] {
        ids.sort_by_key(|id| (*id == DEFERRED, id % KEYS));
    }
    assert_eq!(published, expected);
    assert_eq!(pipeline.db.sql("SELECT count(*), count(DISTINCT id) FROM orders"), "99|99");
    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "1");
}

#[test]
fn parallel_keys_publish_each_record_once_in_the_order_of_its_key() {
    [RUST_LINK, "psycopg"].into_iter().for_each(publish_beside_a_stuck_key);
}

#[test]
#[ignore = "full tier"]
fn parallel_keys_publish_through_the_other_drivers() {
    [
        "psycopg_async",
        "asyncpg",
        "django",
        "sqlalchemy",
        "sqlalchemy_async",
        "sqlalchemy_psycopg2",
        "sqlalchemy_asyncpg",
    ]
    .into_iter()
    .for_each(publish_beside_a_stuck_key);
}
