//! What `publish` accepts arrives as the same value. PostgreSQL's JSON parser is the independent reader.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tenure::postgres::Tx;
use tenure::postgres_sqlx;
use tenure::prelude::*;
use tenure::sdk::sink::SinkError;
use tenure::testing::Drill;
use tenure_harness::pipeline::{Database, Output};
use tracing_subscriber::prelude::*;

use super::{failure, install_outbox};
use crate::embedded::{Embed, TRACEPARENT, bills_database, bills_pipeline, start};

const VALUES: &str = "SELECT convert_from(record_value, 'UTF8') FROM tenure_outbox ORDER BY id";

fn encode(value: &impl Serialize) -> Result<String, SinkError> {
    let record = OutputRecord::new("invoices").json(value)?;
    Ok(String::from_utf8(record.value.unwrap()).unwrap())
}

/// The text that PostgreSQL reads at `path`.
fn read(db: &Database, json: &str, path: &str) -> String {
    db.sql(&format!("SELECT $json${json}$json$::json #>> '{{{path}}}'"))
}

#[test]
fn forwarded_floats_arrive_unchanged_even_if_they_are_not_finite() {
    #[derive(Deserialize, Serialize)]
    struct Reading {
        ratio: f64,
        single: Option<f32>,
    }
    async fn forward(reading: Message<Reading>, tx: &mut Tx, topic: Arc<str>) -> Result<()> {
        Ok(tx.publish(&topic, "key", reading.value()).await?)
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let numbers = ["Infinity", "-Infinity", "NaN", "0.1", "-0.0"];
    for number in numbers {
        pipeline.produce(0, &[&format!(r#"{{"ratio": {number}, "single": {number}}}"#)]);
    }
    let service =
        pipeline.service(&[]).publishes(&output.topic).with_state(Arc::from(&*output.topic));
    let _running = start(service.on(&*pipeline.name, forward));

    for (json, number) in output.values(numbers.len()).split(' ').zip(numbers) {
        let field = |name| format!("('{json}'::json ->> '{name}')");
        let (ratio, single) = (field("ratio"), field("single"));
        assert_eq!(
            pipeline.db.sql(&format!("SELECT {ratio}::float8, {single}::float4")),
            pipeline.db.sql(&format!("SELECT '{number}'::float8, '{number}'::float4")),
        );
    }
}

#[test]
fn every_shape_of_serde_is_read_back() {
    #[derive(Serialize)]
    struct Newtype(f64);
    #[derive(Serialize)]
    struct Pair(u8, f64);
    #[derive(Serialize)]
    enum External {
        Newtype(f32),
        Tuple(u8, f64),
        Struct { x: f64 },
    }
    #[derive(Serialize)]
    #[serde(tag = "type")]
    enum Internal {
        Struct { x: f64 },
    }
    #[derive(Serialize)]
    struct Flat {
        #[serde(flatten)]
        rest: BTreeMap<&'static str, f64>,
    }

    let Some(db) = bills_database() else { return };
    let x = f64::INFINITY;
    let raw = RawValue::from_string(r#"{"x": 1.10}"#.into()).unwrap();
    for (json, path, expected) in [
        (encode(&x), "", "Infinity"),
        (encode(&Some(Some(x))), "", "Infinity"),
        (encode(&vec![x]), "0", "Infinity"),
        (encode(&(1, x)), "1", "Infinity"),
        (encode(&Newtype(x)), "", "Infinity"),
        (encode(&Pair(1, x)), "1", "Infinity"),
        (encode(&External::Newtype(f32::NAN)), "Newtype", "NaN"),
        (encode(&External::Tuple(1, -x)), "Tuple,1", "-Infinity"),
        (encode(&External::Struct { x }), "Struct,x", "Infinity"),
        (encode(&Internal::Struct { x }), "x", "Infinity"),
        (encode(&Flat { rest: [("x", x)].into() }), "x", "Infinity"),
        (encode(&BTreeMap::from([(-7, x)])), "-7", "Infinity"),
        (encode(&[u128::MAX]), "0", &u128::MAX.to_string()),
        (encode(&[i128::MIN]), "0", &i128::MIN.to_string()),
        (encode(&[0.1_f32]), "0", "0.1"),
        (encode(&[5e-324]), "0", "5e-324"),
        (encode(&["\"\\\u{1}ü😀"]), "0", "\"\\\u{1}ü😀"),
        (encode(&raw), "x", "1.10"),
    ] {
        let json = json.unwrap();
        assert_eq!(read(&db, &json, path), expected, "{json}");
    }
}

#[test]
fn members_that_share_a_name_are_refused() {
    #[derive(Serialize)]
    struct Flat {
        id: u8,
        #[serde(flatten)]
        rest: Value,
    }
    #[derive(Serialize)]
    struct Card {
        r#type: &'static str,
    }
    #[derive(Serialize)]
    #[serde(tag = "type")]
    enum Payment {
        Card(Card),
    }
    #[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
    #[serde(untagged)]
    enum Key {
        Number(u8),
        Text(&'static str),
    }

    for (encoded, name) in [
        (encode(&[Flat { id: 1, rest: json!({"id": 2}) }]), "id"),
        (encode(&Payment::Card(Card { r#type: "debit" })), "type"),
        (encode(&BTreeMap::from([(Key::Number(1), 1), (Key::Text("1"), 2)])), "1"),
    ] {
        let Err(SinkError::Rejected(cause)) = encoded else { panic!("{encoded:?}") };
        assert!(cause.to_string().contains(&format!("named \"{name}\"")), "{cause}");
    }
    assert_eq!(
        encode(&Flat { id: 1, rest: json!({"a": {"id": 2}}) }).unwrap(),
        r#"{"id":1,"a":{"id":2}}"#
    );
}

#[test]
fn some_null_is_refused_unless_it_is_a_member_that_could_be_absent() {
    #[derive(Serialize)]
    struct Patch {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<Option<u8>>,
    }

    for encoded in [encode(&Some(None::<u8>)), encode(&[Some(())]), encode(&(Some(Value::Null),))] {
        assert!(matches!(encoded, Err(SinkError::Rejected(_))), "{encoded:?}");
    }
    let patches = [Patch { note: None }, Patch { note: Some(None) }];
    assert_eq!(encode(&patches).unwrap(), r#"[{},{"note":null}]"#);
    assert_eq!(encode(&Some([None::<u8>])).unwrap(), "[null]");
}

#[test]
fn header_name_that_the_database_cannot_store_is_refused() {
    let Some(db) = Database::postgres("ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0") else {
        return;
    };
    install_outbox(&db);
    let publish = |name| OutputRecord::new("invoices").header(name, "").to_sql("billing");

    assert_eq!([failure(&db, &publish("a\0b")), failure(&db, &publish("€"))], ["22021", "22P05"]);
    db.sql(&publish("größe"));
    assert_eq!(db.sql("SELECT header_names[1] FROM tenure_outbox"), "größe");
}

#[test]
fn json_text_and_its_headers_are_stored_as_written() {
    const JSON: &str = r#"{"$type":"Refund", "id": 1e3, "note": "\u0000"}"#;
    let Some(db) = bills_database() else { return };
    install_outbox(&db);
    let call = "SELECT tenure_publish_json_text('billing', 'invoices', 'key'";

    db.sql(&format!(r#"{call}, '{JSON}', '{{"type": "a", "id": null, "type": "b"}}')"#));
    assert_eq!(db.sql(VALUES), JSON);
    assert_eq!(
        db.sql("SELECT name, encode(bytes, 'escape') FROM tenure_outbox, unnest(header_names, header_values) AS h (name, bytes)"),
        "type|a id|NULL type|b"
    );

    assert_eq!(failure(&db, &format!("{call}, '{{broken')")), "22P02");
    db.sql(&format!(
        "DELETE FROM tenure_outbox; {call}, NULL); {call}, json_build_object('bb', 1, 'a', 2))"
    ));
    assert_eq!(db.rows(VALUES), ["NULL", r#"{"bb" : 1, "a" : 2}"#]);
}

/// A driver encodes a parameter by the type that the server infers, so an overload for text would break its callers.
#[test]
fn released_calls_resolve_as_before_whichever_release_has_installed_the_functions_last() {
    let Some(db) = bills_database() else { return };
    install_outbox(&db);

    for script in ["", super::OUTBOX_0_1_3, tenure_sink_postgres::tables::OUTBOX] {
        db.sql(&format!(
            "{script}
            DELETE FROM tenure_outbox; DEALLOCATE ALL;
            GRANT EXECUTE ON FUNCTION tenure_publish, tenure_publish_json TO PUBLIC;
            SELECT tenure_publish_json('billing', 'invoices', 'key', '1');
            SELECT tenure_publish_json('billing', 'invoices', NULL, to_jsonb(2), headers => '{{}}');
            SELECT tenure_publish('billing', 'invoices', NULL, '3');
            PREPARE untyped AS SELECT tenure_publish_json($1, $2, $3, $4, $5)"
        ));
        assert_eq!(db.sql(VALUES), "1 2 3");
        assert_eq!(
            db.sql("SELECT parameter_types FROM pg_prepared_statements"),
            "{text,text,text,jsonb,jsonb}"
        );
    }
}

#[test]
fn published_record_continues_the_trace_unless_it_names_its_own() {
    async fn publish(tx: &mut impl tenure::Publish) -> Result<()> {
        tx.publish("invoices", "key", &1).await?;
        Ok(tx.publish_record(OutputRecord::new("invoices").header("traceparent", "own")).await?)
    }
    async fn buffered(_: Message<u8>, tx: &mut Tx) -> Result<()> {
        publish(tx).await
    }
    async fn with_sqlx(_: Message<u8>, tx: &mut postgres_sqlx::Tx) -> Result<()> {
        publish(tx).await
    }
    async fn as_statement(_: Message<u8>, tx: &mut Tx) -> Result<()> {
        let record = OutputRecord::new("invoices");
        for record in [record.clone(), record.header("traceparent", "own")] {
            tx.execute(&record.to_sql("billing"), &[]).await?;
        }
        Ok(())
    }
    fn service<X: tenure::Transaction>() -> Service<X> {
        Service::new(Settings::new("billing").unwrap()).publishes("invoices")
    }

    let Some(db) = bills_database() else { return };
    // The subscriber belongs to this thread.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // With only one subscriber, a span is disabled for good if a thread without it gets there first.
    let _second = tracing_subscriber::registry().set_default();
    let _log = tracing_subscriber::registry().with(tracing_opentelemetry::layer()).set_default();
    let drill = || {
        let drill = Drill::new(&db.url).send("orders", "", "1");
        drill.header("traceparent", TRACEPARENT).header("tracestate", "vendor=1")
    };

    for report in [
        runtime.block_on(drill().run(service().on("orders", buffered))),
        runtime.block_on(drill().run(service().on("orders", with_sqlx))),
        runtime.block_on(drill().run(service().on("orders", as_statement))),
    ] {
        let published = report.unwrap().published;
        let header = |(name, value): &(String, Option<Vec<u8>>)| {
            format!("{name}={}", String::from_utf8_lossy(value.as_ref().unwrap()))
        };
        let [first, own] =
            [0, 1].map(|at| Vec::from_iter(published[at].headers.iter().map(header)));

        assert_eq!(first, [format!("traceparent={TRACEPARENT}"), "tracestate=vendor=1".into()]);
        assert_eq!(own, ["traceparent=own"]);
    }
}
