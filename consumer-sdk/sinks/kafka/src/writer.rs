//! Writes of one grant.

use std::sync::{Arc, Weak};
use std::time::Duration;

use rdkafka::message::ToBytes;
use rdkafka::producer::BaseRecord;
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::repeats::ANY_GROUP;
use tenure_sdk::sink::{FenceRow, FencedWriter, Recorder, Resolved, Role, SinkError, Verified};
use tokio::sync::Mutex;
use tokio::task::AbortHandle;

use crate::client::{Session, Shared};
use crate::state::State;

/// Writer of one grant.
///
/// A producer that was fenced, failed or lost a request is discarded. The next call creates another and reads the
/// stamp: the writer is fenced under a newer epoch, and continues under its own.
#[derive(Debug)]
pub struct KafkaWriter {
    state: Arc<Mutex<State>>,
    recorder: Recorder,
    keep_alive: AbortHandle,
}

impl KafkaWriter {
    pub(crate) fn new(
        shared: Arc<Shared>,
        grant: Grant,
        session: Box<Session>,
        row: FenceRow,
    ) -> Self {
        let (recorder, interval) = (Recorder::new(&grant, Role::Home), shared.keep_alive_interval);
        let state = Arc::new(Mutex::new(State::new(shared, grant, session, row)));
        let keep_alive = tokio::spawn(keep_alive(Arc::downgrade(&state), interval)).abort_handle();
        Self { state, recorder, keep_alive }
    }

    /// Begins a transaction.
    ///
    /// # Errors
    ///
    /// [`SinkError::LeaseEnded`], [`SinkError::Fenced`], [`SinkError::Unknown`] while an earlier write is not resolved,
    /// [`SinkError::Transient`] when the brokers do not respond or another producer has fenced this one; any other.
    pub async fn begin(&mut self) -> Result<KafkaTx<'_>, SinkError> {
        let row = self.recorder.record(self.state.lock().await.begin().await)?;
        Ok(KafkaTx { writer: self, row })
    }
}

async fn keep_alive(state: Weak<Mutex<State>>, interval: Duration) {
    loop {
        tokio::time::sleep(interval / 4).await;
        let Some(state) = state.upgrade() else { return };
        match state.lock().await.keep_alive().await {
            Ok(()) => {}
            Err(SinkError::Fenced { .. } | SinkError::LeaseEnded(_)) => return,
            Err(error) => tenure_sdk::warn_or_count!(
                ANY_GROUP,
                "cannot refresh the offset of an idle partition",
                error
            ),
        }
    }
}

impl FencedWriter for KafkaWriter {
    async fn resume(&mut self, verified: &Verified) -> Result<Option<NextOffset>, SinkError> {
        self.state.lock().await.resume(verified).await
    }

    /// As [`FencedWriter::initialise`]. A lost response is [`SinkError::Transient`], because the next call sets the
    /// offset only if there is none.
    async fn initialise(&mut self, start: NextOffset) -> Result<NextOffset, SinkError> {
        self.state.lock().await.initialise(start).await
    }

    /// As [`FencedWriter::reset`]; a lost response is [`SinkError::Transient`] here.
    async fn reset(&mut self, to: NextOffset) -> Result<(), SinkError> {
        self.state.lock().await.reset(to).await
    }

    async fn resolve(&mut self) -> Result<Resolved, SinkError> {
        let resolved = self.recorder.record(self.state.lock().await.resolve().await)?;
        match resolved {
            Resolved::Applied(next) => self.recorder.commit(next, async { Ok(resolved) }).await,
            Resolved::NotApplied(_) => Ok(resolved),
        }
    }

    async fn retire(self) -> Result<(), SinkError> {
        Ok(())
    }
}

impl Drop for KafkaWriter {
    fn drop(&mut self) {
        self.keep_alive.abort();
    }
}

/// Open transaction of one grant. Dropped without a commit, it is aborted by the next one, or when the writer ends.
#[derive(Debug)]
pub struct KafkaTx<'w> {
    writer: &'w mut KafkaWriter,
    row: FenceRow,
}

impl KafkaTx<'_> {
    /// Queues a record for sending. The commit reports whether it was delivered.
    ///
    /// # Errors
    ///
    /// [`SinkError::Rejected`] for a record that is too large. After any other error the transaction cannot be committed.
    pub async fn send<K, P>(&mut self, record: BaseRecord<'_, K, P>) -> Result<(), SinkError>
    where
        K: ToBytes + ?Sized + Sync,
        P: ToBytes + ?Sized + Sync,
    {
        self.writer.recorder.record(self.writer.state.lock().await.send(record).await)
    }

    /// Moves the offset to `next` and commits it atomically with the records. If the response is lost, the writer reads
    /// the outcome from Kafka.
    ///
    /// # Errors
    ///
    /// [`SinkError::Unknown`] if the outcome could not be determined. After any other error, including
    /// [`SinkError::LeaseEnded`], the records are invisible to `read_committed` readers.
    pub async fn commit(self, next: NextOffset) -> Result<(), SinkError> {
        let mut state = self.writer.state.lock().await;
        self.writer.recorder.commit(next, state.commit(self.row, next)).await
    }

    /// Abandons the transaction.
    pub fn roll_back(self) {}
}
