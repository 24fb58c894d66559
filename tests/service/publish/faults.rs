//! Faults of the relay, its database and its topic.

use rdkafka::admin::{AdminClient, AdminOptions};
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Output, Pipeline};
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::kafka::{self, KafkaProxy};
use tenure_harness::servers::{Access, Postgres, SecuredKafka, require};

use super::chain::{ORDERS, order};
use super::{EPOCH, forwarding, publish_sql};
use crate::embedded::{BILLS, SCHEMA, TIMEOUT, bills_database, bills_pipeline, eventually, start};

/// Spares the wait for a takeover.
const RELEASE: &str = "UPDATE tenure_fence SET holder = 'released' WHERE resource LIKE 'outbox/%'";

const WAITING: &str = "SELECT DISTINCT objid FROM pg_locks JOIN pg_database ON database = oid \
    WHERE locktype = 'advisory' AND classid = 0 AND NOT granted AND datname = current_database() ORDER BY 1";

/// Makes each claim wait, before it takes any lock, while the test holds the advisory lock that `gate` names.
fn install_gate(pipeline: &Pipeline, gate: &str, check: &str) {
    pipeline.db.sql(&format!(
        "ALTER FUNCTION tenure_fence_begin RENAME TO checked_begin;
        CREATE FUNCTION tenure_fence_begin(name text, given bigint) RETURNS tenure_fence LANGUAGE plpgsql AS $$
        DECLARE
            has_batch bool := EXISTS (SELECT FROM tenure_outbox WHERE batch IS NOT NULL);
        BEGIN
            IF name LIKE 'outbox/%' THEN
                PERFORM pg_advisory_xact_lock_shared({gate});
                {check}
            END IF;
            RETURN checked_begin(name, given);
        END $$"
    ));
}

/// A claim of epoch 1 arrives after epoch 2 has sent the same row, and before it has deleted it.
fn values_after_a_late_claim(is_fenced: bool) -> Option<String> {
    let pipeline = bills_pipeline(1)?;
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["1"]);
    let _running = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "1");

    let first = pipeline.db.sql(EPOCH);
    let gate = format!("CASE WHEN given = {first} THEN 1 WHEN has_batch THEN 2 ELSE 3 END");
    install_gate(&pipeline, &gate, if is_fenced { "" } else { "RETURN NULL;" });
    if !is_fenced {
        pipeline.db.sql(
            "CREATE OR REPLACE FUNCTION tenure_fence_end(next bigint) RETURNS tenure_fence \
             LANGUAGE sql AS 'SELECT NULL::tenure_fence'",
        );
    }

    pipeline.db.sql("SELECT pg_advisory_lock(1), pg_advisory_lock(2)");
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "2"));
    pipeline.db.reaches(WAITING, "1 2");
    output.wait_for(2);

    // The second lock is granted only after the late claim has ended.
    pipeline.db.sql(
        "SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1); SELECT pg_advisory_unlock_all()",
    );
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "3"));
    pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");
    Some(output.values(if is_fenced { 3 } else { 4 }))
}

#[test]
fn late_claim_of_an_earlier_epoch_is_refused() {
    let Some(values) = values_after_a_late_claim(true) else { return };
    assert_eq!(values, "1 2 3");
}

#[test]
fn late_claim_repeats_a_record_without_the_fence() {
    let Some(values) = values_after_a_late_claim(false) else { return };
    assert_eq!(values, "1 2 2 3");
}

