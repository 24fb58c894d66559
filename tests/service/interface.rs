//! The forms in which an application passes handlers, topics and messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tenure::prelude::*;
use tenure::sqlite::Tx;
use tenure::testing::{Drill, MessageBuilder, run_callbacks};

#[tokio::test]
async fn closure_uses_captured_state_and_the_transaction() {
    let topic = String::from("orders");
    let region = String::from("north");
    let bill = tenure::closure(async move |cents: Message<i64>, tx: &mut Tx| {
        tx.execute("INSERT INTO bills VALUES (?1, ?2)", (region.clone(), *cents)).await?;
        Ok(())
    });
    let service = Service::new(Settings::new("billing").unwrap())
        .schema("CREATE TABLE bills (region text, cents int)")
        .on(&topic, bill);

    let drill = Drill::new("sqlite::memory:").send(&topic, "k", "5").send(&topic, "k", "7");
    drill.expect("SELECT * FROM bills", "north|5\nnorth|7").run(service).await.unwrap();
}

#[test]
fn built_message_has_its_fields() {
    let builder = MessageBuilder::new("orders").key("k").payload("5").header("type", "created");
    let message = builder.position(2, 41).timestamp_ms(9).attempt(3).build_with(5, "rate");

    assert_eq!((*message, *message.before(), message.attempt()), (5, "rate", 3));
    assert_eq!(message.key().unwrap(), b"k");
    assert_eq!(message.payload().unwrap(), b"5");
    assert_eq!(message.header("type").unwrap(), b"created");
    assert_eq!(message.record().timestamp_ms, Some(9));
    assert!(message.idempotency_key().ends_with("/2/41"));
}

#[tokio::test]
async fn callback_of_a_built_message_runs_once_on_request() {
    let message = Message::new(5);
    let count = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&count);
    message.clone().after_commit(async move {
        counted.fetch_add(1, Ordering::Relaxed);
        Ok(())
    });
    assert_eq!(count.load(Ordering::Relaxed), 0);

    run_callbacks(&message).await.unwrap();
    run_callbacks(&message).await.unwrap();

    assert_eq!(count.load(Ordering::Relaxed), 1);
}
