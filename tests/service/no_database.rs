//! The dead-letter topic and the batches of a service without a database. `contract/no_database.rs` has each language.

mod benchmark;
mod example;
mod faults;

use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use rand::distr::{Alphanumeric, SampleString};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure::NoTx;
use tenure::prelude::*;
use tenure::sdk::sink::SinkError;
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{Output, Pipeline};
use tenure_harness::servers::{Access, SecuredKafka, require};

use crate::embedded::{Embed, Running, TIMEOUT, bill, bills_pipeline, eventually, start};

const TOPIC: &str = "TENURE_DEAD_LETTER_TOPIC";

/// The values of each call.
type Calls = Arc<Mutex<Vec<Vec<i64>>>>;

/// Rejects a negative amount.
async fn note(cents: Message<i64>, _: &mut NoTx, calls: Calls) -> Result<()> {
    calls.lock().unwrap().push(vec![*cents]);
    if *cents < 0 { Err(reject("negative amount")) } else { Ok(()) }
}

fn noting(pipeline: &Pipeline, letters: &str, calls: &Calls) -> Service<NoTx, Calls> {
    pipeline.service(&[(TOPIC, letters)]).with_state(Arc::clone(calls)).on(&*pipeline.name, note)
}

/// Compresses to three quarters of its length.
fn incompressible(length: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), length)
}

fn await_call(calls: &Calls, value: i64) {
    eventually(|| calls.lock().unwrap().concat(), |values| values.contains(&value));
}

#[test]
fn letter_has_the_bytes_of_its_record_and_one_set_of_headers() {
    async fn refuse(_: Message, _: &mut NoTx) -> Result<()> {
        Err(reject(format!("https://ann:secret@api.example {}", "é".repeat(2000))))
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);

    let given: [(&str, Option<&[u8]>); 4] =
        [("a", Some(b"\xff")), ("tenure-reason", Some(b"old")), ("a", None), ("b", Some(b""))];
    let parts: [Option<&[u8]>; 3] = [Some(b"\x00\xff"), Some(b""), None];
    let timestamp_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap() - 60_000;
    let producer: BaseProducer = pipeline.kafka.client_config().create().unwrap();
    for part in parts {
        let add = |all: OwnedHeaders, (key, value)| all.insert(Header { key, value });
        let headers = given.into_iter().fold(OwnedHeaders::new(), add);
        let mut record =
            BaseRecord::<[u8], [u8]>::to(&pipeline.name).timestamp(timestamp_ms).headers(headers);
        record.key = part;
        record.payload = part;
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();

    let service = pipeline.service(&[(TOPIC, &letters.topic)]);
    let _running = start(service.on(Topic::raw(&pipeline.name), refuse));

    for (offset, (_, letter)) in letters.wait_for(3).into_iter().enumerate() {
        assert_eq!(letter.key.as_deref(), parts[offset]);
        assert_eq!(letter.value.as_deref(), parts[offset]);

        let headers = letter.headers.iter().map(|(name, value)| (&**name, value.as_deref()));
        let headers = Vec::from_iter(headers);
        assert_eq!(headers[..3], [given[0], given[2], given[3]]);

        let text = |(name, value): &(&str, Option<&[u8]>)| {
            format!("{name}={}", str::from_utf8(value.unwrap()).unwrap())
        };
        let [id, position @ .., reason] = &Vec::from_iter(headers[3..].iter().map(text))[..] else {
            panic!("{headers:?}");
        };
        let name = &pipeline.name;
        assert!(id.starts_with("tenure-id=") && id.ends_with(&format!("/0/{offset}")), "{id}");
        assert_eq!(
            position.join(" "),
            format!(
                "tenure-group={name} tenure-topic={name} tenure-partition=0 tenure-offset={offset} \
                 tenure-timestamp={timestamp_ms}"
            )
        );
        let reason = reason.strip_prefix("tenure-reason=").unwrap();
        assert!(reason.starts_with("https://***@") && reason.len() <= 1024, "{reason}");
    }
}

#[test]
fn letter_that_is_rejected_again_keeps_its_origin() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    let origin = [("tenure-id", "first/0/7"), ("tenure-topic", "mails")];

    let producer: BaseProducer = pipeline.kafka.client_config().create().unwrap();
    let add = |all: OwnedHeaders, (key, value)| all.insert(Header { key, value: Some(value) });
    let given = origin.into_iter().chain([("tenure-reason", "old")]).fold(OwnedHeaders::new(), add);
    let record = BaseRecord::<str, str>::to(&pipeline.name).payload("-1").headers(given);
    producer.send(record).map_err(|(error, _)| error).unwrap();
    producer.flush(TIMEOUT).unwrap();

    let _running = start(noting(&pipeline, &letters.topic, &Calls::default()));
    let (_, letter) = letters.wait_for(1).remove(0);

    let headers =
        Vec::from_iter(letter.headers.iter().map(|(name, value)| {
            (name.as_str(), str::from_utf8(value.as_deref().unwrap()).unwrap())
        }));
    assert_eq!(headers[..2], origin);
    assert!(
        matches!(headers[2..], [("tenure-group", _), ("tenure-reason", new), ("tenure-source", _)] if new != "old")
    );
}

