//! The producer and the fence of one grant, which its writer and its keep-alive task use in turn.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::Rng;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::ToBytes;
use rdkafka::producer::BaseRecord;
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    FenceRow, FencedWriter, Fencing, Resolved, Role, SinkError, Standing, Verified, look_up,
};

use crate::client::{Look, Opened, Session, Shared, Uncommitted};
use crate::error::classify_record;

/// Longest pause before a recovery.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A producer that was shut out or failed is thrown away. The next call makes a new one and looks at the stamp: under
/// a newer epoch the writer is fenced for good, under its own it goes on.
pub(crate) struct State {
    shared: Arc<Shared>,
    grant: Grant,
    standing: Standing,
    /// Nothing: lost, or with a call that was cancelled.
    session: Option<Box<Session>>,
    /// The stamp as this writer's producer left it.
    row: FenceRow,
    pause: Duration,
    committed_at: Instant,
    /// When the last record was sent.
    sent_at: Instant,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State")
            .field("resource", &self.grant.resource)
            .field("standing", &self.standing)
            .finish_non_exhaustive()
    }
}

impl State {
    pub(crate) fn new(
        shared: Arc<Shared>,
        grant: Grant,
        session: Box<Session>,
        row: FenceRow,
    ) -> Self {
        let standing = Standing::new(grant.epoch, Role::Home, shared.settings.fencing());
        let pause = shared.settings.recovery_pause;
        let now = Instant::now();
        Self {
            shared,
            grant,
            standing,
            session: Some(session),
            row,
            pause,
            committed_at: now,
            sent_at: now,
        }
    }

    /// Begins a transaction and returns the stamp that it starts from.
    pub(crate) async fn begin(&mut self) -> Result<FenceRow, SinkError> {
        self.standing.check()?;
        self.grant.lease.check()?;
        self.ensure_session().await?;
        let row = self.standing.admit(Some(self.row.clone()))?;
        self.blocking(Session::begin).await?;
        Ok(row)
    }

    /// Commits the unchanged stamp if the writer is idle. The private group has no members, so the brokers expire its
    /// offset, and with it the fence, even while the owner runs.
    pub(crate) async fn keep_alive(&mut self) -> Result<(), SinkError> {
        let has_records = self.session.as_ref().is_some_and(|session| session.has_records);
        let is_writing =
            has_records && self.sent_at.elapsed() < self.shared.settings.transaction_timeout;
        if is_writing
            || self.committed_at.elapsed() < self.shared.keep_alive_interval
            || self.row.next_offset.is_none()
        {
            return Ok(());
        }

        // A handler may begin a transaction and then wait for a batch.
        let was_open =
            !has_records && self.session.as_ref().is_some_and(|session| session.in_transaction);
        let row = self.begin().await?;
        let stamp = row.clone();
        self.blocking(move |session| session.stamp(&stamp)).await?;
        self.landed(row);

        if was_open {
            self.begin().await?;
        }
        Ok(())
    }

    /// Does `work` on a thread that may block. The session is thrown away when it fails.
    async fn blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Session) -> Result<T, SinkError> + Send + 'static,
    ) -> Result<T, SinkError> {
        let mut session = self.session.take().ok_or_else(lost)?;
        let done = tokio::task::spawn_blocking(move || {
            let result = work(&mut session);
            (session, result)
        });
        let (session, result) =
            done.await.map_err(|error| SinkError::transient(error.to_string()))?;
        match result {
            Ok(value) => {
                self.session = Some(session);
                Ok(value)
            }
            Err(error) => {
                session.close();
                Err(error)
            }
        }
    }

    /// Has a producer that is the newest, or had been when it was made.
    async fn ensure_session(&mut self) -> Result<(), SinkError> {
        if self.session.as_ref().is_some_and(|session| session.is_reusable()) {
            return Ok(());
        }
        if let Some(row) = self.open().await? {
            self.row = row;
            return Ok(());
        }
        Err(SinkError::FenceRegressed { ours: self.standing.epoch(), seen: None })
    }

    /// Makes a new producer and answers the stamp. With a newer epoch in the stamp there is no producer.
    async fn open(&mut self) -> Result<Option<FenceRow>, SinkError> {
        if let Some(session) = self.session.take() {
            session.close();
        }
        // First the pause: whoever shut this writer out may be about to stamp a newer epoch.
        let pause = self.pause.mul_f64(rand::rng().random_range(0.5..1.5));
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        tokio::time::sleep(pause).await;
        self.grant.lease.check()?;
        let (shared, grant) = (Arc::clone(&self.shared), self.grant.clone());
        let ours = (shared.settings.fencing() == Fencing::On).then_some(grant.epoch);
        let opened = tokio::task::spawn_blocking(move || Session::open(&shared, &grant, ours))
            .await
            .map_err(|error| SinkError::transient(error.to_string()))??;
        match opened {
            Opened::Newest(session, row) => {
                self.session = Some(session);
                Ok(row)
            }
            Opened::Newer(row) => Ok(Some(row)),
        }
    }

    /// Stamps the offset that `place` makes of the present one, also where it stays: that shows that no newer owner came.
    async fn stamp(
        &mut self,
        place: impl FnOnce(Option<NextOffset>) -> NextOffset,
    ) -> Result<NextOffset, SinkError> {
        self.standing.check()?;
        self.grant.lease.check()?;
        self.ensure_session().await?;
        let unfenced = self.shared.settings.fencing() == Fencing::Off;
        if unfenced || self.row.epoch == self.standing.epoch() {
            let next_offset = Some(place(self.row.next_offset));
            let row = FenceRow { next_offset, ..self.row.clone() };
            let stamped = row.clone();
            match self.blocking(move |session| session.stamp(&stamped)).await {
                Ok(()) => self.landed(row),
                Err(error) => {
                    self.ensure_session().await?;
                    if self.session.is_some() {
                        return Err(error);
                    }
                }
            }
        }
        self.standing.initialised(Some(&self.row))
    }

    fn landed(&mut self, row: FenceRow) {
        self.row = row;
        self.committed_at = Instant::now();
        self.pause = self.shared.settings.recovery_pause;
    }
}