/// The relay has not seen the takeover, because a claim directly follows each send.
#[test]
fn late_claim_that_begins_after_a_takeover_is_refused() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let (proxy, url) = pipeline.db.proxy();
    pipeline.produce(0, &["0"]);
    let _running = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    output.has(&pipeline, "0");

    // The number of a batch begins with the epoch of its relay.
    pipeline.db.sql(&format!(
        "CREATE TABLE claims (is_stale boolean);
        CREATE FUNCTION note_claim() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO claims VALUES (NEW.batch >> 32 <> ({EPOCH}));
            RETURN NULL;
        END $$;
        CREATE TRIGGER note_claim AFTER UPDATE OF batch ON tenure_outbox FOR EACH ROW EXECUTE FUNCTION note_claim()"
    ));
    proxy.hold_answers_after(b"WITH first AS");
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "1"));
    assert!(proxy.answer_kept(TIMEOUT));

    pipeline.db.sql("SELECT tenure_fence_take(resource, 'released') FROM tenure_fence WHERE resource LIKE 'outbox/%'");
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "2"));
    proxy.release();

    output.has(&pipeline, "0 1 2");
    assert_eq!(pipeline.db.sql("SELECT DISTINCT is_stale FROM claims"), "f");
}

#[test]
fn relay_that_dies_after_any_step_neither_repeats_nor_loses_a_record() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (output, (proxy, url)) = (Output::new(pipeline.kafka, 1, &[]), pipeline.db.proxy());
    pipeline.produce(0, &["0"]);
    let first = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "0");
    first.stop();
    install_gate(&pipeline, "has_batch::int", "");

    let die_after = |pattern: &str, value: &str| {
        pipeline.db.sql(&publish_sql(&pipeline, &output, "key", value));
        proxy.hold_answers_after(pattern.as_bytes());
        let running = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
        assert!(proxy.answer_kept(TIMEOUT));

        running.abort();
        proxy.cut();
        proxy.release();
        pipeline.db.sql(RELEASE);
    };
    die_after("tenure_fence_register('outbox/", "taken");
    die_after("WITH first AS", "claimed");

    // This one dies after its send, and its delete never arrives.
    pipeline.db.sql("UPDATE tenure_outbox SET batch = NULL; SELECT pg_advisory_lock(1)");
    let running = start(forwarding(&pipeline, &output, &[]));
    pipeline.db.reaches(WAITING, "1");
    running.abort();
    pipeline.db.sql(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
         WHERE datname = current_database() AND wait_event = 'advisory'",
    );
    assert_eq!(pipeline.db.sql("SELECT count(batch) FROM tenure_outbox"), "2");
    pipeline.db.sql(&format!("SELECT pg_advisory_unlock_all(); {RELEASE}"));

    let _running = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "0 taken claimed");
}

#[test]
fn lost_responses_of_both_servers_neither_repeat_nor_lose_a_record() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (output, (database, url)) = (Output::new(pipeline.kafka, 1, &[]), pipeline.db.proxy());
    let broker = KafkaProxy::start(pipeline.kafka);
    let variables = [("DATABASE_URL", &*url), ("KAFKA_BOOTSTRAP", &broker.bootstrap())];
    pipeline.produce(0, &["0"]);
    let _running = start(forwarding(&pipeline, &output, &variables));
    output.has(&pipeline, "0");

    database.hold_answers_after(b"WITH first AS");
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "1"));
    assert!(database.answer_kept(TIMEOUT));
    database.cut();
    database.release();
    output.has(&pipeline, "0 1");

    // The withheld request arrives only after the next record.
    for (api, value) in [(KafkaProxy::TXN_OFFSET_COMMIT, "2"), (KafkaProxy::END_TXN, "3")] {
        broker.delay_next(api);
        pipeline.db.sql(&publish_sql(&pipeline, &output, "key", value));
        eventually(|| broker.has_delayed(), |has_delayed| *has_delayed);
        pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");

        pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "next"));
        broker.deliver_delayed();
        pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");
    }
    output.has(&pipeline, "0 1 2 next 3 next");
}

