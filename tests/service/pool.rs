//! A service on the application's pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tenure::postgres_sqlx::sqlx::postgres::PgPoolOptions;
use tenure::postgres_sqlx::{PostgresSettings, SqlxSink, Tx};
use tenure::prelude::*;
use tenure_harness::pipeline::driver::PARALLEL;
use tokio::sync::RwLock;

use crate::drill::bill_with_sqlx;
use crate::embedded::{Embed, RUNTIME, bills_pipeline, eventually, start};

const PARTITION_COUNT: u16 = 8;

/// Counts the calls of the handler, and blocks them while the test holds the lock.
#[derive(Default)]
struct Gate {
    call_count: AtomicUsize,
    lock: RwLock<()>,
}

async fn blocked(cents: Message<i64>, tx: &mut Tx, gate: Arc<Gate>) -> Result<()> {
    gate.call_count.fetch_add(1, Ordering::SeqCst);
    drop(gate.lock.read().await);
    bill_with_sqlx(cents, tx).await
}

pub(crate) fn sink_over_pool(url: &str, size: u32) -> SqlxSink {
    RUNTIME.block_on(async {
        let pool = PgPoolOptions::new().max_connections(size).connect(url).await.unwrap();
        SqlxSink::over(pool, PostgresSettings::default()).await.unwrap()
    })
}

#[test]
fn service_uses_half_of_the_applications_pool_unless_its_share_is_set() {
    let Some(pipeline) = bills_pipeline(PARTITION_COUNT) else { return };
    let sink = sink_over_pool(&pipeline.db.url, 8);

    // Of each share, one connection is for Tenure's queries. With a pattern, another remains for other topics.
    let name = &pipeline.name;
    let pattern = &format!("^{name}$");
    for (topic, setting, call_count) in
        [(name, "2", 1), (name, "", 3), (name, "16", 7), (pattern, "", 2)]
    {
        for partition in 0..PARTITION_COUNT {
            pipeline.produce(partition.into(), &["1"]);
        }

        let gate = Arc::new(Gate::default());
        let closed = gate.lock.blocking_write();
        let service =
            pipeline.service(&[PARALLEL, ("TENURE_CONNECTIONS_MAX", setting)]).sink(sink.clone());
        let running = start(service.with_state(Arc::clone(&gate)).on(topic, blocked));

        // Calls beyond the limit get time to start.
        eventually(|| gate.call_count.load(Ordering::SeqCst), |count| *count >= call_count);
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(gate.call_count.load(Ordering::SeqCst), call_count, "with {setting:?}");

        drop(closed);
        pipeline.db.reaches("SELECT count(*) FROM bills", &PARTITION_COUNT.to_string());
        running.stop();
        pipeline.db.sql("DELETE FROM bills");
    }
}
