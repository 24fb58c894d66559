//! Fenced sinks: where a stale owner is refused by the resource itself.
//!
//! The order of an acquire is built into the types: a [`FencedSink`] only registers; the resume
//! point is read with a [`Verified`] in hand, which only the SDK makes, after the coordinator confirmed the grant.

pub mod conformance;
mod doubt;
mod driver;
mod error;
mod fence;
mod legacy;
mod login;
mod reconnect;
mod recorder;
#[doc(hidden)]
pub mod rows;
mod store;

pub use doubt::look_up;
pub use driver::{answer_within, check_table};
pub use error::{BoxError, SinkError};
pub use fence::{Fencing, Role, Standing};
#[allow(deprecated, reason = "re-exports deprecated names")]
pub use legacy::{epoch_from_column, epoch_to_column};
pub use login::{LOGIN_FAILED, Login, LoginValues, Secret};
#[doc(hidden)]
pub use reconnect::{Reconnect, is_timeout};
pub use recorder::Recorder;
pub use store::{FenceStore, FenceTransaction, FenceWriter, WriteAtOnce};
pub use tenure_model::FenceRow;

use std::error::Error;
use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_model::{Epoch, Home, NextOffset};

pub use crate::failure::ErrorClass;
#[doc(hidden)]
pub use crate::failure::{causes, describe};
use crate::grant::Grant;

/// What a stale writer cannot damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Nothing of the partition.
    Partition,
    /// No key that a newer owner has written.
    Key,
    /// Nothing that was appended before; it may append itself.
    Append,
}

/// Who refuses a stale writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// The resource, in the same atomic step as the write.
    Resource,
    /// The resource, as long as every writer goes through the SDK.
    Cooperative,
    /// Nobody for certain; the text says when it fails.
    BestEffort(&'static str),
}

/// How long a paused holder can delay the next owner's registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// At most this long.
    Bounded(Duration),
    /// Until the holder wakes or dies (a frozen SQLite writer keeps the file's lock).
    Unbounded,
}

/// What a sink promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// What a stale writer cannot damage.
    pub scope: Scope,
    /// Where the offset lives when this sink is the home.
    pub home: Home,
    /// Who refuses a stale writer.
    pub enforcement: Enforcement,
    /// How long a paused holder can delay the next owner.
    pub takeover: Takeover,
}

/// Proof that the coordinator confirmed the grant *after* it was registered at every sink. Only the SDK makes one.
#[derive(Clone, Copy, Debug)]
pub struct Verified {
    next_offset: Option<NextOffset>,
    home_initialised: bool,
    starts_at_earliest: bool,
    fence_holds: bool,
    position: Option<(NextOffset, i32)>,
    shift: Option<i64>,
}

impl Verified {
    pub(crate) const fn new(next_offset: Option<NextOffset>, home_initialised: bool) -> Self {
        Self {
            next_offset,
            home_initialised,
            starts_at_earliest: false,
            fence_holds: false,
            position: None,
            shift: None,
        }
    }

    pub(crate) const fn starting_at_earliest(self, starts_at_earliest: bool) -> Self {
        Self { starts_at_earliest, ..self }
    }

    pub(crate) const fn under_fence(self, fence_holds: bool) -> Self {
        Self { fence_holds, ..self }
    }

    pub(crate) const fn with_position(self, position: Option<(NextOffset, i32)>) -> Self {
        Self { position, ..self }
    }

    pub(crate) const fn with_shift(self, shift: Option<i64>) -> Self {
        Self { shift, ..self }
    }

    /// How far the pending reset moves the home's offset, if it is relative.
    pub(crate) const fn shift(&self) -> Option<i64> {
        self.shift
    }

    /// The offset and leader epoch that the coordinator has stored.
    pub(crate) const fn position(&self) -> Option<(NextOffset, i32)> {
        self.position
    }

    /// Whether nothing may be read or written: an operator's fence holds.
    pub(crate) const fn fence_holds(&self) -> bool {
        self.fence_holds
    }