#[test]
fn relay_runs_through_a_fence_and_a_coordinator_outage_and_a_reset_publishes_again() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let node = Proxy::start(pipeline.cluster.addresses()[0].parse().unwrap());
    pipeline.produce(0, &["1"]);
    let _running = start(forwarding(
        &pipeline,
        &output,
        &[("TENURE_COORDINATORS", &node.address().to_string())],
    ));
    output.has(&pipeline, "1");

    pipeline.operate("fence @ --wait");
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "fenced"));
    output.has(&pipeline, "1 fenced");

    pipeline.operate("offsets reset @ --to earliest --timeout-ms 60000");
    pipeline.operate("unfence @");
    output.has(&pipeline, "1 fenced 1");

    // Nothing listens on port 0.
    node.redirect(0);
    node.cut();
    pipeline.db.sql(&format!("{RELEASE}; {}", publish_sql(&pipeline, &output, "key", "alone")));
    output.has(&pipeline, "1 fenced 1 alone");
}

#[test]
fn recreated_database_under_an_existing_stamp_is_reported_and_loses_nothing() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let start_link = || {
        pipeline.start_worker(link_program(RUST_LINK), &[("LINK", "1"), ("OUTPUT", &output.topic)])
    };
    pipeline.db.sql(ORDERS);
    pipeline.produce(0, &[&order(0)]);
    let first = start_link();
    output.wait_for(1);
    first.stop();

    pipeline
        .db
        .sql("DROP TABLE tenure_outbox; DELETE FROM tenure_fence WHERE resource LIKE 'outbox/%'");
    pipeline.produce(0, &[&order(10), &order(11)]);
    let second = start_link();

    second.prints("Kafka is ahead of the outbox");
    output.has(&pipeline, &[0, 10, 11].map(order).join(" "));
}

#[test]
#[ignore = "full tier"]
fn documented_acls_suffice_and_a_missing_one_blames_no_row() {
    let (Some(db), Some(secured)) = (bills_database(), require(SecuredKafka::shared())) else {
        return;
    };
    let (output, input) =
        (Output::new(secured.admin(), 1, &[]), secured.admin().new_topic("orders", 1));
    let (user, prefix) = (SecuredKafka::USER, "tenure/publisher/");
    let cluster = Cluster::start(1);
    secured.admin().produce(&input, 0, &["1"]);
    let service = || {
        let mut settings = tenure::Settings::new("publisher").unwrap();
        (settings.kafka, settings.database_url) = (secured.settings(), Some(db.url.clone()));
        settings.coordinators = cluster.addresses().to_vec();
        let service = tenure::Service::new(settings).publishes(&output.topic);
        service.with_state(std::sync::Arc::from(&*output.topic)).on(&*input, super::forward)
    };

    for access in [Access::ReadTopic(&input), Access::ReadTopic(&output.topic)] {
        secured.allow(user, access);
    }
    let error = start(service()).error();
    assert!(error.contains("WRITE") && error.contains(prefix), "{error}");

    secured.allow(user, Access::WriteTransactions(prefix));
    secured.allow(user, Access::ReadGroups(prefix));
    let _running = start(service());
    db.reaches(BILLS, "1");
    db.reaches(&format!("SELECT ({EPOCH}) > 2"), "t");
    assert_eq!(db.sql("SELECT count(*), count(error) FROM tenure_outbox"), "1|0");

    secured.allow(user, Access::WriteTopic(&output.topic));
    assert_eq!(output.values(1), "1");
}

