//! Takes a partition's records through the decoder, the `before` step and the handler.

pub(crate) mod backlog;
mod batch;
mod blame;
mod commit;
mod context;
mod due;
mod failure;
pub(crate) mod fetch;
mod first_due;
pub(crate) mod letters;
pub(crate) mod loans;
mod locks;
mod monitor;
pub(crate) mod new_types;
pub(crate) mod orphans;
mod replays;
pub(crate) mod schedule;
mod skips;
mod store;
mod timing;
pub(crate) mod unserved;
mod watchdog;
mod work;

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, Shared};
use parking_lot::Mutex;
use tenure_sdk::consumer::Input;
use tenure_sdk::finished::StoredMarkers;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{Epoch, GroupId, NextOffset, Partition, TopicName};
use tenure_sdk::report::Reporter;
use tenure_sdk::sink::poll::Poll;
use tenure_sdk::sink::{BoxError, CallLimits, SinkError};
use tenure_sdk::source::Record;
use tenure_sdk::{Limits, Owned};
use tenure_stored::{Change, Tables};
use tokio::time::{Instant, timeout};

use self::batch::{Cutter, Need};
pub(crate) use self::context::Context;
use self::loans::Loans;
use self::monitor::Monitor;
use self::new_types::NewTypes;
use self::replays::LastLetters;
use self::schedule::feed::Listed;
use self::schedule::slots::Slots;
use self::timing::Timed;
use crate::calls::Calls;
use crate::gauge::Gauge;
use crate::home::Work;
use crate::home::{Home, Transaction, Writer};
use crate::letter_topic::LetterTopic;
use crate::outbox::Outbox;
use crate::route::delivery::Delivery;
use crate::route::table::{Routes, check_same_parallel_keys};
use crate::route::{Entry, Route};
use crate::run::Run;
use crate::settings::Settings;
use crate::stored::deferred::Deferred;
use crate::stored::records::DeferredRecord;
use crate::turns::{Admission, CallLimit, Turn, TurnKind, Turns};
use crate::unfenced::UnfencedAttempts;

/// Completes when the partition is revoked or lost.
pub(crate) type Ending<'a> = Shared<BoxFuture<'a, ()>>;

/// How long after a batch, and how often from then on, an idle partition checks whether it has passed a marker.
const GAP_CHECKS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// What the partitions of a service share.
pub(crate) struct Worker<X: Transaction> {
    pub(crate) home: X::Home,
    pub(crate) group: GroupId,
    /// `None` without a database, like `deferred`.
    pub(crate) tables: Option<Arc<Tables>>,
    pub(crate) deferred: Option<Deferred>,
    /// Only without a database.
    letter_topic: Option<Arc<LetterTopic>>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) monitor: Monitor,
    unfenced: Arc<UnfencedAttempts>,
    pub(crate) attempts_max: u32,
    pub(crate) routes: Routes<X>,
    /// By the positions of their handlers, so that the topics of a pattern share one.
    subscriptions: Mutex<HashMap<Vec<usize>, Arc<Subscription<X>>>>,
    limits: Limits,
    /// `None` if no call spans partitions.
    polls: Option<Mutex<HashMap<TopicName, Arc<Poll<Admission>>>>>,
    /// Of a handler that has none of its own.
    pub(crate) deadline: Option<Duration>,
    limits_pauses: bool,
    /// The part of a shutdown that `before` steps may plan to use.
    step_drain_time: Duration,
    pub(crate) turns: Turns,
    /// 0 if the service has no place for dead letters.
    pub(crate) dead_letters_in_a_row: u32,
    cutters: Mutex<HashMap<Partition, Cutter>>,
    /// The last record of each partition that was deferred without a database.
    paused: Mutex<HashMap<Partition, Paused>>,
    last_letters: LastLetters,
    /// The partitions that hold a batch.
    pub(crate) busy: Gauge,
}

/// A record whose attempts outlast the restart of its partition.
#[derive(Clone, Copy)]
struct Paused {
    epoch: Epoch,
    offset: NextOffset,
    count: u32,
}

