//! The memory and the downloads of a service whose partitions lag.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure::NoTx;
use tenure::prelude::*;
use tenure_harness::figures::tell;
use tenure_harness::pipeline::Pipeline;
use tenure_harness::process::{Process, resident_mib};
use tenure_harness::servers::kafka::KafkaProxy;
use tokio::sync::Mutex;

use crate::embedded::{Embed, TIMEOUT, bills_pipeline, eventually, start};

const BUDGET_MIB: f64 = 32.0;
const PARTITIONS: u16 = 48;
const RECORD_BYTES: usize = 4000;

/// Runs the service for `duration` after it has stored a record, and returns its peak memory.
fn peak_mib(pipeline: &Pipeline, duration: Duration) -> f64 {
    let stored = || pipeline.db.sql("SELECT coalesce(sum(cents), 0) FROM balances");
    let before = stored();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ledger-service"));
    command.envs(pipeline.variables()).env("TOPIC", &pipeline.name).env("CHARGE_MS", "200");
    let mut service = Process::spawn("ledger", command.env("TENURE_LOG", "warn"));

    eventually(stored, |now| *now != before);
    std::thread::sleep(duration);
    let (_, peak) = resident_mib(service.pid());

    service.terminate();
    service.wait(TIMEOUT).unwrap();
    peak
}

fn check_growth(partition_bytes: usize, duration: Duration) {
    let Some(pipeline) = bills_pipeline(PARTITIONS) else { return };
    pipeline.db.sql(
        "CREATE TABLE balances (customer text PRIMARY KEY, cents int8, last int8, misordered int)",
    );
    let produce = |count: usize| {
        for partition in 0..PARTITIONS {
            let order = format!(r#"{{"customer": "c{partition}", "cents": 1, "number": 1}}"#);
            let padded = order + &" ".repeat(RECORD_BYTES);
            for number in 0..count {
                pipeline.send(partition.into(), &number.to_string(), Some(&padded));
            }
            if count > 1 {
                pipeline.flush();
            }
        }
        pipeline.flush();
    };

    produce(1);
    let idle = peak_mib(&pipeline, Duration::from_secs(1));
    produce(partition_bytes / RECORD_BYTES);
    let growth = peak_mib(&pipeline, duration) - idle;

    tell(format_args!(
        "{partition_bytes} bytes per partition: {idle:.0} MiB grew by {growth:.0} MiB"
    ));
    assert!(growth <= 2.0 * BUDGET_MIB, "{idle:.0} MiB grew by {growth:.0} MiB");
}

#[test]
#[ignore = "full tier"]
fn slow_step_keeps_a_small_backlog_out_of_memory() {
    check_growth(2_500_000, Duration::from_secs(15));
}

#[test]
#[ignore = "full tier"]
fn slow_step_keeps_8_mb_per_partition_out_of_memory() {
    check_growth(8_000_000, Duration::from_secs(60));
}

#[test]
#[ignore = "full tier"]
fn slow_step_keeps_80_mb_per_partition_out_of_memory() {
    check_growth(80_000_000, Duration::from_secs(60));
}

#[test]
#[ignore = "full tier"]
fn compressed_backlog_is_downloaded_about_once() {
    const PARTITION_COUNT: u16 = 16;
    const RECORDS_EACH: usize = 1000;

    /// All partitions share one bottleneck.
    async fn count(batch: Vec<Message>, _: &mut NoTx, handled: Arc<Mutex<usize>>) -> Result<()> {
        let mut handled = handled.lock().await;
        tokio::time::sleep(Duration::from_millis(2) * u32::try_from(batch.len())?).await;
        *handled += batch.len();
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(PARTITION_COUNT) else { return };
    let proxy = KafkaProxy::start(pipeline.kafka);

    let line = |_| {
        let sku = rand::random_range(0..10_000);
        format!(
            r#"{{"sku": "article-{sku}", "quantity": 1, "warehouse": "central", "currency": "EUR"}}"#
        )
    };
    let orders = Vec::from_iter((0..RECORDS_EACH).map(|_| String::from_iter((0..250).map(line))));
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", proxy.bootstrap());
    config.set("compression.type", "zstd").set("linger.ms", "100");
    let producer: BaseProducer = config.create().unwrap();
    for partition in 0..PARTITION_COUNT {
        for order in &orders {
            let record = BaseRecord::<(), _>::to(&pipeline.name).partition(partition.into());
            producer.send(record.payload(order)).unwrap();
        }
        producer.flush(TIMEOUT).unwrap();
    }
    let uploaded = proxy.transferred_bytes();

    let handled = Arc::new(Mutex::new(0));
    let service = pipeline.service(&[("KAFKA_BOOTSTRAP", &proxy.bootstrap())]);
    let service = service.with_state(Arc::clone(&handled));
    let _running = start(service.on_batch(Topic::raw(&pipeline.name), count));
    for part in 1..=usize::from(PARTITION_COUNT) {
        eventually(|| *handled.blocking_lock(), |count| *count >= part * RECORDS_EACH);
    }

    let downloaded = proxy.transferred_bytes() - uploaded;
    tell(format_args!("{uploaded} bytes were uploaded, and {downloaded} downloaded"));
    assert!(downloaded < 2 * uploaded, "{downloaded} of {uploaded} bytes");
}
