//! One trait for sinks that keep their fence in a row or a key, and one writer over all of them.

use std::error::Error;
use std::future::Future;
use std::ops::{Deref, DerefMut};

use futures::future::BoxFuture;
use tenure_model::{FenceRow, Home, NextOffset};

use super::{
    Capabilities, Enforcement, ErrorClass, FencedSink, FencedWriter, Fencing, Recorder, Registered,
    Resolved, Role, Scope, SinkError, Standing, StoredLeaderEpoch, Takeover, Verified, look_up,
};
use crate::grant::Grant;

/// A sink that stores its fence with the data and changes both atomically.
///
/// Each `FenceStore` is a [`FencedSink`] whose writer is a [`FenceWriter`]. The writer interprets the fence row,
/// enforces the order of calls and resolves lost responses. The row's key is `grant.resource`. Test an implementation
/// with [`conformance`](super::conformance).
pub trait FenceStore: Clone + Send + Sync + 'static {
    /// An open transaction, with the sink's own methods for writing data. Dropping it must roll it back.
    type Transaction: Send;

    /// As [`FencedSink::name`].
    fn name(&self) -> &str;

    /// How long a suspended owner can delay the next one.
    fn takeover(&self) -> Takeover;

    /// What enforces the fence. The default is the resource.
    fn enforcement(&self) -> Enforcement {
        Enforcement::Resource
    }

    /// Whether epochs are checked. The default is [`Fencing::On`].
    fn fencing(&self) -> Fencing {
        Fencing::On
    }

    /// As [`FencedSink::make_ready`].
    fn make_ready(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Creates the row with the grant's epoch and member, or raises a lower epoch to them. The change must be atomic,
    /// and durable when the call returns. The offset and sequence are unchanged. Returns the resulting row, even if its
    /// epoch was already as high or higher.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]. The call may be repeated.
    fn raise(&self, grant: &Grant) -> impl Future<Output = Result<FenceRow, SinkError>> + Send;

    /// Reads the row.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`].
    fn read(
        &self,
        grant: &Grant,
    ) -> impl Future<Output = Result<Option<FenceRow>, SinkError>> + Send;

    /// Begins a transaction and reads the row. Either the row stays locked until the transaction ends, or
    /// [`FenceStore::commit`] must compare it again.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]. No transaction is open then.
    fn begin(
        &self,
        grant: &Grant,
    ) -> impl Future<Output = Result<(Self::Transaction, Option<FenceRow>), SinkError>> + Send;

    /// Sets the row's offset to `next`, increments its sequence and commits, atomically with the data. `row` is the
    /// result of [`FenceStore::begin`]. `next` is lower than the row's offset only for an operator's reset.
    ///
    /// # Errors
    ///
    /// [`SinkError::Unknown`] if the commit may have been applied, which the writer then resolves. Any other error
    /// means that it was not.
    fn commit(
        &self,
        grant: &Grant,
        transaction: Self::Transaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Reads the row after a write whose response was lost, once that write can no longer change it. `sequence` is the
    /// row's sequence before the write. If the write may still be in transit, add 2 to the sequence so that it is
    /// refused.
    ///
    /// The default takes the row's lock, which the write holds until it has ended.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]. The call may be repeated.
    fn settle(
        &self,
        grant: &Grant,
        _sequence: u64,
    ) -> impl Future<Output = Result<Option<FenceRow>, SinkError>> + Send {
        async { Ok(self.begin(grant).await?.1) }
    }

    /// As [`FencedSink::check_access`]. The default reads the grant's row.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`].
    fn check_access(&self, grant: &Grant) -> impl Future<Output = Result<(), SinkError>> + Send {
        async { self.read(grant).await.map(drop) }
    }

    /// As [`FencedSink::classify`].
    fn classify(&self, _error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        None
    }

    /// As [`FencedSink::stored_leader_epoch`].
    ///
    /// # Errors
    ///
    /// Any [`SinkError`].
    fn stored_leader_epoch(
        &self,
        _grant: &Grant,
    ) -> impl Future<Output = Result<StoredLeaderEpoch, SinkError>> + Send {
        std::future::ready(Ok(StoredLeaderEpoch::Unsupported))
    }
}

/// A store that checks the epoch, writes the data and the offset, and commits in one round trip.
pub trait WriteAtOnce: FenceStore {
    /// The data of one write.
    type Data<'d>: Send;

    /// Writes `data` and moves the offset to `next`, if the row still is `row` and of the grant's epoch.
    ///
    /// # Errors
    ///
    /// As [`FenceStore::commit`]. [`FenceStore::settle`] must fence a write that is still in transit.
    fn write(
        &self,
        grant: &Grant,
        row: &FenceRow,
        data: Self::Data<'_>,
        next: NextOffset,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;
}

impl<S: FenceStore> FencedSink for S {
    type Writer = FenceWriter<S>;

    fn name(&self) -> &str {
        FenceStore::name(self)
    }

    fn capabilities(&self) -> Capabilities {
        let enforcement = match self.fencing() {
            Fencing::On => self.enforcement(),
            Fencing::Off => Enforcement::BestEffort("the fence is switched off"),
        };
        Capabilities {
            scope: Scope::Partition,
            home: Home::Sink,
            enforcement,
            takeover: self.takeover(),
        }
    }

    async fn make_ready(&self) {
        FenceStore::make_ready(self).await;
    }

    /// If the response is lost, the error is [`SinkError::Unknown`]. Repeat the call.
    async fn register(&self, grant: &Grant) -> Result<Registered<Self::Writer>, SinkError> {
        let row = self.raise(grant).await?;
        let mut writer = FenceWriter::new(self, grant, Role::Home);
        writer.standing.registered(&row, grant.member.as_str())?;
        let displaced = row.displaced;
        tracing::debug!(sink = FenceStore::name(self), resource = %grant.resource, epoch = %grant.epoch,
            ?displaced, "epoch registered");

        // An earlier writer of this grant may have left a write that can still be applied.
        writer.registered = match grant.lease.journal().in_doubt() {
            Some(sequence) if sequence == row.sequence => self.settle(grant, sequence).await?,
            Some(_) | None => Some(row),
        };
        writer.recorder.set_in_doubt(None);
        Ok(Registered { writer, displaced })
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        FenceStore::check_access(self, grant).await
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        FenceStore::classify(self, error)
    }

    async fn stored_offset(&self, grant: &Grant) -> Result<Option<NextOffset>, SinkError> {
        let row = self.read(grant).await?;
        let mut standing = Standing::new(grant.epoch, Role::Home, self.fencing());
        let stored = standing.resume(row.as_ref(), &Verified::without_coordinator(false))?;
        Ok(Some(stored.unwrap_or(NextOffset::ZERO)))
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        FenceStore::stored_leader_epoch(self, grant).await
    }
}

/// The writer for one grant on any [`FenceStore`].
#[derive(Debug)]
pub struct FenceWriter<S> {
    store: S,
    grant: Grant,
    standing: Standing,
    recorder: Recorder,
    /// The row as the registration left it. From then until the grant is verified nobody but this writer could change it;
    /// it is the resume point, once.
    registered: Option<FenceRow>,
    /// The row as this writer left it, at the home, where nobody else writes under its epoch.
    known: Option<FenceRow>,
}

impl<S: FenceStore> FenceWriter<S> {
    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. It does not register the grant:
    /// writes under an unregistered epoch are refused.
    #[must_use]
    pub fn beside(store: &S, grant: &Grant) -> Self {
        Self::new(store, grant, Role::Also)
    }

    fn new(store: &S, grant: &Grant, role: Role) -> Self {
        let standing = Standing::new(grant.epoch, role, store.fencing());
        Self {
            store: store.clone(),
            grant: grant.clone(),
            standing,
            recorder: Recorder::new(grant, role),
            registered: None,
            known: None,
        }
    }

    /// Begins a transaction, and checks the epoch and the offset.
    ///
    /// # Errors
    ///
    /// [`SinkError::LeaseEnded`], [`SinkError::Fenced`], [`SinkError::OffsetConflict`], [`SinkError::Unknown`] while an
    /// earlier write is not resolved, [`SinkError::Transient`] when the sink is not reachable; any other.
    pub async fn begin(&mut self) -> Result<FenceTransaction<'_, S>, SinkError> {
        let opened = self.open().await;
        let (transaction, row) = self.recorder.record(opened)?;
        let row = self.recorder.record(self.standing.admit(row))?;
        Ok(FenceTransaction { writer: self, transaction, row })
    }

    async fn open(&mut self) -> Result<(S::Transaction, Option<FenceRow>), SinkError> {
        self.standing.check()?;
        self.grant.lease.check()?;
        let opened = self.store.begin(&self.grant).await;
        self.standing.note(opened)
    }

    /// Sets the offset in a write without data; with `if_absent`, only if there is none. Returns the offset that counts.
    async fn place(&mut self, to: NextOffset, if_absent: bool) -> Result<NextOffset, SinkError> {
        let (transaction, row) = self.open().await?;
        let kept = row.as_ref().and_then(|row| row.next_offset).filter(|_| if_absent);
        let placed = row.clone().map(|row| FenceRow { next_offset: kept.or(Some(to)), ..row });
        let offset = self.standing.initialised(placed.as_ref())?;
        // A reset to the same offset commits too: that clears the stored leader epoch.
        if let Some(row) = row.filter(|_| kept.is_none()) {
            self.finish(transaction, row, offset).await?;
        }
        Ok(offset)
    }

    /// Commits a transaction that has locked `row`.
    async fn finish(
        &mut self,
        transaction: S::Transaction,
        row: FenceRow,
        target: NextOffset,
    ) -> Result<(), SinkError> {
        // Who gives up waiting does not know either what counts now.
        self.known = None;
        self.sent(&row, target);
        let committed = self.store.commit(&self.grant, transaction, &row, target).await;
        self.answered(row, target, committed).await
    }

    fn sent(&mut self, row: &FenceRow, target: NextOffset) {
        self.standing.sent(row, target);
        self.recorder.set_in_doubt(Some(row.sequence));
    }

    /// Judges the answer to a write that follows `row`; looks a lost one up.
    async fn answered(
        &mut self,
        row: FenceRow,
        target: NextOffset,
        answer: Result<(), SinkError>,
    ) -> Result<(), SinkError> {
        if !matches!(answer, Err(SinkError::Unknown(_))) {
            self.recorder.set_in_doubt(None);
        }

        let failure = match answer {
            Ok(()) => {
                self.standing.landed(target);
                let (next_offset, sequence) = (Some(target), row.sequence + 1);
                self.known = Some(FenceRow { next_offset, sequence, ..row });
                return Ok(());
            }
            Err(SinkError::Unknown(failure)) => failure,
            Err(error) => {
                self.standing.refused(&row);
                return self.standing.note(Err(error));
            }
        };
        tracing::debug!(resource = %self.grant.resource, %failure, "commit response lost; checking the outcome");
        look_up(self, SinkError::transient(failure)).await
    }
}

impl<S: WriteAtOnce> FenceWriter<S> {
    /// Writes `data` and moves the offset to `next` in one round trip. Use it at the home, for a handler that writes a
    /// batch with one statement.
    ///
    /// # Errors
    ///
    /// As [`FenceWriter::begin`] and [`FenceTransaction::commit`]. [`SinkError::Misconfigured`] at a secondary sink,
    /// where the handler must first skip replayed records with [`FenceTransaction::applied`].
    // Boxed, with one lifetime: the compiler cannot prove an `async fn` over `Data<'_>` to be `Send` (rust-lang/rust#100013).
    pub fn write<'a>(
        &'a mut self,
        data: S::Data<'a>,
        next: NextOffset,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let (row, target) = self.before_write(next).await?;
            let written = self.store.write(&self.grant, &row, data, target).await;
            self.after_write(row, next, target, written).await
        })
    }

    /// As [`FenceWriter::write`], for a write that the caller sends. That gets the sequence which the fence must have.
    /// Returns the new sequence.
    #[doc(hidden)]
    pub async fn write_by<F: Future<Output = Result<(), SinkError>>>(
        &mut self,
        next: NextOffset,
        write: impl FnOnce(u64) -> F,
    ) -> Result<u64, SinkError> {
        let (row, target) = self.before_write(next).await?;
        let sequence = row.sequence;

        let written = write(sequence).await;
        self.after_write(row, next, target, written).await.map(|()| sequence + 1)
    }

    /// Returns the row that the write follows, and its offset.
    async fn before_write(
        &mut self,
        next: NextOffset,
    ) -> Result<(FenceRow, NextOffset), SinkError> {
        self.recorder.admit(next)?;
        match self.admit_write(next).await {
            Ok(admitted) => Ok(admitted),
            Err(error) => self.recorder.record_commit(next, Err(error)),
        }
    }

    async fn admit_write(&mut self, next: NextOffset) -> Result<(FenceRow, NextOffset), SinkError> {
        if self.standing.role() == Role::Also {
            return Err(SinkError::Misconfigured(
                "in a secondary sink, a write may be a replay: begin, and skip what is applied"
                    .into(),
            ));
        }
        self.standing.check()?;
        self.grant.lease.check()?;
        let row = match self.known.take() {
            Some(row) => Some(row),
            None => self.store.read(&self.grant).await?,
        };
        let row = self.standing.admit(row)?;
        let target = self.standing.target(&row, next)?;
        self.sent(&row, target);
        Ok((row, target))
    }

    async fn after_write(
        &mut self,
        row: FenceRow,
        next: NextOffset,
        target: NextOffset,
        written: Result<(), SinkError>,
    ) -> Result<(), SinkError> {
        let answered = self.answered(row, target, written).await;
        self.recorder.record_commit(next, answered)
    }
}

