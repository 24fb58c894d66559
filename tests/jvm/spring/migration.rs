//! A rolling deployment that replaces `@KafkaListener` with `@TenureListener`.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use tenure_harness::pipeline::{Database, TIMEOUT, eventually, get};
use tenure_harness::servers::free_port;

use super::billing::{BY_KAFKA, BY_TENURE, Billing, numbers};

const ROUND_PAUSE: Duration = Duration::from_millis(250);
const ROUND_RECORDS: u32 = 6;

#[test]
fn rolling_migration_from_spring_kafka_neither_loses_nor_repeats_a_record() {
    let Some(billing) = Database::postgres("").and_then(Billing::new) else { return };
    let db = &billing.pipeline.db;
    let kafka_group = format!("billing.kafka-group={}", billing.pipeline.name);
    let old_release =
        [&kafka_group, "tenure.auto-startup=false", "spring.main.web-application-type=none"];
    let mut old = billing.start(&old_release);

    let count =
        |rows: &str| db.sql(&format!("SELECT count(*) FROM {rows}")).parse::<u32>().unwrap();
    let (_new, total) = under_load(&billing, || {
        eventually(|| count(BY_KAFKA), |rows| *rows > 0);

        let port = free_port();
        let listen = format!("server.port={port}");
        let new_release =
            [&listen, "server.address=127.0.0.1", "tenure.service.settling-period=2s"];
        let new = billing.start(&new_release);
        let health = || get(&format!("127.0.0.1:{port}"), "/actuator/health");
        eventually(health, |response| response.contains(r#""tenure":{"status":"UP""#));

        // The new release is ready, and waits while the old one continues.
        let before = count(BY_KAFKA);
        eventually(|| count(BY_KAFKA), |rows| *rows > before + 12 * ROUND_RECORDS);
        assert_eq!(count(BY_TENURE), 0);

        old.0.terminate();
        assert!(old.0.wait(TIMEOUT).is_some(), "the old release did not stop");
        eventually(|| count(BY_TENURE), |rows| *rows > 0);
        new
    });

    db.reaches("SELECT count(DISTINCT order_number) FROM bill", &total.to_string());
    let stored =
        |rows: &str| numbers(&db.rows(&format!("SELECT order_number FROM {rows} ORDER BY 1")));
    assert_eq!(stored("bill"), Vec::from_iter(0..total));

    let taken_over = stored(BY_TENURE);
    assert_eq!(billing.published(taken_over.len()), taken_over);
}

/// Also returns the number of orders that were sent.
fn under_load<T>(billing: &Billing, work: impl FnOnce() -> T) -> (T, u32) {
    thread::scope(|scope| {
        let (running, has_ended) = mpsc::channel::<()>();
        let load = scope.spawn(move || {
            let mut total = 0;
            while has_ended.recv_timeout(ROUND_PAUSE) == Err(RecvTimeoutError::Timeout) {
                billing.send(total..total + ROUND_RECORDS);
                total += ROUND_RECORDS;
            }
            total
        });

        let result = work();
        drop(running);
        (result, load.join().unwrap())
    })
}
