//! The consumer: joins a group, owns partitions one by one, and runs a handler for each.
//!
//! Each grant has a task of its own: acquire, handler, drain, release. Grants share nothing that one of them could
//! hold up for the others.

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
mod steps;
mod stream;
mod succession;
mod tools;
mod topics;
mod truncation;

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use regex::Regex;
use tenure_model::{Clock, GroupId, TopicName};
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
use self::topics::Subscription;
pub use crate::backoff::Backoff;
use crate::coordinator::{Coordinator, SessionCoordinator};
pub use crate::counters::Counters;
pub use crate::handler_error::HandlerError;
use crate::offsets::CoordinatorOffsets;
#[doc(inline)]
pub use crate::partition::End;
use crate::report::Reporter;
use crate::session::{EndCause, Extensions, Session, SessionConfig, SessionEvent};
use crate::sink::{BoxError, FencedSink};
use crate::source::RecordSource;

/// A member of a group that is ready to run.
///
/// The type of its home is in the hands of its handler alone: what runs the handler is compiled in this crate.
pub struct Consumer<S: FencedSink = CoordinatorOffsets> {
    member: Member,
    home: PhantomData<fn() -> S>,
}

/// A [`Consumer`] with a home of any type.
pub(crate) struct Member {
    parts: Parts,
    session: SessionConfig,
    extensions: Extensions,
    pattern: Option<Regex>,
    stop: watch::Sender<Option<Duration>>,
    coordinator: watch::Sender<Option<Weak<dyn Coordinator>>>,
}

impl<S: FencedSink> fmt::Debug for Consumer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("session", &self.member.session).finish_non_exhaustive()
    }
}

impl Consumer<CoordinatorOffsets> {
    /// Starts to describe a consumer of `topics` in `group`, which reads from `source` and finds its raft leader from
    /// `coordinators` (`host:port` of any nodes).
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
    /// What this consumer did so far; readable while it runs.
    #[must_use]
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.member.parts.counters)
    }

    /// Adds figures to this consumer's heartbeats.
    #[must_use]
    pub fn reporter(&self) -> Reporter {
        self.member.parts.reporter.clone()
    }

    /// Starts a shutdown from elsewhere.
    #[must_use]
    pub fn stopper(&self) -> Stopper {
        Stopper { stop: self.member.stop.clone() }
    }

    /// Whether the consumer is in the group, from elsewhere.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        Readiness {
            coordinators: vec![self.member.coordinator.subscribe()],
            setups: vec![Arc::clone(&self.member.parts.setup)],
        }
    }

    /// Looks into this consumer while it runs.
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector {
            readiness: self.readiness(),
            grants: Arc::clone(&self.member.parts.grants),
            counters: self.counters(),
        }
    }

    /// What happens to this consumer from now on, for frameworks that show it or act on it.
    #[must_use]
    pub fn lifecycle(&self) -> LifecycleEvents {
        self.member.parts.events.listen()
    }

    /// Joins the group and runs `handler` once for each owned partition, until it is stopped.
    ///
    /// The handler runs as a task of its own. It returns `Ok` once its input has ended; an early return gives the
    /// partition back, and the coordinator grants it again, later. What an error or a panic does is the
    /// [`ErrorPolicy`]'s; by default it gives the partition back too. After a sink outage the handler restarts, whatever
    /// the policy. An error that has `Fenced` in its chain is a quiet end: a newer owner exists.
    ///
    /// A handler that does not return by its deadline is aborted, which takes effect at its next `.await`. One that is
    /// stuck in code without any is not stopped by this process: its lease is, so that its writes are refused locally,
    /// and the resource refuses them by epoch. The partition is given back meanwhile.
    ///
    /// # Errors
    ///
    /// [`ConsumerError`] when the membership ended and is not to be taken up again.
    pub async fn run<F, Fut>(self, handler: F) -> Result<Stopped, ConsumerError>
    where
        F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.member.run(any_handler(handler)).await
    }

    /// As [`Consumer::run`], with `prepare` run ahead of each partition that is to come, while its present owner still
    /// works: to load state, open connections, fill caches. `own` gets what it made.
    ///
    /// The coordinator waits for `prepare` before it asks the present owner, at most for its prepare deadline (30 s by
    /// default), and then the move costs as little as the last drain. What is loaded early is a hint: between then and
    /// the cut-over the owner has gone on. Catch it up to [`Owned::resume`], which is read after the fence is in.
    /// Records are read ahead meanwhile too, and used only if they continue from the resume point.
    ///
    /// A partition that comes without a preparation (its owner died, a start of the group) and one whose preparation
    /// failed are prepared once they are acquired; there an error counts as the handler's. So is one whose handler is
    /// run again.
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
                // Before there is a topic to read, there is no group to leave.
                Ok(_) = stop.wait_for(Option::is_some) => {
                    return Ok(Stopped { clean: true, handlers_aborted: 0 });
                }
                () = subscription.first(&*self.parts.source, interval), if self.pattern.is_some() => {}
                () = std::future::ready(()), if self.pattern.is_none() => {}
            }
            self.session.topics = subscription.names();
            let (session, events) = Session::start_with(self.session.clone(), self.extensions);
            let coordinator = Arc::new(SessionCoordinator::new(session));
            self.run_on(coordinator, events, handler, subscription).await
        })
    }

    fn subscription(&self) -> Arc<Subscription> {
        Arc::new(Subscription::new(self.session.topics.clone(), self.pattern.clone()))
    }

    async fn run_on(
        self,
        coordinator: Arc<dyn Coordinator>,
        events: mpsc::UnboundedReceiver<SessionEvent>,
        handler: AnyHandler,
        topics: Arc<Subscription>,
    ) -> Result<Stopped, ConsumerError> {
        let Self { parts, session, extensions: _, pattern: _, stop, coordinator: shown } = self;
        shown.send_replace(Some(Arc::downgrade(&coordinator)));
        let clock: Arc<dyn Clock> = Arc::clone(&session.clock);
        Running { parts, coordinator, clock, topics }
            .run(handler, session.group, events, stop.subscribe())
            .await
    }
}