impl<S: FenceStore> FencedWriter for FenceWriter<S> {
    async fn resume(&mut self, verified: &Verified) -> Result<Option<NextOffset>, SinkError> {
        self.standing.check()?;
        let row = match self.registered.take() {
            Some(row) => Some(row),
            None => self.store.read(&self.grant).await?,
        };
        let resumed = self.standing.resume(row.as_ref(), verified)?;
        self.known = row;
        Ok(resumed)
    }

    async fn initialise(&mut self, start: NextOffset) -> Result<NextOffset, SinkError> {
        self.place(start, true).await
    }

    async fn reset(&mut self, to: NextOffset) -> Result<(), SinkError> {
        self.place(to, false).await.map(drop)
    }

    async fn resolve(&mut self) -> Result<Resolved, SinkError> {
        let in_doubt = self.standing.in_doubt();
        let row = match in_doubt {
            Some(sequence) => {
                let settled = self.store.settle(&self.grant, sequence).await;
                self.standing.note(settled).map_err(SinkError::in_doubt)?
            }
            None => None,
        };

        let resolved = self.standing.resolve(row.as_ref())?;
        self.recorder.set_in_doubt(None);
        match (in_doubt, resolved) {
            (Some(_), Resolved::Applied(next)) => self.recorder.record_commit(next, Ok(resolved)),
            (None, _) | (_, Resolved::NotApplied(_)) => Ok(resolved),
        }
    }

