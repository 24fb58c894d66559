//! The relay progresses under quotas, refusals, changed limits and kills.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Output, Pipeline};
use tenure_harness::servers::Kafka;
use tenure_harness::servers::kafka::KafkaProxy;
use tenure_harness::wait::assert_elapsed;

use super::chain::{ORDERS, order};
use super::{EPOCH, OUTBOX_0_1_3, failure, forward, forwarding, publish_sql};
use crate::embedded::{Embed, Running, bills_pipeline, start};

const COMPACTED: [(&str, &str); 1] = [("cleanup.policy", "compact")];
const ROWS: &str = "SELECT count(*), count(error) FROM tenure_outbox";

/// Starts a service whose relay has sent the value 0.
fn start_relay(
    pipeline: &Pipeline,
    output: &Output,
    change: impl FnOnce(&mut Settings),
) -> Running {
    let mut settings = pipeline.settings(&pipeline.name, &[]);
    change(&mut settings);

    pipeline.produce(0, &["0"]);
    let service = Service::new(settings).publishes(&output.topic);
    let running = start(service.with_state(Arc::from(&*output.topic)).on(&*pipeline.name, forward));
    output.has(pipeline, "0");
    running
}

/// Inserts rows that `publish` has not checked. `key` and `value` are expressions over the row's number `n`.
fn insert(pipeline: &Pipeline, output: &Output, count: u32, key: &str, value: &str) {
    pipeline.db.sql(&format!(
        "INSERT INTO tenure_outbox (group_name, topic, record_key, record_value, header_names, header_values) \
         SELECT '{}', '{}', ({key})::text::bytea, ({value})::text::bytea, '{{}}', '{{}}' \
         FROM generate_series(1, {count}) AS n",
        pipeline.name, output.topic
    ));
}

fn epoch(pipeline: &Pipeline) -> u32 {
    pipeline.db.sql(EPOCH).parse().unwrap()
}

/// Sends `AlterClientQuotas`, which rdkafka does not offer.
fn set_quota(kafka: &Kafka, client_id: &str, bytes_per_second: f64) {
    let string =
        |text: &str| [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    let one = 1_u32.to_be_bytes();
    let request = [
        &[0, 49, 0, 0, 0, 0, 0, 0][..],
        &string("test"),
        &one,
        &one,
        &string("client-id"),
        &string(client_id),
        &one,
        &string("producer_byte_rate"),
        &bytes_per_second.to_be_bytes(),
        &[0, 0],
    ]
    .concat();

    let mut stream = TcpStream::connect(kafka.bootstrap()).unwrap();
    stream.write_all(&u32::try_from(request.len()).unwrap().to_be_bytes()).unwrap();
    stream.write_all(&request).unwrap();
    let mut response = [0; 18];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(response[16..], [0, 0], "the error code");
}

#[test]
fn backlog_shrinks_under_a_producer_quota_while_the_relay_sends_heartbeats() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (output, client_id) =
        (Output::new(pipeline.kafka, 1, &[]), format!("{}-sink", pipeline.name));
    set_quota(pipeline.kafka, &client_id, 262_144.0);
    let _running = start_relay(&pipeline, &output, |settings| {
        settings.kafka.client_id.clone_from(&pipeline.name)
    });

    insert(&pipeline, &output, 400, "n", "rpad(n::text, 20000, '.')");
    pipeline.db.reaches("SELECT count(*) < 400 FROM tenure_outbox", "t");
    let heartbeats =
        "SELECT sequence > 3 FROM tenure_fence WHERE resource LIKE 'outbox-heartbeat/%'";
    assert_eq!(pipeline.db.sql(heartbeats), "t");

    set_quota(pipeline.kafka, &client_id, 1e9);
    pipeline.db.reaches(ROWS, "0|0");
    let expected = Vec::from_iter((0..=400).map(|n| n.to_string())).join(" ");
    assert_eq!(output.values(401).replace('.', ""), expected);
}

#[test]
fn publish_refuses_a_record_without_a_key_for_a_compacted_topic() {
    async fn keyless(cents: Message<i64>, tx: &mut Tx, topic: Arc<str>) -> Result<()> {
        let record = OutputRecord::new(&*topic).value(cents.to_string());
        tx.publish_record(if *cents < 0 { record } else { record.key("") }).await.map_err(reject)
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[("cleanup.policy", "delete,compact")]);
    // The service upgrades the tables.
    pipeline.db.sql(OUTBOX_0_1_3);
    pipeline.produce(0, &["-1", "2"]);
    let service =
        pipeline.service(&[]).publishes(&output.topic).with_state(Arc::from(&*output.topic));
    let _running = start(service.on(&*pipeline.name, keyless));

    assert_eq!(output.values(1), "2");
    let letters = pipeline.db.sql("SELECT record_offset, reason FROM tenure_dead_letter");
    assert!(letters.starts_with("0|") && letters.contains("is compacted"), "{letters}");
    assert_eq!(
        failure(&pipeline.db, &OutputRecord::new(&output.topic).to_sql(&pipeline.name)),
        "23502"
    );
}

