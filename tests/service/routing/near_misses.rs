//! Records that no handler selects, in the shapes that real producers write.

use std::process::Command;

use tenure::prelude::*;
use tenure::testing::Drill;
use tenure::{NoTx, postgres, sqlite};
use tenure_harness::pipeline::Pipeline;
use tenure_harness::process::Process;

use crate::embedded::{Embed, RUNTIME, TIMEOUT, bills_pipeline, start};

const VALUES: (&str, &str) = ("TENURE_REPORT_RECORDS", "on");

const HEADERS: [(&str, &str); 5] = [
    ("type", "created"),
    ("__TypeId__", "OrderCreated"),
    ("__TypeId__", "com.shop.OrderPaid"),
    ("version", "2"),
    ("ce_type", "paid"),
];
const FIELDS: [(&str, &str); 5] = [
    ("type", "created"),
    ("meta.version", "2"),
    ("after.kind", "order"),
    ("payload.event", "sold"),
    ("messageType", "urn:message:Shop:SubmitOrder"),
];

/// The headers and the value of a record.
type Shape = (&'static [(&'static str, &'static [u8])], &'static [u8]);

const STRUCTURED: (&str, &[u8]) = ("content-type", b"application/cloudevents+json; charset=UTF-8");

const MEANT: &[Shape] = &[
    // Spring's JSON header mapper and type mapper.
    (&[("type", br#""created""#)], b"{}"),
    (&[("__TypeId__", b"com.shop.OrderCreated")], b"{}"),
    (&[("__TypeId__", b"OrderPaid")], b"{}"),
    (&[("__TypeId__", b"org.producer.OrderPaid")], b"{}"),
    (&[("__TypeId__", b"java.util.ArrayList"), ("__ContentTypeId__", b"a.OrderCreated")], b"[]"),
    // .NET type names, and MassTransit's list of them.
    (&[("__TypeId__", b"Shop.OrderCreated, Shop, Version=1.0.0.0")], b"{}"),
    (&[("__TypeId__", b"urn:message:Shop:Event;urn:message:Shop:OrderCreated")], b"{}"),
    // AMQP through Event Hubs, Java serialization, UTF-16 and a byte order mark.
    (&[("type", b"\xa1\x07created")], b"{}"),
    (&[("type", b"\xac\xed\0\x05t\0\x07created")], b"{}"),
    (&[("type", b"c\0r\0e\0a\0t\0e\0d\0")], b"{}"),
    (&[("type", b"\xef\xbb\xbfcreated\n")], b"{}"),
    // Binary integers of Java and .NET.
    (&[("version", b"\0\0\0\x02")], b"{}"),
    (&[("version", b"\x02\0\0\0\0\0\0\0")], b"{}"),
    // Connect's JSON converter for headers.
    (&[("type", br#"{"schema":{"type":"string"},"payload":"created"}"#)], b"{}"),
    (&[("type", b"created"), ("type", b"forwarded")], b"{}"),
    (&[("Type", b"CREATED")], b"{}"),
    // CloudEvents with the prefixes of HTTP and AMQP, and in the other content mode.
    (&[("cloudEvents_type", b"paid")], b"{}"),
    (&[("cloudEvents:type", b"paid")], b"{}"),
    (&[("ce_type", b"created")], b"7"),
    (&[], br#"{"specversion": "1.0", "type": "paid"}"#),
    (&[("ce-type", b"paid")], b"{}"),
    (&[STRUCTURED], br#"{"specversion": "1.0", "type": "paid"}"#),
    (&[("ce_type", b"created")], br#"{"id": 1}"#),
    // Debezium's outbox router with each converter, and its MongoDB connector.
    (&[], br#""{\"id\": 4, \"type\": \"created\"}""#),
    (&[], br#"{"schema":{"type":"string"},"payload":"{\"type\": \"created\"}"}"#),
    (&[], br#""eyJ0eXBlIjoiY3JlYXRlZCJ9""#),
    (&[], br#"{"after": "{\"kind\": \"order\"}"}"#),
    // Connect's envelope with sorted keys, and a path that includes it.
    (&[], br#"{"payload":{"type":"created"},"schema":{"type":"struct"}}"#),
    (&[], br#"{"schema":{"type":"struct"},"payload":{"event":"sold"}}"#),
    (&[], br#"{"messageType": ["urn:message:Shop:Event", "urn:message:Shop:SubmitOrder"]}"#),
    // A union in Avro's JSON encoding.
    (&[], br#"{"type": {"string": "created"}}"#),
    (&[], br#"[{"type": "other"}, {"type": "created"}]"#),
    (&[], br#"{"meta": {"version": 2.0}}"#),
    (&[], br#"{"meta.version": 2}"#),
    (&[], br#"{"type": "created", "type": "other"}"#),
    (&[], b"\xef\xbb\xbf{\"Type\": \"Created\"}"),
    (&[], b"\0\0\0\0\x07[{\"type\": \"created\"}]"),
];

const NOT_MEANT: &[Shape] = &[
    (&[], b"{}"),
    (&[("type", b"deleted")], br#"{"type": null}"#),
    (&[("type", br#""deleted""#), ("kind", b"created")], b"7"),
    (&[("type", b"user.created")], br#"{"type": "recreated"}"#),
    (&[("type", b"\xa1\x0cuser.created")], br#""created""#),
    (&[("__TypeId__", b"com.shop.BackOrderCreated")], b"[]"),
    (&[("version", b"\0\0\0\x03")], br#"{"meta": {"version": 20}}"#),
    (&[("__TypeId__", b"com.shop.BackOrderPaid"), ("ce_source", b"paid")], b"{}"),
    (&[("version", b"2.1")], br#"{"meta": 2}"#),
    (&[STRUCTURED], br#"{"specversion": "1.0", "type": "shipped"}"#),
    (&[], br#"{"type": "paid"}"#),
    (&[], br#""{\"type\": \"deleted\"}""#),
    (&[], br#"{"customer": {"type": "created"}}"#),
    (&[], br#"{"messageType": ["urn:message:Shop:CancelOrder"]}"#),
];

async fn ignore<X>(_: Message, _: &mut X) -> Result<()> {
    Ok(())
}

fn selective() -> Service<sqlite::Tx> {
    let headers = HEADERS.map(|(name, value)| Topic::raw("events").when_header(name, value));
    let fields = FIELDS.map(|(path, value)| Topic::raw("events").when_field(path, value));
    let service = Service::new(Settings::new("billing").unwrap());
    headers.into_iter().chain(fields).fold(service, |service, topic| service.on(topic, ignore))
}

fn drill(shapes: &[Shape]) -> Drill {
    shapes.iter().fold(Drill::new("sqlite::memory:"), |drill, (headers, value)| {
        let drill = drill.send("events", "", value);
        headers.iter().fold(drill, |drill, (name, value)| drill.header(name, value))
    })
}

#[test]
fn records_that_seem_meant_become_letters_and_do_not_stop_the_partition() {
    let letters = RUNTIME.block_on(drill(MEANT).run(selective())).unwrap().dead_letters;

    let offsets = Vec::from_iter(letters.iter().map(|letter| letter.record.offset.get()));
    assert_eq!(offsets, Vec::from_iter(0..MEANT.len() as u64));
    assert!(letters[0].reason.contains(r#"header "type" is "\"created\"""#), "{letters:?}");
    assert!(letters[0].reason.contains(r#"the one with header "type" = "created""#), "{letters:?}");
}

#[test]
fn other_types_absent_types_and_tombstones_are_skipped() {
    let drill =
        drill(NOT_MEANT).send_raw("events", None, None).header("ce_messageType", FIELDS[4].1);
    let report = RUNTIME.block_on(drill.run(selective())).unwrap();

    assert!(report.dead_letters.is_empty(), "{:?}", report.dead_letters);
    assert_eq!(report.handler_calls, 0);
}

#[test]
fn handler_without_a_condition_still_gets_what_no_other_selects() {
    let service = selective().on(Topic::raw("events"), ignore);
    let report = RUNTIME.block_on(drill(MEANT).run(service)).unwrap();
    assert_eq!((report.dead_letters.len(), report.revocations), (0, MEANT.len()));
}

#[test]
fn record_that_seems_meant_is_skipped_and_reported_where_no_letter_can_be_stored() {
    let Some(without_letters) = bills_pipeline(1) else { return };
    let Some(without_database) = bills_pipeline(1) else { return };
    let topic = |pipeline: &Pipeline| {
        pipeline.produce(0, &[r#"{"type": ["created"]}"#, r#"{"type": "created"}"#]);
        Topic::raw(&pipeline.name).when_field("type", "created")
    };

    let service =
        without_letters.service::<postgres::Tx>(&[("TENURE_DEAD_LETTERS_IN_A_ROW", "0"), VALUES]);
    let _first = start(service.on(topic(&without_letters), ignore));
    let _second =
        start(without_database.service::<NoTx>(&[VALUES]).on(topic(&without_database), ignore));

    for pipeline in [&without_letters, &without_database] {
        let why = pipeline.why_shows("seemed meant for a handler");
        assert!(why.contains(r#"field "type" is ["created"]"#), "{why}");
    }
    without_letters.db.reaches("SELECT next_offset FROM tenure_fence", "2");
}

#[test]
fn log_and_why_show_examples_when_everything_is_skipped_unless_reasons_are_withheld() {
    for reasons in ["on", "off"] {
        let Some(pipeline) = bills_pipeline(1) else { return };
        for number in 0..40 {
            pipeline.send(0, "key", Some(&format!(r#"{{"kind": "secret-{}"}}"#, number / 2)));
        }
        pipeline.flush();

        let mut command = Command::new(env!("CARGO_BIN_EXE_amount-service"));
        command
            .envs(pipeline.variables())
            .env("TOPIC", &pipeline.name)
            .env("KIND", "order")
            .envs([VALUES]);
        let process = Process::spawn("amounts", command.env("TENURE_REPORT_REASONS", reasons));
        let why = pipeline.why_shows("no handler has selected any of the last 40 records");
        assert_eq!(why.contains(r#"field "kind" is "secret-19""#), reasons == "on", "{why}");

        process.terminate();
        process.wait_for_line(|line| line.contains("shutting down"), TIMEOUT).unwrap();
        let mut examples = process.lines();
        examples.retain(|line| line.contains("skipped a record"));
        assert_eq!(examples.len(), 5, "{examples:?}");
        assert_eq!(examples[4].contains("secret-4"), reasons == "on", "{examples:?}");
    }
}