pub(crate) struct Subscription<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    handlers: Vec<Arc<dyn Route<X>>>,
    /// Whether a call can get a batch.
    waits_for_batches: bool,
    /// Otherwise, the most messages that share a transaction.
    shared_records: Mutex<usize>,
    /// Bounds the `before` step, if there is one.
    steps: Option<Slots>,
    /// Bounds the calls, if keys run in parallel.
    calls: Option<Slots>,
}

impl<X: Transaction> Subscription<X> {
    /// Whether messages may share a call or a transaction.
    fn shares(&self) -> bool {
        self.waits_for_batches
            || (X::Home::ABILITIES.rolls_back && self.handlers.iter().any(|route| route.shares()))
    }

    /// The most records that the handler's speed allows in a shared transaction.
    fn shared_records_max(&self) -> usize {
        if self.waits_for_batches { usize::MAX } else { *self.shared_records.lock() }
    }

    fn note_speed(&self, calls: &Calls) {
        let record_count = calls.record_count();
        if let Some(handled) = calls.succeeded().filter(|_| record_count > 0) {
            let limit = &mut *self.shared_records.lock();
            *limit = batch::next_shared_records(*limit, record_count, handled.end - handled.start);
        }
    }

    /// How many records of different keys may be in a handler at once.
    pub(crate) fn parallel_count(&self) -> usize {
        self.calls.as_ref().map_or(1, |slots| slots.count)
    }

    /// Whether the records of a partition overlap, so that they need a window.
    pub(crate) const fn is_scheduled(&self) -> bool {
        self.steps.is_some() || self.calls.is_some()
    }
}

/// One partition under one grant, with the right to move its offset.
pub(crate) struct Owner<'a, X: Transaction> {
    context: Arc<Context<'a, X>>,
    pub(crate) writer: &'a mut Writer<X>,
    pub(crate) committed: NextOffset,
    /// Whether its records stay out of the polls of its topic, because one of them may fail.
    is_alone: bool,
    /// The most records in its next run without a database.
    run_max: usize,
}

impl<'a, X: Transaction> Deref for Owner<'a, X> {
    type Target = Context<'a, X>;

    fn deref(&self) -> &Self::Target {
        &self.context
    }
}

impl<X: Transaction> Worker<X> {
    pub(crate) fn new(home: X::Home, routes: Routes<X>, settings: &Settings) -> Self {
        let abilities = X::Home::ABILITIES;
        let monitor = Monitor::new(&settings.group, settings.report_reasons);
        let dialect = X::Home::DIALECT.filter(|_| abilities.stores_records);
        let tables = dialect.map(|dialect| Arc::new(Tables::new(dialect, &settings.group)));
        Self {
            turns: Turns::new(settings, home.unscheduled_pool_size()),
            home,
            group: settings.group.clone(),
            deferred: tables.as_ref().map(|tables| Deferred::new(tables.deferred.clone())),
            tables,
            letter_topic: None,
            outbox: Arc::new(Outbox::new(&settings.group, Vec::new())),
            // Without a database or a letter topic, the last attempt could make no letter.
            attempts_max: if abilities.stores_records { settings.attempts_max } else { u32::MAX },
            unfenced: Arc::new(UnfencedAttempts::new(&settings.group, &monitor.reporter)),
            monitor,
            routes,
            subscriptions: Mutex::default(),
            limits: settings.batch,
            polls: (settings.shared_transactions && abilities.combines_partitions)
                .then(Mutex::default),
            deadline: settings.handler_deadline(abilities),
            limits_pauses: settings.has_idle_timeout,
            step_drain_time: settings.shutdown_timeout / 2,
            dead_letters_in_a_row: if abilities.stores_records {
                settings.dead_letters_in_a_row
            } else {
                0
            },
            cutters: Mutex::default(),
            paused: Mutex::default(),
            last_letters: LastLetters::default(),
            busy: Gauge::default(),
        }
    }

    /// Sends the figures with the heartbeats of a consumer that has not started yet.
    pub(crate) fn report_to(&mut self, reporter: Reporter) {
        self.unfenced = Arc::new(UnfencedAttempts::new(&self.group, &reporter));
        self.monitor.reporter = reporter;
    }

    pub(crate) fn publishing(self, outbox: Outbox) -> Self {
        Self { outbox: Arc::new(outbox), ..self }
    }