#[test]
fn rows_that_the_topic_cannot_take_cost_no_epoch_and_are_sent_once_it_can() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[COMPACTED[0], ("max.message.bytes", "5000")]);
    let _running = start_relay(&pipeline, &output, |_| ());
    let first = epoch(&pipeline);

    let value = "CASE n % 5 WHEN 1 THEN rpad(n::text, 6000, '.') ELSE n::text END";
    insert(&pipeline, &output, 200, "CASE WHEN n % 5 > 0 THEN n END", value);
    pipeline.db.reaches(ROWS, "80|80");
    assert_eq!(output.wait_for(121).len(), 121);
    // A busy machine may cost a few.
    assert!(epoch(&pipeline) < first + 5);
    assert!(pipeline.why_shows("80 were refused").contains("too large"));
    let keyless = "SELECT DISTINCT error FROM tenure_outbox WHERE record_key IS NULL";
    assert!(pipeline.db.sql(keyless).contains("has no key"));

    output.configure(&[("cleanup.policy", "delete"), ("max.message.bytes", "9000")]);
    pipeline.db.reaches(ROWS, "0|0");
    let values = output.values(201).replace('.', "");
    let mut numbers = Vec::from_iter(values.split(' ').map(|n| n.parse::<u32>().unwrap()));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..=200));

    // `publish` follows without a restart.
    pipeline
        .db
        .sql(&OutputRecord::new(&output.topic).value(vec![b'x'; 6000]).to_sql(&pipeline.name));
    assert_eq!(output.wait_for(202).len(), 202);
}

#[test]
fn one_refusal_stands_for_its_kind_if_the_settings_of_the_topic_are_unreadable() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (output, broker) =
        (Output::new(pipeline.kafka, 1, &COMPACTED), KafkaProxy::start(pipeline.kafka));
    broker.replace(b"cleanup.policy", b"unreadable.one");
    let _running =
        start_relay(&pipeline, &output, |settings| settings.kafka.bootstrap = broker.bootstrap());
    let first = epoch(&pipeline);

    insert(&pipeline, &output, 60, "CASE WHEN n % 2 = 0 THEN n END", "n");
    pipeline.db.reaches(ROWS, "30|30");
    assert_eq!(output.wait_for(31).len(), 31);
    assert!(epoch(&pipeline) < first + 20);

    output.configure(&[("cleanup.policy", "delete")]);
    pipeline.db.reaches(ROWS, "0|0");
    assert_eq!(output.wait_for(61).len(), 61);
}

#[test]
fn relay_uses_a_limit_that_was_raised_after_its_start() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "1000")]);
    let _running = start_relay(&pipeline, &output, |_| ());

    // As a process that starts now would.
    output.configure(&[("max.message.bytes", "9000")]);
    let large = "x".repeat(2000);
    let records = [&*large, "after"].map(|value| publish_sql(&pipeline, &output, "key", value));
    pipeline
        .db
        .sql(&format!("UPDATE tenure_outbox_topic SET bytes_max = 9000; {}", records.join(";")));

    output.has(&pipeline, &format!("0 {large} after"));
}

#[test]
fn row_that_a_dead_relay_of_0_1_3_has_marked_is_tried_again_before_the_rest_of_its_key() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    start_relay(&pipeline, &output, |_| ()).stop();

    insert(&pipeline, &output, 3, "'key'", "n");
    pipeline.db.sql(
        "UPDATE tenure_outbox SET error = 'too large' WHERE record_value <> '2'; \
         UPDATE tenure_fence SET holder = 'dead' WHERE resource LIKE 'outbox/%'",
    );
    let _running = start(forwarding(&pipeline, &output, &[]));

    output.has(&pipeline, "0 1 2 3");
}

#[test]
fn limits_of_the_consumer_do_not_stop_the_relay() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "4000000")]);
    let properties = [("fetch.max.bytes", "1048576"), ("receive.message.max.bytes", "2000000")];

    start_relay(&pipeline, &output, |settings| {
        settings
            .kafka
            .extra
            .extend(properties.map(|(name, value)| (name.to_owned(), value.to_owned())));
    });
}

#[test]
fn standby_takes_over_when_the_heartbeats_of_a_killed_relay_stop() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let start_link = || {
        pipeline.start_worker(link_program(RUST_LINK), &[("LINK", "1"), ("OUTPUT", &output.topic)])
    };
    pipeline.db.sql(ORDERS);
    let mut relay = start_link();
    relay.prints("this process relays");
    let standby = start_link();

    relay.process.kill();
    let killed = Instant::now();
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", &order(0)));
    pipeline.db.reaches(ROWS, "0|0");
    assert_elapsed("the takeover", killed.elapsed(), Duration::from_secs(3));

    let log = standby.process.lines().join("\n");
    assert!(log.contains("heartbeats have stopped"), "{log}");
    output.has(&pipeline, &order(0));
}
