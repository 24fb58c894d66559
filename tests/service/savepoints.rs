//! A message must neither undo nor commit others of its shared transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::FutureExt;
use tenure::mysql;
use tenure::postgres_sqlx::Tx;
use tenure::postgres_sqlx::sqlx::{self, Connection};
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Dialect, Pipeline};

use crate::embedded::{BILLS, Embed, SCHEMA, bills_pipeline, start};

/// sqlx keeps a savepoint that it has rolled back to. A later cancelled `commit` releases its own, and returns to that one.
async fn bill(cents: Message<i64>, tx: &mut Tx, has_cancelled: Arc<AtomicBool>) -> Result<()> {
    let nested = tx.connection().begin().await?;
    if *cents == 5 && !has_cancelled.swap(true, Ordering::Relaxed) {
        drop(nested.commit().now_or_never());
    } else {
        nested.rollback().await?;
    }

    tx.execute(sqlx::query("INSERT INTO bills VALUES ($1)").bind(*cents)).await?;
    Ok(())
}

#[test]
fn cancelled_nested_commit_of_sqlx_loses_no_row_of_an_earlier_message() {
    for amounts in [&["1", "2", "3", "4", "5"][..], &["1", "2", "3", "4", "5", "6"]] {
        let Some(pipeline) = bills_pipeline(1) else { return };
        pipeline.produce(0, amounts);

        let topic = Topic::json(pipeline.name.as_str()).share_transactions(true);
        let service = pipeline.service::<Tx>(&[]).with_state(Arc::<AtomicBool>::default());
        let _running = start(service.on(topic, bill));

        pipeline.db.reaches("SELECT max(cents) FROM bills", amounts.last().unwrap());
        assert_eq!(pipeline.db.sql(BILLS), amounts.join(" "));
    }
}

/// What a handler does with the error of `connection`.
#[derive(Clone, Copy, Debug)]
enum Reaction {
    Return,
    Ignore,
    Reject,
    Unwrap,
}

/// At 3, it cancels a `begin` once, after which sqlx sends `COMMIT` for the enclosing savepoint.
async fn bill_in_mysql(
    cents: Message<i64>,
    tx: &mut mysql::Tx,
    state: Arc<(Reaction, AtomicBool)>,
) -> Result<()> {
    let (reaction, has_cancelled) = &*state;
    if *cents == 3 {
        let connection = match (tx.connection(), reaction) {
            (Err(_), Reaction::Ignore) => return Ok(()),
            (Err(error), Reaction::Reject) => return Err(reject(error.to_string())),
            (result, Reaction::Unwrap) => result.unwrap(),
            (result, _) => result?,
        };

        let mut nested = connection.begin().await?;
        if !has_cancelled.swap(true, Ordering::Relaxed) {
            drop(nested.begin().now_or_never());
        }
        nested.commit().await?;
    }

    tx.execute(sqlx::query("INSERT INTO bills VALUES (?)").bind(*cents)).await?;
    Ok(())
}

#[test]
fn cancelled_nested_begin_on_mysql_commits_no_row_of_an_earlier_message() {
    for reaction in [Reaction::Return, Reaction::Ignore, Reaction::Reject, Reaction::Unwrap] {
        let Some(db) = Database::new(Dialect::Mysql) else { return };
        let Some(pipeline) = Pipeline::new(db, 1) else { return };
        pipeline.db.sql(SCHEMA);
        pipeline.produce(0, &["1", "2", "3", "4", "5"]);

        let topic = Topic::json(pipeline.name.as_str()).share_transactions(true);
        let state = Arc::new((reaction, AtomicBool::default()));
        let _running = start(pipeline.service(&[]).with_state(state).on(topic, bill_in_mysql));

        pipeline.db.reaches("SELECT max(cents) FROM bills", "5");
        assert_eq!(pipeline.db.sql(BILLS), "1 2 3 4 5", "{reaction:?}");
    }
}

#[test]
fn handler_on_mysql_that_returns_the_timeout_of_a_nested_begin_is_not_parked() {
    async fn time_out(
        cents: Message<i64>,
        tx: &mut mysql::Tx,
        calls: Arc<AtomicUsize>,
    ) -> Result<()> {
        tx.execute(sqlx::query("INSERT INTO bills VALUES (?)").bind(*cents)).await?;
        if calls.fetch_add(1, Ordering::Relaxed) < 5 {
            drop(tx.connection()?.begin().now_or_never());
            anyhow::bail!("timed out");
        }
        Ok(())
    }

    let Some(db) = Database::new(Dialect::Mysql) else { return };
    let Some(pipeline) = Pipeline::new(db, 1) else { return };
    pipeline.db.sql(SCHEMA);
    pipeline.produce(0, &["1"]);

    let service = pipeline.service(&[]).with_state(Arc::default());
    let _running = start(service.on(&*pipeline.name, time_out));
    pipeline.db.reaches(BILLS, "1");
}
