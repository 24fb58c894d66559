//! A message must not undo others of its shared transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use tenure::postgres_sqlx::Tx;
use tenure::postgres_sqlx::sqlx::{self, Connection};
use tenure::prelude::*;

use crate::embedded::{BILLS, Embed, bills_pipeline, start};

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