    pub(crate) fn limit_calls(&mut self, limits: Vec<CallLimit>) {
        limits.into_iter().for_each(|limit| self.turns.add(limit));
    }

    pub(crate) fn send_letters_to(&mut self, topic: LetterTopic, settings: &Settings) {
        self.letter_topic = Some(Arc::new(topic));
        self.dead_letters_in_a_row = settings.dead_letters_in_a_row;
        self.attempts_max = settings.attempts_max;
    }

    /// Whether a rejected record can become a dead letter, in the database or in a topic.
    pub(crate) const fn keeps_letters(&self) -> bool {
        self.dead_letters_in_a_row > 0
    }

    /// Waits until a partition of `topic` has its turn, and the right to a connection.
    async fn admit(&self, topic: &TopicName, kind: TurnKind) -> Admission {
        let permits = self.turns.take(topic, kind).await;
        let ticket = self.home.take_ticket(topic, kind == TurnKind::Shared).await;
        Admission { ticket, permits }
    }

    fn poll_of(&self, topic: &TopicName) -> Option<Arc<Poll<Admission>>> {
        let new = || Poll::new(fetch::capacity(self.limits, X::Home::ABILITIES.has_server));
        let mut polls = self.polls.as_ref()?.lock();
        Some(Arc::clone(polls.entry(topic.clone()).or_insert_with(|| Arc::new(new()))))
    }

    fn work(
        &self,
        grant: &Grant,
        route: &Arc<dyn Route<X>>,
        entries: Vec<Entry>,
        changes: Vec<Change>,
        turn: &mut Turn,
    ) -> Work<X> {
        let deadlines = entries.iter().map(|entry| route.deadline(entry).or(self.deadline));
        let deadline = deadlines.reduce(|one, other| Some(one?.max(other?))).flatten();
        let limits =
            deadline.map(|deadline| CallLimits { deadline, limits_pauses: self.limits_pauses });

        let is_run = entries.first().is_some_and(|entry| self.need(&**route, entry) == Need::Run);
        let offsets = entries.iter().filter(|_| is_run).map(|entry| entry.record.offset).collect();
        let calls = Arc::<Calls>::default();
        let run = Run::new(offsets, turn.ends_at(), grant.lease.clone(), Arc::clone(&calls));

        Work {
            route: Arc::clone(route),
            entries,
            changes,
            tables: self.tables.clone(),
            is_own: turn.kind != TurnKind::Shared,
            deadline,
            limits,
            calls,
            outbox: Arc::clone(&self.outbox),
            unfenced: Arc::clone(&self.unfenced),
            run: Arc::new(run),
            ticket: turn.admission.ticket.clone(),
            place: turn.place.take(),
            following: None,
        }
    }

    /// Which other messages may be in the write of `entry`.
    fn need(&self, route: &dyn Route<X>, entry: &Entry) -> Need {
        let sharing = route.sharing(entry);

        // Without a rollback, a failure would repeat the effects of the messages before it.
        if !X::Home::ABILITIES.rolls_back && !route.options().takes_batches {
            return if sharing.takes_batches() { Need::Own } else { Need::Run };
        }
        let is_shared = sharing.is_shared() && self.unfenced.count(&entry.record).is_none();
        if is_shared { Need::Shared } else { Need::Own }
    }

    /// Applies `entries` and `changes` in a turn and a transaction of their own, and moves the offset.
    pub(crate) async fn write_alone(
        &self,
        grant: &Grant,
        writer: &mut Writer<X>,
        route: &Arc<dyn Route<X>>,
        entries: Vec<Entry>,
        changes: Vec<Change>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let (topic, kind) = match entries.first() {
            None => (&grant.topic, TurnKind::NoCall),
            Some(entry) if self.need(&**route, entry) == Need::Shared => {
                (&entry.record.topic, TurnKind::Shared)
            }
            Some(entry) => (&entry.record.topic, TurnKind::Own),
        };
        let mut turn = Turn::new(self.admit(topic, kind).await, kind, None);

        let work = self.work(grant, route, entries, changes, &mut turn);
        watchdog::write(&self.home, grant, writer, work, next).await
    }

