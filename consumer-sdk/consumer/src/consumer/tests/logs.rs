//! What an outage writes to the log.

use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::Dispatch;
use tracing::subscriber::DefaultGuard;

use super::*;
use crate::backoff::Backoff;
use crate::sink::SinkError;

const PARTITION_COUNT: u32 = 12;

/// The log of this thread, at the level `info`.
#[derive(Clone, Default)]
pub(super) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Collects lines until the guard is dropped.
    pub(super) fn capture() -> (Self, (DefaultGuard, Dispatch)) {
        let log = Self::default();
        let writer = log.clone();
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());

        // With a single dispatcher, `tracing` disables a call site that another test's thread reaches first.
        let second = Dispatch::new(tracing_subscriber::registry());
        (log, (tracing::subscriber::set_default(subscriber.finish()), second))
    }

    pub(super) fn lines_with(&self, part: &str) -> Vec<String> {
        let text = String::from_utf8(self.0.lock().clone()).unwrap();
        text.lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }
}

impl std::io::Write for Log {
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(text)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

async fn fail(owned: Owned<CoordinatorOffsets>, error: fn() -> BoxError) -> Result<(), BoxError> {
    let (mut input, _offsets) = owned.split();
    input.next_record().await;
    Err(error())
}

/// Fails every attempt for a little over five minutes, and grants released partitions again.
async fn outage(group: &str, error: fn() -> BoxError) {
    let bench = Bench::in_group(group, PARTITION_COUNT, LeaseCheck::On);
    let policy = ErrorPolicy::retry(u32::MAX, Backoff { first: SECOND, max: SECOND * 10 });
    let consumer = bench.builder().on_error(policy).build().unwrap();
    let _run = bench.run(consumer, move |owned| fail(owned, error)).await;

    let mut epochs = Vec::new();
    for index in 0..PARTITION_COUNT {
        bench.append(index, 1);
        epochs.push(bench.grant(index as usize).0);
    }

    for _ in 0..61 {
        sleep(SECOND * 5).await;
        let releases = bench.lines(&["release"]);
        for (index, epoch) in epochs.iter_mut().enumerate() {
            let start = format!("release {index} {epoch} ");
            if releases.iter().any(|line| line.starts_with(&start)) {
                *epoch = bench.grant(index).0;
            }
        }
    }
}

fn assert_logged_once_and_counted(log: &Log, message: &str) {
    let lines = log.lines_with(message);
    let is_count = Vec::from_iter(lines.iter().map(|line| line.contains(" count=")));
    assert_eq!(is_count, [false, true, true, true, true, true], "{lines:#?}");

    let all = log.lines_with("");
    assert!(all.len() <= 300, "{all:#?}");
}

#[tokio::test(start_paused = true)]
async fn failure_of_a_handler_is_logged_once_and_then_counted_each_minute() {
    let (log, _guard) = Log::capture();
    outage("failing-handler", || format!("request {} was refused", rand::random::<u32>()).into())
        .await;

    assert_logged_once_and_counted(&log, "the attempt failed");
}

#[tokio::test(start_paused = true)]
async fn outage_of_a_sink_is_logged_once_although_partitions_are_granted_again() {
    let (log, _guard) = Log::capture();
    outage("failing-sink", || SinkError::transient("connection refused").into()).await;

    assert_logged_once_and_counted(&log, "sink failed");
    assert_logged_once_and_counted(&log, "partition released");
}
