//! `examples/notifier`, and the manual's recipe for its letters.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure_harness::pipeline::{Pipeline, TIMEOUT, eventually};
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{kafka, repository, require};
use tokio::net::TcpListener;

use crate::embedded::{RUNTIME, bills_pipeline};

/// The body and the idempotency key of each request.
type Requests = Arc<Mutex<Vec<(String, String)>>>;

/// Responds to the first request with an outage, and to the third with a refusal. Returns its URL.
fn serve_api(requests: Requests) -> String {
    let receive = async move |headers: HeaderMap, body: String| {
        let mut requests = requests.lock().unwrap();
        requests.push((body, headers["Idempotency-Key"].to_str().unwrap().to_owned()));
        match requests.len() {
            1 => StatusCode::SERVICE_UNAVAILABLE,
            3 => StatusCode::UNPROCESSABLE_ENTITY,
            _ => StatusCode::OK,
        }
    };

    let listener = RUNTIME.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    RUNTIME.spawn(axum::serve(listener, Router::new().route("/", post(receive))).into_future());
    url
}

fn run(pipeline: &Pipeline, url: &str, arguments: &[&str]) -> Process {
    let mut program = Package::shared().unwrap().python();
    program.arg(repository().join("examples/notifier/notifier.py")).args(arguments);
    program.envs(pipeline.variables()).env_remove("DATABASE_URL");
    Process::spawn("notifier", program.env("MAILS_TOPIC", &pipeline.name).env("API_URL", url))
}

#[test]
fn notifier_repeats_a_call_and_retries_a_letter_under_the_original_key() {
    let Some(_) = require(Package::shared()) else { return };
    let Some(pipeline) = bills_pipeline(1) else { return };
    let letters = format!("{}.dead", pipeline.name);
    for topic in [&letters, &format!("dead-again.{}", pipeline.name)] {
        pipeline.kafka.create_topic(topic, 1);
    }

    // Earlier letters that no fix can decode exceed the default limit of letters in a row.
    let producer: BaseProducer = pipeline.kafka.client_config().create().unwrap();
    for _ in 0..12 {
        kafka::send(&producer, BaseRecord::to(&letters).payload(b"{".as_slice()));
    }
    producer.flush(TIMEOUT).unwrap();
    pipeline.produce(0, &[r#"{"to":"ann"}"#, r#"{"to":"bob"}"#, r#"{"to":"eve"}"#]);

    let requests = Requests::default();
    let url = serve_api(Arc::clone(&requests));
    let await_requests =
        |count| eventually(|| requests.lock().unwrap().clone(), |all| all.len() == count);

    let _service = run(&pipeline, &url, &[]);
    await_requests(4);
    let _retry = run(&pipeline, &url, &["retry"]);
    let all = await_requests(5);

    assert_eq!([&all[1], &all[4]], [&all[0], &all[2]]);
    assert!(all[2].0.contains("bob") && all[2].1.ends_with("/0/1"), "{all:?}");
}
