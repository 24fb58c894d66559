//! The forms in which an application passes handlers, topics and messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tenure::postgres_sqlx;
use tenure::postgres_sqlx::sqlx::{self, Acquire, PgConnection, PgTransaction};
use tenure::prelude::*;
use tenure::sqlite::Tx;
use tenure::testing::{Drill, MessageBuilder, run_callbacks};
use tenure_harness::cluster::block_on;
use tenure_harness::pipeline::{Database, Dialect};

const INSERT: &str = "INSERT INTO bills VALUES (1)";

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

#[test]
fn sqlx_takes_the_transaction_in_each_of_its_forms() {
    async fn on_connection(connection: &mut PgConnection) -> sqlx::Result<()> {
        sqlx::query(INSERT).execute(connection).await.map(drop)
    }
    async fn on_transaction(tx: &mut PgTransaction<'_>) -> sqlx::Result<()> {
        sqlx::query(INSERT).execute(&mut **tx).await.map(drop)
    }
    async fn bill(_: Message<u8>, tx: &mut postgres_sqlx::Tx) -> Result<()> {
        on_connection(tx).await?;
        on_transaction(tx).await?;
        on_connection(Acquire::acquire(&mut *tx).await?).await?;

        let mut savepoint = tx.begin().await?;
        on_transaction(&mut savepoint).await?;
        savepoint.rollback().await?;

        let (count,): (i64,) =
            sqlx::query_as("SELECT count(*) FROM bills").fetch_one(tx.as_mut()).await?;
        anyhow::ensure!(count == 3);
        Ok(())
    }
    let Some(db) = Database::new(Dialect::Postgres) else { return };

    drill(&db, sqlx_service().on("orders", bill)).unwrap();

    assert_eq!(db.sql("SELECT count(*) FROM bills"), "3");
}

#[test]
fn write_after_a_failed_nested_begin_of_sqlx_does_not_commit() {
    async fn ignore_errors(_: Message<u8>, tx: &mut postgres_sqlx::Tx) -> Result<()> {
        drop(sqlx::query("SELECT 1 / 0").execute(tx.as_mut()).await);
        drop(tx.begin().await);
        for _ in 0..3 {
            drop(sqlx::query(INSERT).execute(tx.as_mut()).await);
        }
        Ok(())
    }
    let Some(db) = Database::new(Dialect::Postgres) else { return };

    drill(&db, sqlx_service().on("orders", ignore_errors)).unwrap_err();

    assert_eq!(db.sql("SELECT count(*) FROM bills"), "0");
}

fn sqlx_service() -> Service<postgres_sqlx::Tx> {
    Service::new(Settings::new("billing").unwrap()).schema("CREATE TABLE bills (id int)")
}

fn drill(db: &Database, service: Service<postgres_sqlx::Tx>) -> Result<()> {
    block_on(Box::pin(Drill::new(&db.url).send("orders", "key", "1").run(service))).map(drop)
}
