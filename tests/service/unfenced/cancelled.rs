//! A conflict cancels the other transactions of its topic, which must not hide what their handlers have done.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use tenure::postgres::Tx;
use tenure::prelude::*;

use super::metric_reaches;
use crate::embedded::{BILLS, Embed, bills_pipeline, start};

type Seen = Arc<Mutex<BTreeSet<i64>>>;

async fn bill(cents: Message<i64>, tx: &mut Tx, seen: Seen) -> Result<()> {
    let is_first_attempt = seen.lock().unwrap().insert(*cents);
    match *cents {
        1 if is_first_attempt => {
            tx.client().batch_execute("ROLLBACK; INSERT INTO bills VALUES (1)").await?;
            std::future::pending::<()>().await;
        }
        2 if is_first_attempt => {
            tx.execute("DO $$ BEGIN RAISE deadlock_detected; END $$", &[]).await?;
        }
        _ => {}
    }

    tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
    Ok(())
}

#[test]
fn attempt_that_a_conflict_cancels_is_reported() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let topic = Topic::json(pipeline.name.as_str()).share_transactions(true);
    let _running = start(pipeline.service::<Tx>(&[]).with_state(Seen::default()).on(topic, bill));

    pipeline.produce(0, &["1"]);
    pipeline.db.reaches("SELECT count(*) > 0 FROM bills", "t");
    pipeline.produce(1, &["2"]);

    pipeline.db.reaches(BILLS, "1 1 2");
    metric_reaches(&pipeline, "unfenced_attempts", 1);
}