    /// Proof for driving a sink without a coordinator: in its tests, or with a token that something else hands out.
    #[must_use]
    pub const fn without_coordinator(home_initialised: bool) -> Self {
        Self::new(None, home_initialised)
    }

    /// The same without the word that the home has an offset: where one is to be set anew.
    pub(crate) const fn of_any_home(self) -> Self {
        Self { home_initialised: false, ..self }
    }

    /// The coordinator's committed offset; nothing when it is not the home or never had one.
    #[must_use]
    pub const fn next_offset(&self) -> Option<NextOffset> {
        self.next_offset
    }

    /// Whether the partition appeared after the group knew its topic: without an offset it starts at its earliest
    /// record, whatever the reset policy says.
    #[must_use]
    pub const fn starts_at_earliest(&self) -> bool {
        self.starts_at_earliest
    }

    /// Whether the home certainly has an offset. If so, an absent one is [`SinkError::Misconfigured`].
    #[must_use]
    pub const fn home_initialised(&self) -> bool {
        self.home_initialised
    }
}

/// Destination that keeps the highest epoch it has seen for each resource and refuses older ones.
///
/// An implementation compares and stores the epoch in the same atomic step as the data; a check before the write is not
/// fencing.
pub trait FencedSink: Send + Sync + 'static {
    /// Writes of one grant.
    type Writer: FencedWriter;

    /// Name in the group's settings, in errors and metrics; a name as of `tenure_model`.
    fn name(&self) -> &str;

    /// What the sink promises.
    fn capabilities(&self) -> Capabilities;

    /// Makes ready what a registration will need, such as a connection. Called when a partition is announced, before there
    /// is a grant: it registers nothing. What fails here is done at the registration. By default nothing.
    fn make_ready(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Shuts out earlier owners: raises the fence of `grant.resource` to `grant.epoch`.
    ///
    /// Called once per grant, before it is verified and before the resume point is read. Repeating it with the same
    /// grant does nothing. Never lowers the fence.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`] when a newer owner was here first; any other [`SinkError`].
    fn register(
        &self,
        grant: &Grant,
    ) -> impl Future<Output = Result<Registered<Self::Writer>, SinkError>> + Send;

    /// Checks that the sink is reachable and set up. A consumer is not ready until this has succeeded once.
    ///
    /// `grant` is a placeholder in the consumer's group and must not be registered. The default checks nothing.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]. `tenure why` shows its message, which should name the cause and the fix.
    fn check_access(&self, _grant: &Grant) -> impl Future<Output = Result<(), SinkError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Classifies an error of the sink's driver that a handler returned unconverted; `None` for any other type.
    ///
    /// Called for the handler's error and for each of its sources.
    fn classify(&self, _error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        None
    }

    /// Reads the committed offset, so that an idle owner notices a restore or a lossy failover. May run while the
    /// grant's writer is in use. The default returns `None`: not supported.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`] or [`SinkError::FenceRegressed`] if the fence has another epoch; any other.
    fn stored_offset(
        &self,
        _grant: &Grant,
    ) -> impl Future<Output = Result<Option<NextOffset>, SinkError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Reads the [leader epoch](Grant::leader_epoch) that the last commit stored. Called in each acquire.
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

/// The source's leader epoch, as a home has stored it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoredLeaderEpoch {
    /// The sink does not store leader epochs.
    Unsupported,
    /// None is stored for this partition.
    Absent,
    /// A pair that one commit stored. It is ignored unless the fence has the same offset.
    At {
        /// The committed offset.
        next_offset: NextOffset,
        /// Leader epoch of the record before it.
        leader_epoch: i32,
    },
}

/// A registration that is in.
#[derive(Debug)]
pub struct Registered<W> {
    /// Writes under the registered epoch.
    pub writer: W,
    /// Epoch that the fence had before, if it was an older one.
    pub displaced: Option<Epoch>,
}

