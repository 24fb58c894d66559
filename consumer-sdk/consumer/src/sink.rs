//! Fenced sinks, which refuse the writes of a stale owner.
//!
//! The types enforce the order of an acquire. [`FencedSink::register`] returns a writer, and [`FencedWriter::resume`]
//! reads the offset only with a [`Verified`], which the SDK creates after the coordinator has confirmed the grant.
//!
//! To add a sink that stores its fence in a row or key, implement [`FenceStore`].

mod budget;
mod call;
pub mod conformance;
mod doubt;
mod driver;
mod error;
mod fence;
mod idle;
mod login;
mod owner;
#[doc(hidden)]
pub mod poll;
mod pooler;
mod reconnect;
mod recorder;
#[doc(hidden)]
pub mod rows;
mod share;
mod store;

#[doc(hidden)]
pub use budget::{Purpose, handler_connections};
#[doc(hidden)]
pub use call::{
    ABANDONED_AFTER, Activity, CallLimits, ENDED_BY_HANDLER, PendingStatement, PendingStatements,
};
pub use doubt::look_up;
#[doc(hidden)]
pub use driver::timeout_while;
pub use driver::{answer_within, check_table};
pub use error::{BoxError, SinkError};
pub use fence::{Fencing, Role, Standing};
#[doc(hidden)]
pub use idle::{IdleLimit, OwnPool};
pub use login::{LOGIN_FAILED, Login, LoginValues, Secret};
#[doc(hidden)]
pub use reconnect::{Reconnect, is_timeout};
pub use recorder::Recorder;
#[doc(hidden)]
pub use share::{Claim, PoolBudget, Share};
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

/// The data that is protected from a stale writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All data of the partition.
    Partition,
    /// Each key that a newer owner has written.
    Key,
    /// Data that was already appended. A stale writer may still append.
    Append,
}

/// What enforces the fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// The resource, in the same atomic step as the write.
    Resource,
    /// The resource, as long as every writer goes through the SDK.
    Cooperative,
    /// The fence is not guaranteed. The text describes when it fails.
    BestEffort(&'static str),
}

/// How long a suspended owner can delay the next owner's registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// At most this long.
    Bounded(Duration),
    /// Until the owner resumes or exits. For example, a suspended SQLite writer keeps the file's lock.
    Unbounded,
}

/// The guarantees of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// The data that is protected from a stale writer.
    pub scope: Scope,
    /// Where the offset is stored if this sink is the home.
    pub home: Home,
    /// What enforces the fence.
    pub enforcement: Enforcement,
    /// How long a suspended owner can delay the next one.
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
    follows_lost_owners: bool,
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
            follows_lost_owners: false,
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

    pub(crate) const fn after_lost_owners(self, follows_lost_owners: bool) -> Self {
        Self { follows_lost_owners, ..self }
    }

    pub(crate) const fn follows_lost_owners(&self) -> bool {
        self.follows_lost_owners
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

    /// Creates the proof without a coordinator, for a sink's tests or for epochs that another system grants.
    #[must_use]
    pub const fn without_coordinator(home_initialised: bool) -> Self {
        Self::new(None, home_initialised)
    }

    /// The same without the word that the home has an offset: where one is to be set anew.
    pub(crate) const fn of_any_home(self) -> Self {
        Self { home_initialised: false, ..self }
    }

    /// The offset that the coordinator stores, or `None` if it is not the home or has no offset.
    #[must_use]
    pub const fn next_offset(&self) -> Option<NextOffset> {
        self.next_offset
    }

    /// Whether the partition was added to an existing topic. Without an offset, it then starts at its earliest record
    /// regardless of the reset policy.
    #[must_use]
    pub const fn starts_at_earliest(&self) -> bool {
        self.starts_at_earliest
    }

    /// Whether the home is known to have an offset. If so, a missing offset is [`SinkError::Misconfigured`].
    #[must_use]
    pub const fn home_initialised(&self) -> bool {
        self.home_initialised
    }
}

/// A destination that stores the highest epoch for each resource and refuses lower ones.
///
/// An implementation compares and stores the epoch in the same atomic step as the data; a check before the write is not
/// fencing.
pub trait FencedSink: Send + Sync + 'static {
    /// The writer for one grant.
    type Writer: FencedWriter;

    /// The sink's name in the group's settings, errors and metrics. It must be a valid name in `tenure_model`.
    fn name(&self) -> &str;

    /// The guarantees of the sink.
    fn capabilities(&self) -> Capabilities;

    /// Prepares for a registration, for example by connecting. It is called before the partition is granted, and must
    /// not register anything. Whatever fails here is repeated during registration. The default does nothing.
    fn make_ready(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Fences earlier owners by raising the epoch of `grant.resource` to `grant.epoch`.
    ///
    /// It is called before the grant is verified and the offset is read. It must be idempotent, and must never lower
    /// the epoch.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`] if a newer owner has already registered, or any other [`SinkError`].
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

/// The result of a registration.
#[derive(Debug)]
pub struct Registered<W> {
    /// The writer for the registered epoch.
    pub writer: W,
    /// Epoch that the fence had before, if it was an older one.
    pub displaced: Option<Epoch>,
}

/// The writer for one grant. This trait has the methods that an acquire needs; each sink adds its own for writing data.
pub trait FencedWriter: Send + 'static {
    /// Reads the offset to resume at, after the epoch is registered and the grant is verified.
    ///
    /// Returns `None` if the home has no offset yet and `verified.home_initialised()` is false.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] when the home was initialised and the offset is absent;
    /// [`SinkError::FenceRegressed`] when the fence is below the registered epoch; any other [`SinkError`].
    fn resume(
        &mut self,
        verified: &Verified,
    ) -> impl Future<Output = Result<Option<NextOffset>, SinkError>> + Send;

    /// Stores `start` under the epoch unless the home already has an offset. Returns the stored offset.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], or any other [`SinkError`].
    fn initialise(
        &mut self,
        start: NextOffset,
    ) -> impl Future<Output = Result<NextOffset, SinkError>> + Send;

    /// Sets the offset to `to` under the epoch, for an operator's reset. The offset may move back or be missing before.
    /// The call must be idempotent and change nothing else. The default returns an error, and `tenure offsets undo`
    /// then cancels the reset.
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

    /// Determines the outcome of a write that failed with [`SinkError::Unknown`]. No other call is allowed until it
    /// succeeds.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]; after another `Unknown`, resolve again.
    fn resolve(&mut self) -> impl Future<Output = Result<Resolved, SinkError>> + Send;

    /// Closes the writer and frees its resources. It must not lower the epoch.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`]. The grant ends regardless.
    fn retire(self) -> impl Future<Output = Result<(), SinkError>> + Send;
}

/// The resolved outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolved {
    /// The write was applied. Continue from this offset.
    Applied(NextOffset),
    /// The write was not applied and no longer can be. The home is at this offset.
    NotApplied(NextOffset),
}

/// A secondary sink. It is fenced by epoch and idempotent by topic ID, partition and offset, but does not store the
/// group's offsets.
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

    /// As [`FencedSink::register`]. Returns the displaced epoch.
    fn register_only<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<Epoch>, SinkError>>;

    /// Makes the sink accept records from `to` on again, after an operator's reset. The call must be idempotent. The
    /// default does nothing, which suits a sink that does not detect replays by offset.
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
