use std::sync::atomic::{AtomicU16, Ordering};

use axum::http::StatusCode;
use axum::routing::get;
use tenure::testing::Drill;

use super::*;

const RESPONSE: &str = r#"{"schema": "{\"type\": \"record\", \"name\": \"Order\", \"fields\": [{\"name\": \"customer\", \"type\": \"string\"}, {\"name\": \"cents\", \"type\": \"long\"}]}"}"#;

/// Schema 1, the string `c3` and the number 21.
const ORDER: &[u8] = b"\0\0\0\0\x01\x04c3\x2a";

#[tokio::test]
async fn failing_registry_makes_no_dead_letter_but_an_invalid_record_does() {
    static STATUS: AtomicU16 = AtomicU16::new(0);
    let respond = async || (StatusCode::from_u16(STATUS.load(Ordering::SeqCst)).unwrap(), RESPONSE);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = connect(format!("http://{}", listener.local_addr().unwrap()));
    let router = axum::Router::new().route("/schemas/ids/1", get(respond));
    tokio::spawn(axum::serve(listener, router).into_future());

    let drill = Drill::new("sqlite::memory:").send("orders", "a", ORDER).send("orders", "b", "{}");
    let drill = drill.expect("SELECT * FROM bills", "c3|21");
    let run = async |status| {
        STATUS.store(status, Ordering::SeqCst);
        drill.clone().run(service(Settings::new("billing")?, Arc::clone(&registry))).await
    };

    for status in [503, 401] {
        let report = run(status).await.unwrap_err().to_string();
        assert!(
            report.contains("the decoder failed") && !report.contains("dead letter"),
            "{report}"
        );
    }
    assert_eq!(run(200).await.unwrap().dead_letters.len(), 1);
}