impl FencedWriter for State {
    async fn resume(&mut self, verified: &Verified) -> Result<Option<NextOffset>, SinkError> {
        self.standing.check()?;
        self.ensure_session().await?;
        // Without a session there was a newer stamp.
        if self.session.is_some() {
            match self.blocking(Session::last_look).await? {
                Look::Done => {}
                Look::Found(row) => self.row = row,
                Look::Absent => return self.standing.resume(None, verified),
            }
        }
        self.standing.resume(Some(&self.row), verified)
    }

    async fn initialise(&mut self, start: NextOffset) -> Result<NextOffset, SinkError> {
        self.stamp(|found| found.unwrap_or(start)).await
    }

    async fn reset(&mut self, to: NextOffset) -> Result<(), SinkError> {
        self.stamp(|_found| to).await.map(drop)
    }

    async fn resolve(&mut self) -> Result<Resolved, SinkError> {
        // The new producer ends whatever the old one left under way, a commit that is still on its way included.
        let row = match self.open().await {
            Ok(row) => row,
            Err(error @ (SinkError::LeaseEnded(_) | SinkError::Misconfigured(_))) => {
                return Err(error);
            }
            Err(error) => return Err(SinkError::Unknown(Box::new(error))),
        };
        let resolved = self.standing.resolve(row.as_ref())?;
        if let Some(row) = row {
            self.row = row;
        }
        Ok(resolved)
    }

    async fn retire(self) -> Result<(), SinkError> {
        Ok(())
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            session.close();
        }
    }
}

impl State {
    pub(crate) async fn send<K, P>(&mut self, record: BaseRecord<'_, K, P>) -> Result<(), SinkError>
    where
        K: ToBytes + ?Sized + Sync,
        P: ToBytes + ?Sized + Sync,
    {
        const PAUSE: Duration = Duration::from_millis(5);
        let deadline = Instant::now() + self.shared.settings.call_timeout;
        let mut record = record;
        loop {
            let session = self.session.as_mut().ok_or_else(lost)?;
            let code = match session.producer.send(record) {
                Ok(()) => {
                    session.has_records = true;
                    self.sent_at = Instant::now();
                    return Ok(());
                }
                Err((error, returned)) => {
                    record = returned;
                    error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Fail)
                }
            };

            if code == RDKafkaErrorCode::MessageSizeTooLarge {
                // The handler may omit this record and commit the others.
                return Err(classify_record(code, record.topic));
            }
            if code != RDKafkaErrorCode::QueueFull || Instant::now() >= deadline {
                // This discards the producer, so the transaction cannot be committed without the record.
                let topic = record.topic.to_owned();
                return self.blocking(move |session| Err(session.refusal(code, &topic))).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Commits the transaction that began at `row`.
    pub(crate) async fn commit(
        &mut self,
        row: FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let target = self.standing.target(&row, next)?;
        self.grant.lease.check()?;
        let after =
            FenceRow { next_offset: Some(target), sequence: row.sequence + 1, ..row.clone() };
        let mut session = self.session.take().ok_or_else(lost)?;
        let (stamp, within) = (after.clone(), self.grant.lease.remaining());
        self.standing.sent(&row, target);
        let done = tokio::task::spawn_blocking(move || {
            let result = session.commit(&stamp, within);
            (session, result)
        });
        let (session, result) =
            done.await.map_err(|error| SinkError::Unknown(error.to_string().into()))?;
        match result {
            Ok(()) => {
                self.session = Some(session);
                self.landed(after);
                self.standing.landed(target);
                Ok(())
            }
            Err(Uncommitted::NotSent(error)) => {
                session.close();
                self.standing.refused(&row);
                self.explain(error).await
            }
            Err(Uncommitted::InDoubt(error)) => {
                session.close();
                tracing::debug!(resource = %self.grant.resource, %error, "commit in doubt, looking");
                look_up(self, error).await
            }
        }
    }

    /// The brokers refuse alike whether a newer owner or a late one got in between; the stamp tells which.
    async fn explain(&mut self, error: SinkError) -> Result<(), SinkError> {
        if let Ok(()) = self.ensure_session().await {
            self.standing.admit(Some(self.row.clone()))?;
        }
        Err(error)
    }
}

fn lost() -> SinkError {
    SinkError::transient("the producer is gone: an earlier call was cancelled or failed")
}
