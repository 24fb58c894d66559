//! The queue of calls, and the socket that signals them.

use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::call::{Call, Command, Failure, Open, Reply};

/// Holds at most two calls per lane.
pub(crate) struct Mailbox {
    calls: Mutex<Vec<Call>>,
    lane_count: AtomicU64,
    reader: UnixStream,
    writer: UnixStream,
}

impl Mailbox {
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self { calls: Mutex::default(), lane_count: AtomicU64::new(0), reader, writer })
    }

    pub(crate) fn new_lane(&self) -> u64 {
        self.lane_count.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn send(
        &self,
        lane: u64,
        command: Command,
    ) -> oneshot::Receiver<Result<Reply, Failure>> {
        self.send_within(lane, None, command)
    }

    /// As [`Mailbox::send`], in a transaction that may be `open`.
    pub(crate) fn send_within(
        &self,
        lane: u64,
        open: Option<Arc<Open>>,
        command: Command,
    ) -> oneshot::Receiver<Result<Reply, Failure>> {
        let (response, received) = oneshot::channel();
        self.calls.lock().push(Call { lane, command, open, response });
        self.signal();
        received
    }

    pub(crate) fn signal(&self) {
        // A full socket is readable already.
        drop((&self.writer).write(&[0]));
    }

    pub(crate) fn take(&self) -> Vec<Call> {
        drop((&self.reader).read(&mut [0; 1024]));
        std::mem::take(&mut self.calls.lock())
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.reader.as_raw_fd()
    }
}
