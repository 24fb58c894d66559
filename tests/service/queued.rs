//! What is particular to the queued writes of `postgres::Tx`. The contract covers the rest.

use tenure::postgres::Tx;
use tenure::postgres::tokio_postgres::types::private::BytesMut;
use tenure::postgres::tokio_postgres::types::{IsNull, ToSql, Type, accepts, to_sql_checked};
use tenure::prelude::*;
use tenure::sdk::sink::BoxError;
use tenure::testing::{Drill, Report};
use tenure::{Handler, Publish};
use tenure_harness::pipeline::Database;

use crate::embedded::{BILLS, RUNTIME, bills_database};

const INSERT: &str = "INSERT INTO bills VALUES ($1)";
const VIOLATION: &str = "INSERT INTO bills VALUES (1 / ($1::bigint - $1))";

fn drill<H>(db: &Database, handler: H) -> Result<Report>
where
    H: for<'a> Handler<'a, Message<i64>, Tx, (), ()>,
{
    let service = Service::new(Settings::new("billing").unwrap()).publishes("invoices");
    RUNTIME.block_on(Drill::new(&db.url).send("orders", "", "1").run(service.on("orders", handler)))
}

#[test]
fn later_statements_savepoints_and_the_client_see_the_writes() {
    async fn bill(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        let count = "SELECT count(*) FROM bills";
        tx.queue(INSERT, &[&1_i64]).await?;
        assert_eq!(tx.query(count, &[]).await?[0].get::<_, i64>(0), 1);

        tx.queue(INSERT, &[&2_i64]).await?;
        tx.execute("SAVEPOINT draft", &[]).await?;
        tx.queue(INSERT, &[&3_i64]).await?;
        tx.execute("ROLLBACK TO draft", &[]).await?;

        // More writes than may be in flight, and a response that is larger than any buffer.
        for _ in 0..3000 {
            tx.queue(INSERT, &[&None::<i64>]).await?;
        }
        tx.queue("SELECT repeat('x', 1000) FROM generate_series(1, 5000)", &[]).await?;
        assert_eq!(tx.client().query_one(count, &[]).await?.get::<_, i64>(0), 3002);

        tx.queue("DELETE FROM bills WHERE cents IS NULL", &[]).await?;
        Ok(tx.publish("invoices", "key", &1).await?)
    }
    let Some(db) = bills_database() else { return };

    assert_eq!(drill(&db, bill).unwrap().published.len(), 1);
    assert_eq!(db.sql(BILLS), "1 2");
}

#[test]
fn handler_can_neither_catch_a_failure_nor_reject_it_by_mistake() {
    async fn catches(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        tx.execute("SAVEPOINT draft", &[]).await?;
        tx.queue(VIOLATION, &[&1_i64]).await?;
        tx.client().batch_execute("ROLLBACK TO draft; INSERT INTO bills VALUES (1)").await?;
        Ok(())
    }
    async fn rejects(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        tx.queue(VIOLATION, &[&1_i64]).await?;
        tx.execute(INSERT, &[&1_i64]).await.map(drop).map_err(reject)
    }
    let Some(db) = bills_database() else { return };

    for error in [drill(&db, catches), drill(&db, rejects)].map(Result::unwrap_err) {
        let text = error.to_string();
        assert!(text.contains("a queued write failed") && text.contains("by zero"), "{text}");
    }
    assert_eq!(db.sql(BILLS), "");
}

#[derive(Debug)]
struct TooLarge;

impl ToSql for TooLarge {
    fn to_sql(&self, _: &Type, _: &mut BytesMut) -> Result<IsNull, BoxError> {
        Err("the amount is too large".into())
    }

    accepts!(INT8);
    to_sql_checked!();
}

#[test]
fn value_that_cannot_be_encoded_is_a_rejection_and_a_wrong_type_or_count_is_not() {
    async fn overflows(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        Ok(tx.queue_or_reject(INSERT, &[&TooLarge]).await?)
    }
    async fn wrong_type(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        Ok(tx.queue_or_reject(INSERT, &[&"one"]).await?)
    }
    async fn wrong_count(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        Ok(tx.queue_or_reject(INSERT, &[&1_i64, &2_i64]).await?)
    }
    let Some(db) = bills_database() else { return };

    assert_eq!(drill(&db, overflows).unwrap().dead_letters.len(), 1);
    assert!(drill(&db, wrong_type).unwrap_err().to_string().contains("int8"));
    assert!(drill(&db, wrong_count).unwrap_err().to_string().contains("expected 1 parameters"));
}
