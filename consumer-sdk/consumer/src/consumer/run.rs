//! The run loop: session events go to the task of the grant that they name, and to no other.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tenure_model::{Epoch, GroupId, Partition, Tick};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::control::Control;
use super::lifecycle::{EventSender, Lifecycle};
use super::owned::AnyHandler;
use super::parts::Running;
use super::{ConsumerError, Stopped, driver, publish, setup, topics};
use crate::coordinator::Coordinator;
use crate::grant::Grant;
use crate::offsets::CoordinatorOffsets;
use crate::partition::{End, LostCause, ReleaseReason};
use crate::repeats::Registration;
use crate::session::{EndCause, SessionEvent};
use crate::{letters, metrics};

/// Share of a shutdown's deadline that is kept for leaving and for the source.
const LEAVE_SHARE: u32 = 4;
/// Longest such part.
const LEAVE_MAX: Duration = Duration::from_secs(2);
/// Share of a shutdown's deadline that is left unused, so that the return itself is within it.
const RETURN_SHARE: u32 = 50;
/// Longest such part.
const RETURN_MAX: Duration = Duration::from_millis(50);
/// Share of a shutdown's deadline during which partitions wait for their successors.
const HANDOVER_SHARE: u32 = 4;
/// Longest such part.
const HANDOVER_MAX: Duration = Duration::from_secs(5);
/// How long grants are waited for after the membership has ended, beyond the grace of a lost one.
const LOST_EXTRA: Duration = Duration::from_secs(5);

/// Ends the membership when the run ends or is dropped, whatever still holds the link: a commit in the background, or
/// what a handler has left behind.
struct Bound {
    offsets: CoordinatorOffsets,
    coordinator: Arc<dyn Coordinator>,
}

/// Tells the end, whichever way the run ends.
struct Ends(Arc<EventSender>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.emit(Lifecycle::Ended);
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        self.offsets.unbind();
        self.coordinator.abandon();
    }
}

impl Running {
    pub(crate) async fn run(
        self,
        handler: AnyHandler,
        group: GroupId,
        mut events: mpsc::UnboundedReceiver<SessionEvent>,
        mut stop: watch::Receiver<Option<Duration>>,
    ) -> Result<Stopped, ConsumerError> {
        let running = Arc::new(self);
        running.parts.offsets.bind(Arc::clone(&running.coordinator));
        let _bound = Bound {
            offsets: running.parts.offsets.clone(),
            coordinator: Arc::clone(&running.coordinator),
        };
        let _ends = Ends(Arc::clone(&running.parts.events));
        let joined = Arc::new(Notify::new());
        let repeats = Registration::new(group.clone());
        let mut background = JoinSet::new();
        background.spawn(repeats.log_each_minute());
        background.spawn(topics::report(
            Arc::clone(&running.parts.source),
            Arc::clone(&running.coordinator),
            Arc::clone(&running.topics),
            running.parts.settings.topics_interval,
            Arc::clone(&joined),
        ));
        if let Some(store) = &running.parts.letter_store
            && let Some(session) = running.coordinator.session()
        {
            background.spawn(letters::stream::run(Arc::clone(store), session, group.clone()));
        }
        background.spawn(setup::watch(Arc::clone(&running), group));
        background.spawn(Arc::clone(&running).report_work());
        background.spawn(publish::publish(
            running.parts.metrics.clone(),
            Arc::clone(&running.parts.counters),
            Arc::clone(&running.parts.grants),
            Arc::clone(&running.parts.setup),
            Arc::downgrade(&running.coordinator),
        ));
        let mut slots = Slots::new(Arc::clone(&running), handler);
        loop {
            tokio::select! {
                biased;
                length = asked(&mut stop) => {
                    return Ok(slots.shut_down(length, &mut events).await);
                }
                Some(done) = slots.tasks.join_next_with_id() => slots.finished(done),
                event = events.recv() => match event {
                    Some(SessionEvent::Joined { member_epoch }) => {
                        running.parts.events.emit(Lifecycle::Joined { member_epoch });
                        joined.notify_one();
                    }
                    Some(SessionEvent::Ended { cause }) => {
                        slots.lose_all(&cause).await;
                        return Err(ConsumerError::MembershipEnded(cause));
                    }
                    Some(event) => slots.handle(event),
                    None => {
                        slots.lose_all(&EndCause::Failed("no more events".to_owned())).await;
                        return Err(ConsumerError::SessionGone);
                    }
                },
            }
        }
    }
}

