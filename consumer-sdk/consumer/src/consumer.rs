//! The consumer, which joins a group and runs a handler for each partition that it owns.
//!
//! Each grant has its own task, which acquires the partition, runs the handler, drains and releases. A slow partition
//! does not delay the others.

mod buffer;
mod builder;
mod committed;
mod control;
mod driver;
mod errors;
mod home;
mod hook;
mod input;
mod inspect;
mod lifecycle;
#[doc(hidden)]
pub mod local;
mod log_state;
mod owned;
mod parts;
mod policy;
mod prepare;
mod probe;
mod publish;
mod refusal;
mod resets;
mod run;
mod scope;
mod setup;
mod skips;
mod steps;
mod stream;
mod subscription;
mod succession;
mod tools;
mod topics;
mod truncation;
mod window;

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_model::{Clock, GroupId, Takeover, TopicName};
use tokio::sync::{mpsc, watch};

pub use self::builder::{BuildError, ConsumerBuilder};
pub use self::hook::AcquireStep;
pub use self::input::{Batch, HandlerPhase, Input, Limits};
pub use self::inspect::Inspector;
use self::inspect::{Grants, Unread};
pub use self::lifecycle::{LIFECYCLE_EVENTS_MAX, Lifecycle, LifecycleEvents};
pub use self::log_state::TruncationPolicy;
pub(crate) use self::owned::Handler;
pub use self::owned::Owned;
use self::owned::{AnyHandler, any_handler};
use self::parts::{Parts, Running, Setup};
pub use self::policy::{DeadLetter, DeadLetterSink, ErrorPolicy, Then};
pub use self::prepare::Preparation;
use self::prepare::Preparations;
pub use self::probe::Probe;
pub use self::stream::{Finish, Ownership, OwnershipStream, Work};
use self::subscription::{Awaited, Pattern, Subscription};
pub use crate::backoff::Backoff;
use crate::coordinator::{Coordinator, SessionCoordinator};
pub use crate::counters::Counters;
pub use crate::handler_error::HandlerError;
use crate::letters::LetterStore;
use crate::offsets::CoordinatorOffsets;
#[doc(inline)]
pub use crate::partition::End;
use crate::report::Reporter;
use crate::rollout::Rollout;
use crate::session::{EndCause, Extensions, Session, SessionConfig, SessionEvent};
use crate::sink::{BoxError, FencedSink};
use crate::source::RecordSource;

/// A configured member of a group. Start it with [`Consumer::run`].
///
/// `S` is the sink that stores the offsets, and determines the writer that handlers receive.
pub struct Consumer<S: FencedSink = CoordinatorOffsets> {
    member: Member,
    home: PhantomData<fn() -> S>,
}

/// A [`Consumer`] with a home of any type.
pub(crate) struct Member {
    parts: Parts,
    session: SessionConfig,
    extensions: Extensions,
    patterns: Vec<Pattern>,
    awaited: Awaited,
    stop: watch::Sender<Option<Duration>>,
    coordinator: watch::Sender<Option<Weak<dyn Coordinator>>>,
}

impl<S: FencedSink> fmt::Debug for Consumer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("session", &self.member.session).finish_non_exhaustive()
    }
}

impl Consumer<CoordinatorOffsets> {
    /// Creates a builder for a consumer of `topics` in `group` that reads from `source`. `coordinators` lists the
    /// `host:port` of one or more nodes, through which the consumer finds the Raft leader.
    #[must_use]
    pub fn builder(
        group: GroupId,
        topics: Vec<TopicName>,
        source: Arc<dyn RecordSource>,
        coordinators: Vec<String>,
    ) -> ConsumerBuilder<CoordinatorOffsets> {
        ConsumerBuilder::new(group, topics, source, coordinators)
    }
}

