//! The queue of calls, and the socket that signals them.

use std::cell::Cell;
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tenure::backend::{ForeignCallbacks, Run};
use tokio::sync::oneshot;

use crate::call::{Call, Command, Failure, Open, Reply};

thread_local! {
    /// The lane that waits on this thread for its next call.
    static INTERCEPTING: Cell<Option<u64>> = const { Cell::new(None) };
    static INTERCEPTED: Cell<Option<Call>> = const { Cell::new(None) };
}

/// Returns the first call that `decide` sends to `lane`, which then wakes no thread.
pub(crate) fn intercept(lane: u64, decide: impl FnOnce()) -> Option<Call> {
    INTERCEPTING.set(Some(lane));
    decide();

    INTERCEPTING.set(None);
    INTERCEPTED.take()
}

/// Holds at most three calls per lane.
pub(crate) struct Mailbox {
    calls: Mutex<Vec<Call>>,
    /// The lanes that have an [`Inbox`].
    inboxes: Mutex<HashMap<u64, Sender<Option<Call>>>>,
    lane_count: AtomicU64,
    /// Repeats the socket's signal for a language that cannot wait on a socket.
    is_signaled: Mutex<bool>,
    signaled: Condvar,
    /// Counts the calls of [`Mailbox::take`], which a running language makes several times a second.
    pub(crate) pulse: Arc<AtomicU64>,
    reader: UnixStream,
    writer: UnixStream,
}

impl Mailbox {
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self {
            calls: Mutex::default(),
            inboxes: Mutex::default(),
            lane_count: AtomicU64::new(0),
            is_signaled: Mutex::new(false),
            signaled: Condvar::new(),
            pulse: Arc::default(),
            reader,
            writer,
        })
    }

    pub(crate) fn new_lane(&self) -> u64 {
        self.lane_count.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn send(
        &self,
        lane: u64,
        command: Command,
    ) -> oneshot::Receiver<Result<Reply, Failure>> {
        self.send_within(lane, None, None, None, command)
    }

    /// As [`Mailbox::send`], in a transaction that may be `open`, or in a `run`.
    pub(crate) fn send_within(
        &self,
        lane: u64,
        open: Option<Arc<Open>>,
        callbacks: Option<Arc<ForeignCallbacks>>,
        run: Option<Arc<Run>>,
        command: Command,
    ) -> oneshot::Receiver<Result<Reply, Failure>> {
        let (response, received) = oneshot::channel();
        let call = Call { lane, command, open, callbacks, run, unfenced: 0..0, response };

        // A busy lane does not read its inbox.
        let is_for_busy_lane = matches!(call.command, Command::Close | Command::IsWaiting);
        if !is_for_busy_lane && INTERCEPTING.get() == Some(lane) {
            INTERCEPTING.set(None);
            INTERCEPTED.set(Some(call));
            return received;
        }

        let inboxes = self.inboxes.lock();
        if let Some(inbox) = inboxes.get(&lane).filter(|_| !is_for_busy_lane) {
            drop(inbox.send(Some(call)));
        } else {
            self.calls.lock().push(call);
            self.signal();
        }
        received
    }

    pub(crate) fn signal(&self) {
        // A full socket is readable already.
        drop((&self.writer).write(&[0]));

        *self.is_signaled.lock() = true;
        self.signaled.notify_one();
    }

    pub(crate) fn wait(&self, timeout: Duration) {
        let mut is_signaled = self.is_signaled.lock();
        self.signaled.wait_while_for(&mut is_signaled, |is_signaled| !*is_signaled, timeout);
        *is_signaled = false;
    }

    pub(crate) fn take(&self) -> Vec<Call> {
        self.pulse.fetch_add(1, Ordering::Relaxed);
        drop((&self.reader).read(&mut [0; 1024]));
        std::mem::take(&mut self.calls.lock())
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.reader.as_raw_fd()
    }
}

/// Takes calls directly to a lane that is a thread, which saves waking the thread that reads the socket.
///
/// [`Command::Close`] and [`Command::IsWaiting`] still arrive there.
pub struct Inbox {
    mailbox: Arc<Mailbox>,
    lane: u64,
    sender: Sender<Option<Call>>,
    receiver: Mutex<Receiver<Option<Call>>>,
}

impl Inbox {
    pub(crate) fn open(mailbox: &Arc<Mailbox>, lane: u64) -> Self {
        let (sender, receiver) = channel();
        mailbox.inboxes.lock().insert(lane, sender.clone());
        Self { mailbox: Arc::clone(mailbox), lane, sender, receiver: Mutex::new(receiver) }
    }

    /// Adds a call that has come through the socket. `None` only wakes the lane.
    pub fn put(&self, call: Option<Call>) {
        drop(self.sender.send(call));
    }

    /// Blocks until there is a call.
    #[must_use]
    pub fn get(&self) -> Option<Call> {
        self.receiver.lock().recv().ok().flatten()
    }

    /// Drops the waiting calls, which thereby fail. Later ones come through the socket.
    pub fn close(&self) {
        self.mailbox.inboxes.lock().remove(&self.lane);
        self.receiver.lock().try_iter().for_each(drop);
    }
}