    /// Runs the callbacks of a record that has committed.
    pub(crate) async fn run_callbacks(&self, record: &Delivery) {
        record.take_callbacks().run(record, |count| self.monitor.lost_callbacks(count)).await;
    }

    pub(crate) fn topic(&self, name: &TopicName) -> anyhow::Result<Arc<Subscription<X>>> {
        let selected = self.routes.select(name);
        anyhow::ensure!(!selected.is_empty(), "topic {name} has no handler");

        // Two patterns may overlap in a topic that the startup could not know.
        let handlers = self.routes.handlers(&selected);
        check_same_parallel_keys(name.as_str(), handlers.iter())?;
        if handlers[0].options().parallel_keys.is_some() {
            self.turns.exempt(name);
        }

        let mut subscriptions = self.subscriptions.lock();
        Ok(Arc::clone(subscriptions.entry(selected).or_insert_with_key(|selected| {
            let timing = Arc::clone(&self.monitor.timing);
            let route = Arc::new(Timed { route: self.routes.combine(selected), timing });

            // Without a rollback, the batch handlers of a topic that has several get one message at a time.
            let waits_for_batches = route.options().takes_batches
                || (X::Home::ABILITIES.rolls_back
                    && handlers.iter().any(|one| one.options().takes_batches));
            let steps = route.options().concurrency.map(Slots::of_steps);
            let calls = route
                .options()
                .parallel_keys
                .map(|count| Slots::of_calls(count.min(self.home.calls_max())));
            let shared_records = Mutex::new(batch::FIRST_SHARED_RECORDS);
            Arc::new(Subscription {
                route,
                handlers,
                waits_for_batches,
                shared_records,
                steps,
                calls,
            })
        })))
    }

    /// The consumer's handler.
    pub(crate) async fn serve(
        self: Arc<Self>,
        owned: Owned<<X::Home as Home>::Sink>,
    ) -> Result<(), BoxError> {
        let grant = owned.grant().clone();
        let committed = owned.resume();
        let (mut input, mut writer) = owned.split();
        let mut context = Context::new(&self, &grant)?;
        context.last_letter = self.last_letter(&grant).await?;
        context.loans = Loans::new(input.terms(), &grant.topic);
        context.new_types =
            NewTypes::new(&input, self.routes.types_of(&grant.topic), self.keeps_letters()).into();
        self.monitor.timing.begin(&grant, !context.loans.terms.loans.is_empty());

        let mut owner = Owner::new(context, &mut writer, committed);
        let Err(error) = self.consume(&mut owner, &mut input).await else { return Ok(()) };
        let mut new_types = std::mem::take(&mut *owner.new_types.lock());
        new_types.wait_after(error, &mut input).await
    }