/// Starts a clean shutdown. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Stopper {
    stop: watch::Sender<Option<Duration>>,
}

impl Stopper {
    /// Asks the consumer to drain, release its partitions at their final offsets and leave. [`Consumer::run`] returns
    /// within `deadline`, whatever handlers, source and coordinator do. Only the first call counts.
    pub fn stop(&self, deadline: Duration) {
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            stop.get_or_insert(deadline);
            first
        });
    }
}

/// Whether a consumer is in its group, or all of several. Cheap to clone.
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
            && self.setups.iter().all(|setup| setup.has_passed() && !setup.is_refused())
    }

    /// Whether the source or a sink has failed to log in for 15 seconds, because of credentials or certificates.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.setups.iter().any(|setup| setup.is_refused())
    }

    fn is_in_group(&self) -> bool {
        self.coordinators.iter().all(|coordinator| {
            let coordinator = coordinator.borrow().as_ref().and_then(Weak::upgrade);
            coordinator.is_some_and(|coordinator| coordinator.is_ready())
        })
    }

    /// Readiness of a process with more than one consumer.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.coordinators.extend(other.coordinators);
        self.setups.extend(other.setups);
        self
    }
}

/// How a consumer that was asked to stop has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped {
    /// Whether every handler returned, every partition was released and the source ended within the deadline.
    pub clean: bool,
    /// Handlers that had to be aborted.
    pub handlers_aborted: usize,
}

/// Why a consumer ended without being asked to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumerError {
    /// The membership is over.
    #[error("the membership has ended: {0}")]
    MembershipEnded(EndCause),
    /// The session's thread has ended without a word.
    #[error("the session has ended unexpectedly: this is a bug")]
    SessionGone,
}

#[cfg(test)]
mod tests;