#[test]
fn nothing_is_sent_before_a_synchronous_standby_has_it_even_if_the_service_commits_locally() {
    let (Some(pipeline), Some(primary)) = (bills_pipeline(1), require(Postgres::start())) else {
        return;
    };
    let (output, proxy) = (Output::new(pipeline.kafka, 1, &[]), Proxy::to_port(primary.port()));
    let url = primary.url_of("postgres", proxy.port());
    let set = |server: &Postgres, setting: &str| {
        server.sql("postgres", &format!("ALTER SYSTEM SET {setting}"));
        server.sql("postgres", "SELECT pg_reload_conf()");
    };
    primary.sql("postgres", SCHEMA);
    set(&primary, "synchronous_commit = local");
    let standby = primary.start_standby().unwrap();
    set(&primary, "synchronous_standby_names = '*'");

    pipeline.produce(0, &["1"]);
    let _running = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    output.wait_for(1);
    eventually(
        || standby.sql("postgres", "SELECT count(*) FROM tenure_outbox"),
        |count| count == "0",
    );

    // The standby is cut off, so the next record's claim cannot commit.
    standby.sql("postgres", "SELECT pg_promote()");
    primary.sql("postgres", &publish_sql(&pipeline, &output, "key", "lost"));
    let waiting = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    eventually(|| primary.sql("postgres", waiting), |is_waiting| is_waiting == "t");

    proxy.redirect(standby.port());
    proxy.cut();
    standby.sql("postgres", &publish_sql(&pipeline, &output, "key", "2"));
    assert_eq!(output.values(2), "1 2");
}

#[test]
fn expired_stamp_repeats_at_most_the_last_batch() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["1"]);
    let first = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "1");

    install_gate(&pipeline, "has_batch::int", "");
    pipeline.db.sql("SELECT pg_advisory_lock(1)");
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "2"));
    pipeline.db.reaches(WAITING, "1");
    first.abort();
    pipeline.db.sql("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'");
    pipeline.db.sql(&format!("SELECT pg_advisory_unlock_all(); {RELEASE}"));

    let admin: AdminClient<_> = pipeline.kafka.client_config().create().unwrap();
    let stamp = format!("tenure/{0}/outbox/{0}/{1}", pipeline.name, output.topic);
    let delete = || kafka::block_on(admin.delete_groups(&[&stamp], &AdminOptions::new())).unwrap();
    eventually(delete, |results| results[0].is_ok());

    let _second = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "1 2 2");
}

#[test]
fn deleted_topic_blames_no_row_and_does_not_stop_another_topic() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let [output, deleted] = [(); 2].map(|()| Output::new(pipeline.kafka, 1, &[]));
    pipeline.produce(0, &["1"]);
    let _running = start(forwarding(&pipeline, &output, &[]).publishes(&deleted.topic));
    output.has(&pipeline, "1");

    pipeline.kafka.delete_topic(&deleted.topic);
    pipeline.db.sql(&publish_sql(&pipeline, &deleted, "key", "waits"));
    pipeline.produce(0, &["2"]);
    assert_eq!(output.values(2), "1 2");

    assert!(pipeline.why_shows("outbox rows").contains(&deleted.topic));
    assert_eq!(pipeline.db.sql("SELECT count(*), count(error) FROM tenure_outbox"), "1|0");
    pipeline.kafka.create_topic(&deleted.topic, 1);
    deleted.has(&pipeline, "waits");
}

#[test]
fn failover_to_a_lagging_replica_repeats_records_and_loses_no_surviving_row() {
    let (Some(pipeline), Some(primary)) = (bills_pipeline(1), require(Postgres::start())) else {
        return;
    };
    let (output, proxy) = (Output::new(pipeline.kafka, 1, &[]), Proxy::to_port(primary.port()));
    let url = primary.url_of("postgres", proxy.port());
    let publish = |server: &Postgres, value| {
        server.sql("postgres", &publish_sql(&pipeline, &output, "key", value))
    };
    primary.sql("postgres", SCHEMA);

    pipeline.produce(0, &["1"]);
    let first = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    output.wait_for(1);
    first.stop();

    // The replica gets this row, and nothing after it.
    publish(&primary, "replicated");
    let replica = primary.start_standby().unwrap();
    replica.sql("postgres", "SELECT pg_promote()");

    let _second = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    publish(&primary, "unreplicated");
    assert_eq!(output.values(3), "1 replicated unreplicated");

    proxy.redirect(replica.port());
    proxy.cut();
    publish(&replica, "new");
    assert_eq!(output.values(5), "1 replicated unreplicated replicated new");
    assert_eq!(replica.sql("postgres", BILLS), "1");
}