    async fn retire(self) -> Result<(), SinkError> {
        Ok(())
    }
}

/// A fenced transaction, which dereferences to the sink's own. Dropping it without a commit rolls it back.
#[derive(Debug)]
pub struct FenceTransaction<'w, S: FenceStore> {
    writer: &'w mut FenceWriter<S>,
    transaction: S::Transaction,
    row: FenceRow,
}

impl<S: FenceStore> FenceTransaction<'_, S> {
    /// The first offset that the sink has not applied. Skip records below it: they are being replayed.
    ///
    /// Returns `None` before the first commit, and if fencing is off.
    #[must_use]
    pub fn applied(&self) -> Option<NextOffset> {
        self.writer.standing.applied(&self.row)
    }

    /// Moves the offset to `next` and commits it atomically with the data. If the response is lost, the writer reads
    /// the outcome from the sink.
    ///
    /// # Errors
    ///
    /// [`SinkError::Unknown`] if the outcome could not be determined. After any other error, including
    /// [`SinkError::LeaseEnded`], nothing was written.
    pub async fn commit(self, next: NextOffset) -> Result<(), SinkError> {
        let Self { writer, transaction, row } = self;
        let target = writer.recorder.record(writer.standing.target(&row, next))?;
        writer.recorder.record(writer.grant.lease.check().map_err(SinkError::from))?;
        writer.recorder.admit(next)?;

        let committed = writer.finish(transaction, row, target).await;
        writer.recorder.record_commit(next, committed)
    }

    /// Rolls the transaction back.
    pub fn roll_back(self) {}
}

impl<S: FenceStore> Deref for FenceTransaction<'_, S> {
    type Target = S::Transaction;

    fn deref(&self) -> &S::Transaction {
        &self.transaction
    }
}

impl<S: FenceStore> DerefMut for FenceTransaction<'_, S> {
    fn deref_mut(&mut self) -> &mut S::Transaction {
        &mut self.transaction
    }
}
