//! A steady stream of records for the topic `orders`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure_harness::servers::Kafka;
use tenure_harness::wait::TIMEOUT;

pub(crate) const PARTITIONS: u16 = 8;
/// Unoptimized services on a busy machine must keep up with this rate.
const RECORD_INTERVAL: Duration = Duration::from_millis(40);

/// Produces 1, 2, 3 and so on, to one partition after the other.
pub(crate) struct Feed {
    count: Arc<AtomicU64>,
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Feed {
    pub(crate) fn start(kafka: &Kafka) -> Self {
        let producer: BaseProducer =
            kafka.client_config().set("enable.idempotence", "true").create().unwrap();
        let (count, (stop, stopped)) = (Arc::new(AtomicU64::new(0)), mpsc::channel());

        let produced = Arc::clone(&count);
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(RECORD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let cents = produced.fetch_add(1, Ordering::SeqCst) + 1;
                let (value, partition) = (cents.to_string(), cents % u64::from(PARTITIONS));
                let record = BaseRecord::<(), str>::to("orders").payload(&value);
                producer.send(record.partition(partition.try_into().unwrap())).unwrap();
                producer.poll(Duration::ZERO);
            }
            producer.flush(TIMEOUT).unwrap();
        });
        Self { count, stop, thread }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    pub(crate) fn end(self) -> u64 {
        drop(self.stop);
        self.thread.join().unwrap();
        self.count.load(Ordering::SeqCst)
    }
}