#[test]
fn record_that_fitted_its_topic_by_compression_fits_as_a_letter() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    let large = "confirmed".repeat(250_000);

    let mut config = pipeline.kafka.client_config();
    config.set("compression.type", "zstd").set("message.max.bytes", "10000000");
    let producer: BaseProducer = config.create().unwrap();
    producer.send(BaseRecord::<(), _>::to(&pipeline.name).payload(&large)).unwrap();
    producer.flush(TIMEOUT).unwrap();

    let _running = start(noting(&pipeline, &letters.topic, &Calls::default()));
    assert!(letters.values(1) == large);
}

#[test]
fn reason_is_shortened_until_the_letter_fits() {
    async fn refuse(_: Message, _: &mut NoTx) -> Result<()> {
        Err(reject(format!("declined: {}", incompressible(1000))))
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "700")]);
    pipeline.produce(0, &["1"]);

    let service = pipeline.service(&[(TOPIC, &letters.topic)]);
    let _running = start(service.on(Topic::raw(&pipeline.name), refuse));

    let (_, mut letter) = letters.wait_for(1).remove(0);
    let (name, reason) = letter.headers.pop().unwrap();
    let reason = String::from_utf8(reason.unwrap()).unwrap();
    assert_eq!((&*name, reason.len()), ("tenure-reason", 100));
    assert!(reason.starts_with("declined: "), "{reason}");
}

#[test]
fn letter_topic_needs_the_write_acl_and_no_other() {
    let Some(secured) = require(SecuredKafka::shared()) else { return };
    let input = secured.admin().new_topic("orders", 1);
    secured.admin().produce(&input, 0, &["-1"]);
    secured.allow(SecuredKafka::USER, Access::ReadTopic(&input));
    secured.allow(SecuredKafka::USER, Access::ReadGroup(&input));
    let cluster = Cluster::start(1);
    let service = |letters: &Output| {
        let lookup = |name: &str| (name == TOPIC).then(|| letters.topic.clone());
        let mut settings = tenure::Settings::from_variables(&input, lookup).unwrap();
        settings.kafka = secured.settings();
        settings.coordinators = cluster.addresses().to_vec();
        Service::new(settings).with_state(Calls::default()).on(&*input, note)
    };

    let [hidden, readable, writable] = [(); 3].map(|()| Output::new(secured.admin(), 1, &[]));
    secured.allow(SecuredKafka::USER, Access::ReadTopic(&readable.topic));
    for letters in [&hidden, &readable] {
        let error = start(service(letters)).error();
        assert!(error.contains("allows WRITE") && error.contains(&letters.topic), "{error}");
    }

    secured.allow(SecuredKafka::USER, Access::WriteTopic(&writable.topic));
    let _running = start(service(&writable));
    assert_eq!(writable.values(1), "-1");
}

#[test]
fn deleted_letter_topic_is_named_as_the_cause() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["-1"]);
    let _running = start(noting(&pipeline, &letters.topic, &Calls::default()));
    letters.wait_for(1);

    pipeline.kafka.delete_topic(&letters.topic);
    pipeline.produce(0, &["-2"]);

    let why = pipeline.why_shows("cannot send a dead letter");
    assert!(why.contains(&format!("topic {} does not exist", letters.topic)), "{why}");
}

#[test]
fn oversized_letter_stops_its_partition_until_the_limit_is_raised() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "2000")]);
    let large = incompressible(3000);
    pipeline.produce(0, &["1", &large, "2"]);
    let calls = Calls::default();
    let _running = start(noting(&pipeline, &letters.topic, &calls));

    let why = pipeline.why_shows(&format!("max.message.bytes=2000 of topic {}", letters.topic));
    assert!(why.contains("record 1") || why.contains("offset 1"), "{why}");
    pipeline.produce(1, &["-3", "4"]);
    await_call(&calls, 4);
    assert_eq!(calls.lock().unwrap().concat(), [1, -3, 4]);

    letters.configure(&[("max.message.bytes", "10000")]);
    await_call(&calls, 2);
    assert_eq!(letters.values(2), format!("-3 {large}"));
}

#[test]
fn skip_of_an_oversized_letter_promises_no_copy() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "2000")]);
    pipeline.produce(0, &[&incompressible(3000), "2"]);
    let calls = Calls::default();
    let _running = start(noting(&pipeline, &letters.topic, &calls));
    pipeline.why_shows("max.message.bytes=2000");

    let skip = "offsets skip @ @/0 --at 0 --reason large --timeout-ms 60000";
    let preview = pipeline.printed(&format!("{skip} --dry-run"));
    assert!(preview.contains("unless") && preview.contains("max.message"), "{preview}");

    let result = pipeline.printed(skip);
    assert!(result.contains("was not kept"), "{result}");
    await_call(&calls, 2);

    let preview = || pipeline.printed(&format!("{skip} --dry-run"));
    let late = eventually(preview, |text| text.contains("no record would be skipped"));
    assert!(late.contains("skips 0 records and reprocesses 0"), "{late}");
}