fn make_sinks_ready(running: Arc<Running>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let also = running.parts.also.iter().map(|sink| sink.make_ready_only());
        futures::future::join(running.parts.home.make_ready_only(), join_all(also)).await;
    })
}

/// Waits until a shutdown is asked for; answers its deadline.
async fn asked(stop: &mut watch::Receiver<Option<Duration>>) -> Duration {
    match stop.wait_for(Option::is_some).await.map(|asked| *asked) {
        Ok(length) => length.unwrap_or_default(),
        Err(_nobody_can_ask) => std::future::pending().await,
    }
}

/// One partition: the grant at work, and a newer one that waits for it to end.
struct Slot {
    epoch: Epoch,
    control: Arc<Control>,
    next: Option<Grant>,
}

/// Tasks of all grants. Every action names the epoch that it is for; one for another epoch does nothing.
struct Slots {
    running: Arc<Running>,
    handler: AnyHandler,
    slots: BTreeMap<Partition, Slot>,
    tasks: JoinSet<()>,
    grants: HashMap<Id, Grant>,
    /// Grants that were lost and not followed by another of the same partition here.
    lost: BTreeMap<Partition, Epoch>,
}

impl Slots {
    fn new(running: Arc<Running>, handler: AnyHandler) -> Self {
        Self {
            running,
            handler,
            slots: BTreeMap::new(),
            tasks: JoinSet::new(),
            grants: HashMap::new(),
            lost: BTreeMap::new(),
        }
    }