    /// Takes turns between the records of the topic and the due ones, until the partition ends.
    async fn consume(&self, owner: &mut Owner<'_, X>, input: &mut Input) -> Result<(), BoxError> {
        let ending = input.end_signal().boxed().shared();
        let due = self.deferred.as_ref().map(|deferred| deferred.watch(owner.grant));

        let markers = owner.read_markers().await?;
        if owner.topic.calls.is_some() {
            input.stop_tracking();
        }
        if owner.topic.is_scheduled() || !markers.rows.is_empty() {
            // A window that only passes markers must end, which it would not while records remain due.
            let due = due.as_deref().filter(|_| owner.topic.is_scheduled());
            owner.schedule(input, Vec::new(), markers, due, &ending).boxed().await?;
        }
        if owner.topic.is_scheduled() || input.ending().is_some() {
            return Ok(());
        }

        let mut idle_max = GAP_CHECKS[0];
        let mut turn_records = due::FIRST_TURN_RECORDS;

        // A crash rolls back its batch, so only a batch of one record shows the cause.
        if input.follows_lost_owners() {
            input.deliver_singly(self.limits.records);
        }
        let has_stored = self.deferred.as_ref().is_some_and(Deferred::is_usable);
        let mut due_first_until = (input.follows_lost_owners() && has_stored)
            .then(|| Instant::now() + due::SUSPECTS_FIRST);

        loop {
            let is_on_trial = owner.loans.terms.awaits_trial(owner.committed);

            // A stored record that crashes its owners then remains the first due one, which `tenure why` names.
            let is_due_first =
                !is_on_trial && due_first_until.is_some_and(|until| Instant::now() < until);
            let ready = if is_due_first {
                turn_records = 1;
                None
            } else {
                // The random choice keeps either kind of backlog from starving the other.
                tokio::select! {
                    ready = timeout(idle_max, input.ready_beyond(0)) => Some(ready),
                    Some(()) = OptionFuture::from(due.as_ref().map(|due| due.notified())), if !is_on_trial => None,
                }
            };
            let Some(ready) = ready else {
                if input.ending().is_some() {
                    return Ok(());
                }

                let _busy = self.busy.enter();
                if Box::pin(owner.process_due(&mut turn_records, &ending)).await? {
                    due.iter().for_each(|due| due.notify_one());
                } else {
                    due_first_until = None;
                }
                continue;
            };

            let Ok(ready) = ready else {
                if self.tables.is_some() && input.position() > owner.committed {
                    owner.commit_gap(input.position()).await?;
                }
                idle_max = GAP_CHECKS[1];
                continue;
            };
            let Some(ready) = ready else { return Ok(()) };
            let Some((batch, turn)) = owner.fetch(input, ready, &ending).boxed().await else {
                return Ok(());
            };

            let _busy = self.busy.enter();
            let next = batch.next();
            owner.process(batch.into_iter().collect(), next, Some(turn), &ending).await?;
            idle_max = GAP_CHECKS[0];
        }
    }

    async fn last_letter(&self, grant: &Grant) -> Result<Option<NextOffset>, SinkError> {
        let (Some(tables), Some(deferred)) = (&self.tables, &self.deferred) else {
            return Ok(None);
        };
        let letters = self.keeps_letters().then_some(&tables.letters);
        self.last_letters.of(grant, &self.home, letters, deferred).await
    }
}

impl<'a, X: Transaction> Owner<'a, X> {
    /// The owner of a partition that is at `committed`.
    pub(crate) fn new(
        context: Context<'a, X>,
        writer: &'a mut Writer<X>,
        committed: NextOffset,
    ) -> Self {
        Self { context: Arc::new(context), writer, committed, is_alone: true, run_max: usize::MAX }
    }

    /// Reads what earlier owners have finished beyond the offset.
    pub(crate) async fn read_markers(&mut self) -> Result<StoredMarkers, SinkError> {
        let Context { worker, grant, topic, .. } = &*self.context;
        worker.home.read_markers(self.writer, grant, topic.calls.is_some()).await
    }

    /// Commits `records`, or those that precede a failure or were finished when the partition ended.
    pub(crate) async fn process(
        &mut self,
        records: Vec<Record>,
        next: NextOffset,
        turn: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        if self.topic.is_scheduled() {
            return self.schedule_once(records, Vec::new(), ending).await;
        }
        self.deliver(self.deliveries(records.into_iter()), next, turn, ending).await
    }

    /// The same for deferred records.
    pub(crate) async fn process_stored(
        &mut self,
        records: Vec<DeferredRecord>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let records = self.stored_deliveries(records);
        if self.topic.is_scheduled() {
            return self.schedule_once(Vec::new(), records, ending).await;
        }
        self.deliver(records, self.committed, None, ending).await
    }

    async fn schedule_once(
        &mut self,
        records: Vec<Record>,
        stored: Vec<Arc<Delivery>>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let markers = self.read_markers().await?;
        let mut feed = Listed { records, position: self.committed };
        self.schedule(&mut feed, stored, markers, None, ending).boxed().await
    }

    async fn deliver(
        &mut self,
        records: Vec<Arc<Delivery>>,
        next: NextOffset,
        turn: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let (turn, (mut items, undecoded)) = tokio::select! {
            biased;
            decoded = self.context.decode_in_turn(records, turn) => decoded,
            () = ending.clone() => return Ok(()),
        };

        if ending.peek().is_none() {
            self.commit(&mut items, undecoded.is_none().then_some(next), Some(turn), ending)
                .await?;
        }
        undecoded.map_or(Ok(()), Err)
    }
}
