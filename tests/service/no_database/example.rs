//! `examples/notifier`, and the retry of its letter.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use tenure_harness::pipeline::{Pipeline, eventually};
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{repository, require};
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

fn run(pipeline: &Pipeline, url: &str) -> Process {
    let mut program = Package::shared().unwrap().python();
    program.arg(repository().join("examples/notifier/notifier.py"));
    program.envs(pipeline.variables()).env_remove("DATABASE_URL");
    Process::spawn("notifier", program.env("MAILS_TOPIC", &pipeline.name).env("API_URL", url))
}

#[test]
fn notifier_repeats_a_call_and_retries_a_letter_under_the_original_key() {
    let Some(_) = require(Package::shared()) else { return };
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.kafka.create_topic(&format!("{}.dead", pipeline.name), 1);
    pipeline.produce(0, &[r#"{"to":"ann"}"#, r#"{"to":"bob"}"#, r#"{"to":"eve"}"#]);

    let requests = Requests::default();
    let url = serve_api(Arc::clone(&requests));
    let await_requests =
        |count| eventually(|| requests.lock().unwrap().clone(), |all| all.len() == count);

    let _service = run(&pipeline, &url);
    await_requests(4);
    pipeline.operate("letters retry @ --all");
    let all = await_requests(5);

    assert_eq!([&all[1], &all[4]], [&all[0], &all[2]]);
    assert!(all[2].0.contains("bob") && all[2].1.ends_with("/0/1"), "{all:?}");
}