    fn handle(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Joined { .. } | SessionEvent::Ended { .. } => {}
            SessionEvent::Prepare(preparing) => {
                let parts = &self.running.parts;
                self.emit(Lifecycle::Preparing {
                    topic: preparing.topic.clone(),
                    partition: preparing.partition,
                });
                let (coordinator, ahead) = (&self.running.coordinator, parts.settings.read_ahead);
                let sinks = make_sinks_ready(Arc::clone(&self.running));
                parts.preparations.begin(&preparing, &parts.source, ahead, sinks, coordinator);
            }
            SessionEvent::PreparationEnded { partition } => self.call_off(partition),
            SessionEvent::LeaseAtRisk { ends_at } => self.emit(Lifecycle::LeaseAtRisk { ends_at }),
            SessionEvent::LeaseRenewed => self.emit(Lifecycle::LeaseRenewed),
            SessionEvent::Granted(grant) => {
                let granted = match self.lost.remove(&grant.partition) {
                    Some(lost) => Lifecycle::Regained { grant: grant.clone(), lost },
                    None => Lifecycle::Granted { grant: grant.clone() },
                };
                self.emit(granted);
                self.granted(grant);
            }
            SessionEvent::Revoked { partition, epoch, deadline } => {
                self.emit(Lifecycle::Revoking { partition, epoch, deadline });
                if let Some(control) = self.control(partition, epoch) {
                    control.end(End::Revoked { deadline });
                } else if self.drop_waiting(partition, epoch) {
                    self.running.give_back(partition, epoch, ReleaseReason::Revoked, "");
                }
            }
            SessionEvent::Lost { partition, epoch, cause } => {
                self.lost.insert(partition, epoch);
                self.emit(Lifecycle::Lost { partition, epoch, cause: cause.clone() });
                if let Some(control) = self.control(partition, epoch) {
                    control.end(End::Lost { cause });
                } else {
                    self.drop_waiting(partition, epoch);
                }
            }
        }
    }

    fn call_off(&mut self, partition: Partition) {
        self.emit(Lifecycle::PreparationEnded { partition });
        if self.running.parts.preparations.call_off(partition)
            && !self.slots.contains_key(&partition)
        {
            let source = Arc::clone(&self.running.parts.source);
            drop(tokio::spawn(async move { source.close(partition).await }));
        }
    }

    fn show_count(&self) {
        let count = self.running.parts.grants.count();
        self.running.parts.metrics.set(metrics::PARTITIONS_OWNED, count as f64);
    }

    fn emit(&self, event: Lifecycle) {
        self.running.parts.events.emit(event);
    }

    fn control(&self, partition: Partition, epoch: Epoch) -> Option<&Arc<Control>> {
        self.slots.get(&partition).filter(|slot| slot.epoch == epoch).map(|slot| &slot.control)
    }

    /// Drops a grant that waits for an older one to end; whether there was one.
    fn drop_waiting(&mut self, partition: Partition, epoch: Epoch) -> bool {
        let Some(slot) = self.slots.get_mut(&partition) else { return false };
        slot.next.take_if(|grant| grant.epoch == epoch).is_some()
    }

    fn granted(&mut self, grant: Grant) {
        let Some(slot) = self.slots.get_mut(&grant.partition) else { return self.start(grant) };
        let newest = slot.next.as_ref().map_or(slot.epoch, |next| next.epoch);
        if grant.epoch > newest {
            slot.control.end(End::Lost { cause: LostCause::Fenced { current: Some(grant.epoch) } });
            slot.next = Some(grant);
        }
    }

    fn start(&mut self, grant: Grant) {
        let Grant { partition, epoch, .. } = grant;
        let control = Arc::new(Control::default());
        let slot = Slot { epoch, control: Arc::clone(&control), next: None };
        self.slots.insert(partition, slot);
        let span = tracing::info_span!(
            "partition",
            group = %grant.group,
            topic = %grant.topic,
            partition = %partition.index,
            %epoch,
            handoff = %grant.handoff,
        );
        self.running.parts.grants.begin(&grant, &control);
        self.show_count();
        let (running, handler) = (Arc::clone(&self.running), Arc::clone(&self.handler));
        let serve = driver::serve(running, handler, grant.clone(), control);
        let task = self.tasks.spawn(serve.instrument(span));
        self.grants.insert(task.id(), grant);
    }

    fn finished(&mut self, done: Result<(Id, ()), JoinError>) {
        let (id, error) = match done {
            Ok((id, ())) => (id, None),
            Err(error) => (error.id(), Some(error)),
        };
        let Some(grant) = self.grants.remove(&id) else { return };
        let Grant { group, topic, partition, epoch, .. } = grant;
        self.running.parts.grants.end(partition, epoch);
        self.show_count();
        if let Some(error) = error {
            tracing::error!(
                %group, %topic, partition = %partition.index, %epoch, %error,
                "the task of a grant failed: this is a bug"
            );
            self.running.parts.offsets.forget(partition, epoch);
            let reason = ReleaseReason::HandlerFailed;
            self.running.give_back(partition, epoch, reason, &error.to_string());
        }
        let Some(slot) = self.slots.remove(&partition) else { return };
        if let Some(next) = slot.next {
            self.start(next);
        }
    }

    fn end_all(&mut self, end: &End) {
        self.running.parts.preparations.call_off_all();
        for (partition, slot) in &mut self.slots {
            slot.control.end(end.clone());
            if let Some(waiting) = slot.next.take() {
                let reason = ReleaseReason::Shutdown;
                self.running.give_back(*partition, waiting.epoch, reason, "");
            }
        }
    }

    /// Waits until every grant has ended; whether they did before `until`.
    async fn drained(&mut self, until: Instant) -> bool {
        while !self.tasks.is_empty() {
            match tokio::time::timeout_at(until, self.tasks.join_next_with_id()).await {
                Ok(Some(done)) => self.finished(done),
                Ok(None) => break,
                Err(_elapsed) => return false,
            }
        }
        true
    }

    async fn lose_all(mut self, cause: &EndCause) {
        self.end_all(&End::Lost { cause: LostCause::MembershipEnded(cause.to_string()) });
        let until = Instant::now() + self.running.parts.partition.lost_grace + LOST_EXTRA;
        self.drained(until).await;
        self.running.parts.source.shutdown(LEAVE_MAX).await;
    }

    /// Drains, releases, leaves and ends the source, within `length`.
    async fn shut_down(
        mut self,
        length: Duration,
        events: &mut mpsc::UnboundedReceiver<SessionEvent>,
    ) -> Stopped {
        let aborted_before = self.running.parts.counters.handlers_aborted();
        // Timers come late, and the promise is to be back by then.
        let length = length - (length / RETURN_SHARE).min(RETURN_MAX);
        let until = Instant::now() + length;
        let reserve = (length / LEAVE_SHARE).min(LEAVE_MAX);
        let drain = length - reserve;
        // The release itself comes after the handler: it gets the second half of the reserve's like.
        let handler = drain - reserve / 2;
        let deadline = self.running.clock.now().after(handler);
        let drained_until = Instant::now() + drain;
        self.hand_over((length / HANDOVER_SHARE).min(HANDOVER_MAX), deadline, events).await;
        self.end_all(&End::Shutdown { deadline });
        let drained = loop {
            tokio::select! {
                biased;
                drained = self.drained(drained_until) => break drained,
                Some(event) = events.recv() => self.handle_while_draining(event),
            }
        };
        self.tasks.abort_all();
        let left = until.saturating_duration_since(Instant::now());
        let running = Arc::clone(&self.running);
        let mirrored = async {
            if let Some(mirror) = &running.parts.mirror {
                mirror.flush(left).await;
            }
        };
        let end = async {
            let source = running.parts.source.shutdown(left);
            tokio::join!(running.coordinator.leave(left), source, mirrored);
        };
        let left_in_time = tokio::time::timeout_at(until, end).await.is_ok();
        let aborted = running.parts.counters.handlers_aborted() - aborted_before;
        let handlers_aborted = usize::try_from(aborted).unwrap_or(usize::MAX);
        Stopped { clean: drained && left_in_time && handlers_aborted == 0, handlers_aborted }
    }

    /// Keeps processing until each partition is revoked for a prepared successor, for at most `within`.
    async fn hand_over(
        &mut self,
        within: Duration,
        deadline: Tick,
        events: &mut mpsc::UnboundedReceiver<SessionEvent>,
    ) {
        let Running { parts, coordinator, .. } = &*self.running;
        if !parts.waits_for_successors || self.slots.is_empty() || !coordinator.announce_stop() {
            return;
        }

        let until = Instant::now() + within;
        while self.slots.values().any(|slot| !slot.control.has_ended()) {
            let event = tokio::select! {
                biased;
                () = tokio::time::sleep_until(until) => return,
                Some(done) = self.tasks.join_next_with_id() => {
                    self.finished(done);
                    continue;
                }
                event = events.recv() => event,
            };

            let Some(event) = event else { return };
            // The first end counts, and this one also has the shutdown's deadline.
            if let SessionEvent::Revoked { partition, epoch, deadline: drain_end } = event
                && let Some(control) = self.control(partition, epoch)
            {
                control.end(End::Shutdown { deadline: deadline.min(drain_end) });
            }
            self.handle_while_draining(event);
        }
    }

    /// Losses still stop their grants; a new grant goes straight back.
    fn handle_while_draining(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Granted(grant) => {
                let reason = ReleaseReason::Shutdown;
                self.running.give_back(grant.partition, grant.epoch, reason, "");
            }
            SessionEvent::Ended { cause } => {
                self.end_all(&End::Lost { cause: LostCause::MembershipEnded(cause.to_string()) });
            }
            SessionEvent::Prepare(_) => {}
            event @ (SessionEvent::Joined { .. }
            | SessionEvent::PreparationEnded { .. }
            | SessionEvent::LeaseAtRisk { .. }
            | SessionEvent::LeaseRenewed
            | SessionEvent::Revoked { .. }
            | SessionEvent::Lost { .. }) => self.handle(event),
        }
    }
}
