//! The local mode beside real groups. `contract/local.rs` has the faults for each driver.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use tenure_harness::pipeline::{Database, Output, Pipeline, TIMEOUT};

use crate::embedded::{BILLS, Embed, bill, bills_database, bills_pipeline, start};
use crate::publish::{EPOCH, forwarding};

pub(crate) const LOCAL: (&str, &str) = ("TENURE_LOCAL", "on");
pub(crate) const DISPLACED: &str = "a later service in the local mode has taken over";

const CLUSTERS: &str = "belongs to a cluster";
const PENDING: &str = "SELECT count(*) FROM tenure_outbox";

/// Without an auditor, because the coordinator does not know a local group.
fn local_pipeline() -> Option<Pipeline> {
    let mut pipeline = bills_pipeline(1)?;
    pipeline.auditor = None;
    Some(pipeline)
}

#[test]
fn epoch_of_a_cluster_on_any_topic_refuses_the_start_before_any_write() {
    let Some(mut pipeline) = local_pipeline() else { return };
    let other = pipeline.add_topic(1);
    pipeline.produce(0, &["1"]);
    let real = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "1");
    real.stop();
    pipeline.db.sql("DROP TABLE tenure_dead_letter");
    let state =
        || pipeline.db.sql("SELECT xmin, *, to_regclass('tenure_dead_letter') FROM tenure_fence");
    let before = state();

    let error = start(pipeline.service(&[LOCAL]).on(&*other, bill)).error();

    assert!(error.contains(CLUSTERS), "{error}");
    assert_eq!(state(), before);
}

#[test]
fn registration_refuses_the_epoch_of_a_cluster_that_arrives_after_the_check() {
    let Some(pipeline) = local_pipeline() else { return };
    pipeline.produce(0, &["1"]);
    let first = start(pipeline.service(&[LOCAL]).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "1");
    first.stop();

    // The check does not see this row, and the registration waits for it.
    let cluster = Database::connect(&pipeline.db.url);
    cluster.sql("BEGIN; UPDATE tenure_fence SET epoch = 2, holder = 'real' WHERE next_offset = 1");
    pipeline.produce(0, &["2"]);
    let second = start(pipeline.service(&[LOCAL]).on(&*pipeline.name, bill));
    let waiting = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()";
    pipeline.db.reaches(waiting, "t");
    cluster.sql("COMMIT");

    assert!(second.error().contains(CLUSTERS));
    assert_eq!(
        pipeline.db.sql("SELECT epoch, holder FROM tenure_fence WHERE next_offset > 0"),
        "2|real"
    );
    assert_eq!(pipeline.db.sql(BILLS), "1");
}

#[test]
fn later_service_stops_an_idle_one_and_continues_its_work() {
    let Some(pipeline) = local_pipeline() else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["1", "-2"]);
    let earlier = start(forwarding(&pipeline, &output, &[LOCAL]));
    output.has(&pipeline, "1");

    let later = start(forwarding(&pipeline, &output, &[LOCAL]));
    assert!(earlier.error().contains(DISPLACED));

    pipeline.produce(0, &["3"]);
    output.has(&pipeline, "1 3");
    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "1");
    later.stop();
}

#[test]
fn real_group_is_undisturbed_by_a_local_service_of_its_name() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let Some(laptop) = bills_database() else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let _real = start(forwarding(&pipeline, &output, &[]));
    pipeline.produce(0, &["1"]);
    output.has(&pipeline, "1");
    let state = || (pipeline.members(), pipeline.db.sql(EPOCH));
    let before = state();

    // Succession would wait for a Kafka group that does not exist.
    let group = &*pipeline.name;
    let variables = [
        LOCAL,
        ("DATABASE_URL", &laptop.url),
        ("TENURE_SUCCEEDS", "absent"),
        ("TENURE_MIRROR", group),
    ];
    let local = start(forwarding(&pipeline, &output, &variables));
    output.has(&pipeline, "1 1");
    pipeline.produce(0, &["2"]);
    output.has(&pipeline, "1 1 2 2");
    local.stop();

    assert_eq!([&pipeline.db, &laptop].map(|db| db.sql(BILLS)), ["1 2", "1 2"]);
    assert_eq!(state(), before);
    assert_eq!(mirrored_offset(&pipeline), Offset::Invalid);
}

fn mirrored_offset(pipeline: &Pipeline) -> Offset {
    let client: BaseConsumer =
        pipeline.kafka.client_config().set("group.id", &pipeline.name).create().unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition(&pipeline.name, 0);
    client.committed_offsets(partitions, TIMEOUT).unwrap().elements()[0].offset()
}

#[test]
fn cluster_continues_after_the_local_mode_with_a_batch_in_doubt() {
    let Some(pipeline) = local_pipeline() else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let local = start(forwarding(&pipeline, &output, &[LOCAL]));
    pipeline.produce(0, &["1"]);
    output.has(&pipeline, "1");

    // The relay sends 2 but cannot delete its row, and so never claims 3.
    pipeline.db.sql(
        "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
         CREATE TRIGGER keep BEFORE DELETE ON tenure_outbox FOR EACH ROW EXECUTE FUNCTION keep()",
    );
    pipeline.produce(0, &["2"]);
    output.wait_for(2);
    pipeline.produce(0, &["3"]);
    pipeline.db.reaches(PENDING, "2");

    let _real = start(forwarding(&pipeline, &output, &[]));
    assert!(local.error().contains(CLUSTERS));
    pipeline.db.sql("DROP TRIGGER keep ON tenure_outbox");
    pipeline.produce(0, &["4"]);

    output.has(&pipeline, "1 2 3 4");
    assert_eq!(pipeline.db.sql(BILLS), "1 2 3 4");
}
