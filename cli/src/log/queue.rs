//! A bounded queue between a node and the reader of its log, so that a stalled reader blocks nothing.

use std::time::Duration;
use std::{io, process, thread};

use tenure_coordinator::health::set_log_lines_dropped;
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::fmt::writer::BoxMakeWriter;

/// Lines that wait for the reader. Further ones are dropped.
const LINES_MAX: usize = 8_192;

const COUNT_PERIOD: Duration = Duration::from_millis(500);

/// How long the last lines may delay the exit.
const EXIT_WAIT: Duration = Duration::from_secs(3);

pub(crate) struct Queue {
    writer: NonBlocking,
    flush: WorkerGuard,
}

impl Queue {
    pub(super) fn start() -> Self {
        let builder = NonBlockingBuilder::default().lossy(true).buffered_lines_limit(LINES_MAX);
        let (writer, flush) = builder.finish(io::stderr());

        let counter = writer.error_counter();
        thread::spawn(move || report_drops(&counter));
        Self { writer, flush }
    }

    pub(super) fn writer(&self) -> BoxMakeWriter {
        BoxMakeWriter::new(self.writer.clone())
    }

    /// Writes the remaining lines. If this or a later write blocks, the process still exits with `code`.
    pub(crate) fn close(self, code: u8) {
        thread::spawn(move || {
            thread::sleep(EXIT_WAIT);
            process::exit(code.into());
        });
        drop(self.flush);
    }
}

/// Publishes the count, and marks the gap in the log once the reader is back.
fn report_drops(counter: &ErrorCounter) {
    let (mut logged, mut lost_warnings) = (0, 0);
    loop {
        thread::sleep(COUNT_PERIOD);
        let before = counter.dropped_lines();
        let dropped = before - lost_warnings;
        set_log_lines_dropped(dropped as u64);
        if dropped == logged {
            continue;
        }

        tracing::warn!(
            dropped_total = dropped,
            "log lines were dropped because the log reader stalled"
        );
        if counter.dropped_lines() == before {
            logged = dropped;
        } else {
            lost_warnings += 1;
        }
    }
}
