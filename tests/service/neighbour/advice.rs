//! The startup reports what would cause trouble later, and continues.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tempfile::NamedTempFile;
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Database, Output, Pipeline, Script, TIMEOUT};
use tenure_harness::servers::unique_name;

use super::{Driver, behind_a_pooler, count_lines};
use crate::embedded::{bills_pipeline, start};
use crate::publish::forwarding;

pub(super) fn short_timeout_and_missing_privilege_are_reported(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let role = unique_name("role");
    pipeline.db.sql(&format!(
        "CREATE ROLE {role} LOGIN; GRANT ALL ON SCHEMA public TO {role}; ALTER TABLE handled OWNER TO {role}; \
         ALTER ROLE {role} SET idle_in_transaction_session_timeout = '1min'"
    ));
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, role).unwrap();
    pipeline.submit(0, &Script::default());

    let worker = driver.start(&pipeline, &[("DATABASE_USER_FILE", file.path().to_str().unwrap())]);

    worker.prints("idle_in_transaction_session_timeout is 1m, below the deadline of 5m");
    worker.prints("owns Tenure's tables");
    worker.prints("grant pg_signal_backend");
    pipeline.audit();
}

pub(super) fn trigger_that_cannot_be_installed_is_reported(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.db.sql(tenure_sink_postgres::sql::MIGRATE);
    pipeline.db.sql("DROP TRIGGER tenure_commit_guard ON tenure_fence");
    let handler = Database::connect(&pipeline.db.url);
    handler.sql("BEGIN; LOCK tenure_fence IN ROW EXCLUSIVE MODE");

    let worker = driver.start(&pipeline, &[]);

    worker.prints("the trigger tenure_commit_guard could not be installed");
}

pub(super) fn table_guard_is_recommended_only_behind_a_pooler_until_it_exists(driver: Driver) {
    let Some((pipeline, _servers, pooled)) = behind_a_pooler(driver, 1) else { return };
    let recommendations = |url: &str| {
        let worker = driver.start(&pipeline, &[("DATABASE_URL", url)]);
        worker.prints("startup checks passed");

        let count = count_lines(&worker, "--guard TABLE");
        worker.stop();
        count
    };

    assert_eq!(recommendations(&pooled), 1);
    assert_eq!(recommendations(&pipeline.db.url), 0);

    pipeline.db.sql(&tenure_sink_postgres::sql::guard("tenure_fence", "handled"));
    assert_eq!(recommendations(&pooled), 0);
}

fn produce_keys(pipeline: &Pipeline, output: &Output, partitioner: &str) {
    let producer: BaseProducer =
        pipeline.kafka.client_config().set("partitioner", partitioner).create().unwrap();
    for key in (1..60).map(|length| "k".repeat(length)) {
        producer.send(BaseRecord::to(&output.topic).key(&key).payload("1")).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}

#[test]
fn default_partitioner_is_refused_for_the_keys_of_another_until_the_group_has_published() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 3, &[]);
    produce_keys(&pipeline, &output, "consistent_random");
    pipeline.produce(0, &["1"]);

    let error = start(forwarding(&pipeline, &output, &[])).error();
    assert!(error.contains("partitioner=consistent_random"), "{error}");

    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "partitioner=consistent_random").unwrap();
    let variables = [("KAFKA_CONFIG", file.path().to_str().unwrap())];
    let running = start(forwarding(&pipeline, &output, &variables));
    output.wait_for(60);
    running.stop();

    let _running = start(forwarding(&pipeline, &output, &[]));
    pipeline.produce(0, &["2"]);
    output.wait_for(61);
}

#[test]
fn keys_of_another_partitioner_are_reported_with_its_name() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    for (earlier, properties) in [
        ("consistent_random", "partitioner=murmur2_random"),
        ("fnv1a_random", "partitioner=murmur2_random"),
        ("murmur2_random", "partitioner=consistent"),
    ] {
        let output = Output::new(pipeline.kafka, 3, &[]);
        produce_keys(&pipeline, &output, earlier);
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("client.id=link\n{properties}")).unwrap();

        let variables = [
            ("LINK", "0"),
            ("OUTPUT", &output.topic),
            ("KAFKA_CONFIG", file.path().to_str().unwrap()),
        ];
        let worker = pipeline.start_worker(link_program(RUST_LINK), &variables);

        worker.prints(&format!("partitioner={earlier}"));
    }
}
