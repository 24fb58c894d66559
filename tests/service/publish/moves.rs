//! The procedures of the manual for copying and moving a database.

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{Database, Output, Pipeline};
use tenure_harness::servers::{Postgres, require};

use super::{EPOCH, failure};
use crate::embedded::{BILLS, Embed, Running, SCHEMA, bill, bills_pipeline, start};

const PENDING: &str = "SELECT count(*) FROM tenure_outbox";

/// Keeps the relay from claiming rows until the transaction ends.
const HOLD_RELAY: &str =
    "BEGIN; SELECT FROM tenure_fence WHERE resource LIKE 'outbox/%' FOR UPDATE";

/// Defers amounts from 100 at their first attempt, and rejects negative ones.
async fn forward(cents: Message<i64>, tx: &mut Tx, topic: String) -> Result<()> {
    if *cents >= 100 && cents.attempt() == 1 {
        return Err(retry_after(std::time::Duration::from_secs(3600)));
    }

    tx.publish(&topic, "key", cents.value()).await?;
    bill(cents, tx).await
}

fn run(pipeline: &Pipeline, output: &Output, variables: &[(&str, &str)]) -> Running {
    let service = pipeline.service(variables).publishes(&output.topic);
    start(service.with_state(output.topic.clone()).on(&*pipeline.name, forward))
}

#[test]
fn copy_of_a_running_service_publishes_none_of_its_rows_and_leaves_it_alone() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let server = Postgres::shared().unwrap();
    let output = Output::new(pipeline.kafka, 1, &[]);
    let _original = run(&pipeline, &output, &[]);
    pipeline.produce(0, &["1"]);
    output.has(&pipeline, "1");

    pipeline.db.sql(HOLD_RELAY);
    pipeline.produce(0, &["2", "3"]);
    pipeline.db.reaches(PENDING, "2");
    let copy = Database::postgres("").unwrap();
    server.copy(&pipeline.db.name, &[], &copy.url);
    pipeline.db.sql("COMMIT");
    output.has(&pipeline, "1 2 3");
    let epoch = pipeline.db.sql(EPOCH);

    let rename =
        "SELECT tenure_outbox_rename(group_name, topic, 'staging') FROM tenure_outbox_topic";
    assert_eq!(failure(&copy, rename), "55000");
    assert_eq!(copy.sql(PENDING), "2");
    copy.sql(&format!("DELETE FROM tenure_outbox; {rename}"));

    let (cluster, own_output) = (Cluster::start(1), Output::new(pipeline.kafka, 1, &[]));
    let variables =
        [("DATABASE_URL", &*copy.url), ("TENURE_COORDINATORS", &cluster.addresses()[0])];
    let _staging = run(&pipeline, &own_output, &variables);
    pipeline.produce(0, &["4"]);

    assert_eq!(own_output.values(1), "4");
    output.has(&pipeline, "1 2 3 4");
    assert_eq!([pipeline.db.sql(BILLS), copy.sql(BILLS)], ["1 2 3 4"; 2]);
    assert_eq!(pipeline.db.sql(EPOCH), epoch);
}

/// The first record is deferred after the schema was copied.
#[test]
fn logical_replication_moves_pending_and_stored_records() {
    let (Some(mut old), Some(new)) = (require(Postgres::start()), require(Postgres::start()))
    else {
        return;
    };
    old.sql("postgres", "ALTER SYSTEM SET wal_level = logical");
    old.restart();
    let Some(mut pipeline) = Pipeline::new(Database::connect(&old.url()), 1) else { return };
    pipeline.auditor = None;
    pipeline.db.sql(SCHEMA);
    let output = Output::new(pipeline.kafka, 1, &[]);
    let running = run(&pipeline, &output, &[]);
    pipeline.produce(0, &["1"]);
    output.has(&pipeline, "1");

    old.copy("postgres", &["--schema-only"], &new.url());
    pipeline.db.sql("CREATE PUBLICATION move FOR ALL TABLES");
    let target = Database::connect(&new.url());
    target.sql(&format!("CREATE SUBSCRIPTION move CONNECTION '{}' PUBLICATION move", old.url()));
    target.reaches("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel", "t");

    // A crash instead of the shutdown leaves rows in the outbox.
    pipeline.db.sql(HOLD_RELAY);
    pipeline.produce(0, &["100", "-2", "3", "4"]);
    pipeline.db.reaches(PENDING, "2");
    let member = pipeline.owner(0);
    running.abort();
    pipeline.db.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
         WHERE backend_type = 'client backend' AND pid <> pg_backend_pid(); COMMIT",
    );
    pipeline.evict(&member);

    let end = pipeline.db.sql("SELECT pg_current_wal_lsn()");
    pipeline
        .db
        .reaches(&format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots"), "t");
    target.sql("DROP SUBSCRIPTION move");
    let sequences = "SELECT format('SELECT setval(%L, %s);', format('%I.%I', schemaname, sequencename), last_value) \
                     FROM pg_sequences WHERE last_value IS NOT NULL";
    target.sql(&pipeline.db.sql(sequences));

    pipeline.db = target;
    let _moved = run(&pipeline, &output, &[]);
    pipeline.produce(0, &["5"]);
    pipeline.db.reaches(BILLS, "1 3 4 5");
    pipeline.db.sql("UPDATE tenure_deferred SET due_ms = 0");

    pipeline.db.reaches(BILLS, "1 3 4 5 100");
    output.has(&pipeline, "1 3 4 5 100");
    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "2");
}