impl<S: FencedSink> Consumer<S> {
    /// The consumer's counters, which can be read while it runs.
    #[must_use]
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.member.parts.counters)
    }

    /// Adds figures to this consumer's heartbeats.
    #[must_use]
    pub fn reporter(&self) -> Reporter {
        self.member.parts.reporter.clone()
    }

    /// Sets the dead letters of the home.
    #[doc(hidden)]
    pub fn set_letter_store(&mut self, store: Arc<dyn LetterStore>) {
        self.member.parts.reporter.set_keeps_skipped_records();
        self.member.parts.letter_store = Some(store);
    }

    /// Keeps the [details](crate::details) of errors and reasons from the coordinator.
    #[doc(hidden)]
    pub fn withhold_details(&mut self) {
        let Member { parts, session, extensions, .. } = &mut self.member;
        extensions.withholding.client = Some(session.client.clone());
        parts.reporter.set_withholding(extensions.withholding.clone());
    }

    /// A handle with which another task shuts the consumer down.
    #[must_use]
    pub fn stopper(&self) -> Stopper {
        Stopper { stop: self.member.stop.clone() }
    }

    /// A handle for a readiness probe.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        Readiness {
            coordinators: vec![self.member.coordinator.subscribe()],
            setups: vec![Arc::clone(&self.member.parts.setup)],
        }
    }

    /// A handle that reports the consumer's partitions and counters while it runs.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector {
            readiness: self.readiness(),
            grants: Arc::clone(&self.member.parts.grants),
            counters: self.counters(),
        }
    }

    /// What its settings and defaults amount to.
    #[doc(hidden)]
    #[must_use]
    pub fn failure_policy(&self) -> FailurePolicy {
        let Member { session, extensions, .. } = &self.member;
        FailurePolicy {
            lease_ttl: Duration::from_millis(session.lease.ttl_ms),
            takeover: session.settings.takeover,
            continue_for: extensions.continue_for,
            silence_max: extensions.silence_max,
        }
    }

    /// Subscribes to the consumer's later lifecycle events.
    #[must_use]
    pub fn lifecycle(&self) -> LifecycleEvents {
        self.member.parts.events.listen()
    }

    /// Joins the group and runs `handler` once for each owned partition, until it is stopped.
    ///
    /// Each call of the handler runs in its own task, and should return `Ok` once its input has ended. If it returns
    /// earlier, the partition is released and granted again after a backoff. The [`ErrorPolicy`] decides what follows
    /// an error or a panic; by default, the partition is released too. After a sink outage, the handler restarts
    /// regardless of the policy. An error caused by `Fenced` is not a failure: it means that the partition has a newer
    /// owner.
    ///
    /// A handler that misses its drain deadline is aborted at its next `.await`, and the partition is released. Code
    /// that blocks cannot be aborted, but its grant ends, so the SDK refuses its writes, and so does the sink once the
    /// next owner has registered.
    ///
    /// # Errors
    ///
    /// [`ConsumerError`] if the membership has ended and the consumer must not rejoin.
    pub async fn run<F, Fut>(self, handler: F) -> Result<Stopped, ConsumerError>
    where
        F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.member.run(any_handler(handler)).await
    }

    /// Like [`Consumer::run`], but calls `prepare` for each incoming partition while its current owner is still
    /// working. Use it to load state, open connections or fill caches. `own` receives the result.
    ///
    /// The coordinator revokes the partition once `prepare` has returned or the prepare deadline (30 s by default) has
    /// passed, so the partition pauses only for the drain. The current owner continues meanwhile, so prepared state may
    /// be out of date: bring it up to [`Owned::resume`], which is read after the epoch is registered. Records are
    /// prefetched too, and used only if they continue from that offset.
    ///
    /// `prepare` runs after the partition is acquired if there was no time for it (the owner died or the group is
    /// starting), if it failed, or if the handler restarts. Its error then counts as the handler's.
    ///
    /// # Errors
    ///
    /// As [`Consumer::run`].
    pub async fn run_warm<W, P, PFut, F, Fut>(
        self,
        prepare: P,
        own: F,
    ) -> Result<Stopped, ConsumerError>
    where
        W: Send + 'static,
        P: Fn(Preparation) -> PFut + Send + Sync + 'static,
        PFut: Future<Output = Result<W, BoxError>> + Send + 'static,
        F: Fn(Owned<S>, W) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let (consumer, handler) = self.into_warm(prepare, own);
        consumer.run(handler).await
    }

    /// The consumer and the handler that [`Consumer::run_warm`] runs.
    pub(crate) fn into_warm<W, P, PFut, F, Fut>(
        mut self,
        prepare: P,
        own: F,
    ) -> (Self, impl Fn(Owned<S>) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync + 'static)
    where
        W: Send + 'static,
        P: Fn(Preparation) -> PFut + Send + Sync + 'static,
        PFut: Future<Output = Result<W, BoxError>> + Send + 'static,
        F: Fn(Owned<S>, W) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.member.session.prepares = true;
        self.member.parts.preparations = Preparations::by(Arc::new(move |preparation| {
            let load = prepare(preparation);
            Box::pin(async move { Ok(Box::new(load.await?) as Box<dyn Any + Send>) })
        }));
        let own = Arc::new(own);
        let handler = move |mut owned: Owned<S>| {
            let (own, loaded) = (Arc::clone(&own), owned.parts.loaded.take());
            let run = async move {
                let loaded = loaded.and_then(|loaded| loaded.downcast::<W>().ok());
                let loaded = loaded.ok_or("nothing was loaded: this is a bug")?;
                own(owned, *loaded).await
            };
            Box::pin(run) as BoxFuture<'static, _>
        };
        (self, handler)
    }

    /// As [`Consumer::run`], on a session that something else has started.
    pub(crate) fn run_with<F, Fut>(
        self,
        coordinator: Arc<dyn Coordinator>,
        events: mpsc::UnboundedReceiver<SessionEvent>,
        handler: F,
    ) -> BoxFuture<'static, Result<Stopped, ConsumerError>>
    where
        F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let topics = self.member.subscription();
        Box::pin(self.member.run_on(coordinator, events, any_handler(handler), topics))
    }
}