/// Writes of one grant. How data is written is each sink's own; this is what the acquire needs.
pub trait FencedWriter: Send + 'static {
    /// Reads the resume point in a step of its own, after the fence is in and the grant is verified.
    ///
    /// Nothing: the home has no offset yet, and `verified.home_initialised()` is false.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] when the home was initialised and the offset is absent;
    /// [`SinkError::FenceRegressed`] when the fence is below the registered epoch; any other [`SinkError`].
    fn resume(
        &mut self,
        verified: &Verified,
    ) -> impl Future<Output = Result<Option<NextOffset>, SinkError>> + Send;

    /// Sets the first offset, once, under the epoch; answers the offset that counts.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], or any other [`SinkError`].
    fn initialise(
        &mut self,
        start: NextOffset,
    ) -> impl Future<Output = Result<NextOffset, SinkError>> + Send;

    /// Moves the offset to `to` under the epoch, also back, whether there is one or not: an operator wants it there.
    /// Nothing else changes. May be repeated. By default refused: then `tenure offsets undo` takes the reset back.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], or any other [`SinkError`].
    fn reset(&mut self, _to: NextOffset) -> impl Future<Output = Result<(), SinkError>> + Send {
        std::future::ready(Err(SinkError::Misconfigured(
            "this home cannot move its offset for an operator: take the reset back with `tenure offsets undo`"
                .into(),
        )))
    }

    /// Finds out what became of a write whose outcome is unknown. The only legal call after [`SinkError::Unknown`].
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]; after another `Unknown`, resolve again.
    fn resolve(&mut self) -> impl Future<Output = Result<Resolved, SinkError>> + Send;

    /// Ends the use of the grant and gives resources back. Never lowers the fence.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]; the grant is over all the same.
    fn retire(self) -> impl Future<Output = Result<(), SinkError>> + Send;
}

/// What became of a write whose outcome was unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolved {
    /// It is in; go on from this offset.
    Applied(NextOffset),
    /// It certainly did not happen and cannot happen any more; the home is at this offset.
    NotApplied(NextOffset),
}

/// Sink beside the home: fenced by epoch, idempotent by (topic id, partition, offset), holds no offset of the group.
pub trait RegisterOnly: Send + Sync + 'static {
    /// As [`FencedSink::name`].
    fn name(&self) -> &str;

    /// As [`FencedSink::capabilities`].
    fn capabilities(&self) -> Capabilities;

    /// As [`FencedSink::make_ready`].
    fn make_ready_only(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// As [`FencedSink::check_access`].
    fn check_access_only<'a>(&'a self, _grant: &'a Grant) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// As [`FencedSink::classify`].
    fn classify_only(&self, _error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        None
    }

    /// As [`FencedSink::register`]; answers the displaced epoch.
    fn register_only<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<Epoch>, SinkError>>;

    /// Takes records from `to` on as new ones again, under a grant that is registered: an operator wants them read anew. May
    /// be repeated. By default nothing: a sink that knows no replay by an offset.
    fn go_back_only<'a>(
        &'a self,
        _grant: &'a Grant,
        _to: NextOffset,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

impl<S: FencedSink> RegisterOnly for S {
    fn name(&self) -> &str {
        FencedSink::name(self)
    }

    fn capabilities(&self) -> Capabilities {
        FencedSink::capabilities(self)
    }

    fn make_ready_only(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.make_ready())
    }

    fn check_access_only<'a>(&'a self, grant: &'a Grant) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(self.check_access(grant))
    }

    fn classify_only(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        self.classify(error)
    }

    fn register_only<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<Epoch>, SinkError>> {
        Box::pin(async move { Ok(self.register(grant).await?.displaced) })
    }

    fn go_back_only<'a>(
        &'a self,
        grant: &'a Grant,
        to: NextOffset,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let mut writer = self.register(grant).await?.writer;
            match writer.resume(&Verified::without_coordinator(false)).await? {
                Some(applied) if applied > to => writer.reset(to).await,
                Some(_) | None => Ok(()),
            }
        })
    }
}
