//! Services whose handlers take `NoTx`.

use std::env;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tenure::kafka::KafkaSource;
use tenure::prelude::*;
use tenure::{NoTx, postgres};

use crate::drivers::Driver;
use crate::script::{Script, Stage};
use crate::{insert, report, topics};

/// Stands for any other system.
type Store = postgres::Tx;

/// Inserts the row last, because nothing would roll it back.
async fn handle(script: Message<Script>, _: &mut NoTx) -> Result<()> {
    script.run::<Store>(Stage::Handler, None).await?;
    Store::run_outside(&insert(script.record())).await
}

async fn handle_batch(scripts: Vec<Message<Script>>, tx: &mut NoTx) -> Result<()> {
    for script in scripts {
        handle(script, tx).await?;
    }
    Ok(())
}

pub(crate) async fn run_scripts() -> Result<()> {
    let mut service = Service::from_env(&env::var("GROUP")?)?;
    for topic in topics::<Store>()? {
        service = if env::var_os("BATCHES").is_some() {
            service.on_batch(topic, handle_batch)
        } else {
            service.on(topic, handle)
        };
    }
    service.run().await
}

/// Reports how long it took from the first batch until `COUNT` records. Each batch takes `BATCH_MS`.
///
/// With `UNBUDGETED`, only each partition limits its reading ahead.
pub(crate) async fn count_records() -> Result<()> {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    static STARTED: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();

    let target: usize = env::var("COUNT")?.parse()?;
    let pause = Duration::from_millis(env::var("BATCH_MS")?.parse()?);
    let count = tenure::closure(async move |batch: Vec<Message>, _: &mut NoTx| {
        let started = STARTED.get_or_init(Instant::now);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }

        let before = COUNT.fetch_add(batch.len(), Ordering::Relaxed);
        if (before + 1..=before + batch.len()).contains(&target) {
            report(&format!("counted in {}", started.elapsed().as_secs_f64()));
        }
        Ok(())
    });

    let settings = Settings::from_env(&env::var("GROUP")?)?;
    let kafka = settings.kafka.clone();
    let mut service = Service::new(settings).on_batch(Topic::raw(env::var("TOPICS")?), count);
    if env::var_os("UNBUDGETED").is_some() {
        service = service.source(KafkaSource::new(kafka)?);
    }
    service.run().await
}