#[test]
fn partition_stops_after_ten_letters_in_a_row() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["x"; 12]);
    let _running = start(noting(&pipeline, &letters.topic, &Calls::default()));

    pipeline.why_shows("stopped after 10 dead letters in a row");
    assert_eq!(letters.wait_for(10).len(), 10);
}

#[test]
fn unusable_letter_topic_is_refused_at_startup() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    let compacted = Output::new(pipeline.kafka, 1, &[("cleanup.policy", "compact,delete")]);

    for (topic, problem) in [
        (&format!("{}-missing", pipeline.name), "does not exist"),
        (&compacted.topic, "is compacted"),
        (&pipeline.name, "would read its own dead letters"),
    ] {
        let error = start(noting(&pipeline, topic, &Calls::default())).error();
        assert!(error.contains(problem) && error.contains(TOPIC), "{error}");
    }

    let error = start(pipeline.service(&[(TOPIC, "any")]).on(&*pipeline.name, bill)).error();
    assert!(error.contains("with a database keeps its dead letters there"), "{error}");
}

#[test]
fn pattern_does_not_match_the_letter_topic() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    let letters = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["-1", "2"]);

    let calls = Calls::default();
    let service = pipeline.service(&[(TOPIC, &letters.topic)]).with_state(Arc::clone(&calls));
    let _running = start(service.on(format!("^({}|{})$", pipeline.name, letters.topic), note));

    await_call(&calls, 2);
    assert_eq!(pipeline.cluster.group(&pipeline.name).partitions.len(), 1);
}

#[test]
fn batch_that_is_split_sends_each_letter_once() {
    async fn note_all(batch: Vec<Message<i64>>, _: &mut NoTx, calls: Calls) -> Result<()> {
        if batch.iter().any(|cents| **cents < 0) {
            return Err(reject("negative amount"));
        }
        calls.lock().unwrap().push(batch.iter().map(|cents| **cents).collect());
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["1", "x", "2", "3", "-4", "5", "y", "6"]);

    let calls = Calls::default();
    let service = pipeline.service(&[(TOPIC, &letters.topic)]).with_state(Arc::clone(&calls));
    let _running = start(service.on_batch(&*pipeline.name, note_all));

    await_call(&calls, 6);
    assert_eq!(calls.lock().unwrap().concat(), [1, 2, 3, 5, 6]);
    let values = letters.values(3);
    assert_eq!(values.len(), "x y -4".len(), "{values}");
}

/// The error of a call, from its values and its number.
type Failure = fn(&[i64], usize) -> Option<tenure::Error>;

/// Runs a batch handler over the values 0 to 199.
fn fail_batches(pipeline: &Pipeline, failure: Failure) -> (Calls, Running) {
    let values = Vec::from_iter((0..200).map(|value| value.to_string()));
    pipeline.produce(0, &Vec::from_iter(values.iter().map(String::as_str)));

    let calls = Calls::default();
    let noted = Arc::clone(&calls);
    let handler = tenure::closure(async move |batch: Vec<Message<i64>>, _: &mut NoTx| {
        let values = Vec::from_iter(batch.iter().map(|value| **value));
        let mut calls = noted.lock().unwrap();
        let error = failure(&values, calls.len());
        calls.push(values);
        error.map_or(Ok(()), Err)
    });
    (calls, start(pipeline.service(&[]).on_batch(&*pipeline.name, handler)))
}

#[test]
fn failed_batch_is_retried_in_few_calls() {
    let failures: [Failure; 2] = [
        |_, number| (number == 0).then(|| anyhow::anyhow!("the store has restarted")),
        |_, number| (number == 0).then(|| SinkError::transient("the store is down").into()),
    ];

    for failure in failures {
        let Some(pipeline) = bills_pipeline(1) else { return };
        let (calls, _running) = fail_batches(&pipeline, failure);

        let retried = || calls.lock().unwrap().iter().skip(1).cloned().collect::<Vec<_>>();
        let retried = eventually(retried, |calls| calls.concat().contains(&199));
        assert_eq!(retried.concat(), Vec::from_iter(0..200));
        assert!(retried.len() < 30, "{} calls", retried.len());
    }
}

#[test]
fn bad_record_of_a_failed_batch_is_found() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (calls, _running) =
        fail_batches(&pipeline, |values, _| values.contains(&189).then(|| anyhow::anyhow!("bad")));

    pipeline.why_of_shows("@ @/0", "offset 189");

    let mut passed = calls.lock().unwrap().clone();
    passed.retain(|values| !values.contains(&189));
    assert_eq!(passed.concat(), Vec::from_iter(0..189));
    assert!(passed.len() < 40, "{} calls", passed.len());
}