impl Member {
    /// Boxed, so that it is compiled here and not by whoever awaits it.
    fn run(mut self, handler: AnyHandler) -> BoxFuture<'static, Result<Stopped, ConsumerError>> {
        Box::pin(async move {
            let subscription = self.subscription();
            let mut stop = self.stop.subscribe();
            let interval = self.parts.settings.topics_interval;
            tokio::select! {
                biased;
                // Before the first listing, there is no group to leave.
                Ok(_) = stop.wait_for(Option::is_some) => {
                    return Ok(Stopped { clean: true, handlers_aborted: 0 });
                }
                () = topics::first(&subscription, &*self.parts.source, interval), if subscription.has_patterns() => {}
                () = std::future::ready(()), if !subscription.has_patterns() => {}
            }
            self.session.topics = subscription.names();
            self.extensions.has_patterns = subscription.has_patterns();
            let (session, events) =
                Session::start_with(self.session.clone(), self.extensions.clone());
            let coordinator = Arc::new(SessionCoordinator::new(session));
            self.run_on(coordinator, events, handler, subscription).await
        })
    }

    fn subscription(&self) -> Arc<Subscription> {
        Arc::new(Subscription::new(&self.session, self.patterns.clone(), self.awaited.clone()))
    }

    async fn run_on(
        self,
        coordinator: Arc<dyn Coordinator>,
        events: mpsc::UnboundedReceiver<SessionEvent>,
        handler: AnyHandler,
        topics: Arc<Subscription>,
    ) -> Result<Stopped, ConsumerError> {
        let Self { parts, session, stop, coordinator: shown, .. } = self;
        shown.send_replace(Some(Arc::downgrade(&coordinator)));
        let clock: Arc<dyn Clock> = Arc::clone(&session.clock);
        Running { parts, coordinator, clock, topics }
            .run(handler, session.group, events, stop.subscribe())
            .await
    }
}

/// When a member is replaced, and how long it works without a coordinator. A duration of zero turns its feature off.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct FailurePolicy {
    pub lease_ttl: Duration,
    pub takeover: Takeover,
    pub continue_for: Duration,
    pub silence_max: Duration,
}

/// Shuts a consumer down gracefully. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Stopper {
    stop: watch::Sender<Option<Duration>>,
}

impl Stopper {
    /// Makes the consumer drain, release its partitions at their final offsets and leave the group. [`Consumer::run`]
    /// returns within `deadline`, even if a handler, the source or the coordinator hangs. Later calls have no effect.
    pub fn stop(&self, deadline: Duration) {
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            stop.get_or_insert(deadline);
            first
        });
    }
}

/// Reports whether one or more consumers are ready. Cheap to clone.
#[derive(Clone)]
pub struct Readiness {
    coordinators: Vec<watch::Receiver<Option<Weak<dyn Coordinator>>>>,
    setups: Vec<Arc<Setup>>,
}

impl fmt::Debug for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Readiness").field("is_ready", &self.is_ready()).finish()
    }
}

impl Readiness {
    /// Whether the consumer has reached its source and sinks once, is not [refused](Self::is_refused), has joined, and has
    /// a live lease or [continues without one](ConsumerBuilder::continue_for). Of several consumers, whether that holds
    /// for all.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_in_group()
            && self.rollouts().all(|rollout| rollout.is_announced())
            && self.setups.iter().all(|setup| setup.is_ready())
    }

    /// Whether the source or a sink has failed to log in for 15 seconds, because of credentials or certificates.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.setups.iter().any(|setup| setup.is_refused())
    }

    /// Whether the coordinator has found that a consumer does clearly worse than other members, or fails at a record that
    /// they would ignore. Only a `Service` is judged in this way. It does not affect [`Readiness::is_ready`].
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.rollouts().any(|rollout| rollout.is_failing)
    }

    /// Why a rollout should halt at this process, with the next step. It does not affect [`Readiness::is_ready`].
    #[must_use]
    pub fn rollout_halt(&self) -> Option<String> {
        self.rollouts().find_map(|rollout| rollout.halt)
    }

    /// Whether a `Service` is unready because another member may still skip an event type that it adds.
    #[must_use]
    pub fn awaits_other_members(&self) -> bool {
        self.is_in_group() && self.rollouts().any(|rollout| !rollout.is_announced())
    }

    fn rollouts(&self) -> impl Iterator<Item = Rollout> {
        self.coordinators.iter().filter_map(|each| each.borrow().as_ref()?.upgrade()?.rollout())
    }

    fn is_in_group(&self) -> bool {
        self.coordinators.iter().all(|coordinator| {
            let coordinator = coordinator.borrow().as_ref().and_then(Weak::upgrade);
            coordinator.is_some_and(|coordinator| coordinator.is_ready())
        })
    }

    /// Combines two handles, for a process that runs several consumers.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.coordinators.extend(other.coordinators);
        self.setups.extend(other.setups);
        self
    }
}

/// The result of a requested shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped {
    /// Whether every handler returned, every partition was released and the source ended within the deadline.
    pub clean: bool,
    /// Handlers that had to be aborted.
    pub handlers_aborted: usize,
}

/// Why a consumer ended without a request to stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerError {
    /// The membership has ended.
    #[error("the membership has ended: {0}")]
    MembershipEnded(EndCause),
    /// The session's thread ended unexpectedly.
    #[error("the session has ended unexpectedly: this is a bug")]
    SessionGone,
}

#[cfg(test)]
mod tests;
