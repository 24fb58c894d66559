//! Takes a partition's records through the decoder, the `before` step and the handler.

pub(crate) mod backlog;
mod batch;
mod before;
mod blame;
mod commit;
mod due;
pub(crate) mod fetch;
mod first_due;
pub(crate) mod letters;
pub(crate) mod loans;
mod locks;
mod monitor;
pub(crate) mod new_types;
pub(crate) mod orphans;
mod permits;
mod replays;
mod skips;
mod store;
mod timing;
pub(crate) mod unserved;
mod watchdog;
mod window;
mod work;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use tenure_sdk::consumer::Input;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{GroupId, NextOffset, Partition, TopicName};
use tenure_sdk::report::Reporter;
use tenure_sdk::sink::poll::Poll;
use tenure_sdk::sink::{BoxError, CallLimits, SinkError, causes};
use tenure_sdk::source::Record;
use tenure_sdk::{HandlerError, Limits, Owned};
use tenure_stored::{Change, Tables};
use tokio::time::{Instant, timeout};

use self::batch::{Cutter, Need};
use self::before::Ending;
use self::loans::Loans;
use self::monitor::Monitor;
use self::new_types::NewTypes;
use self::permits::Permits;
use self::replays::LastLetters;
use self::timing::Timed;
use crate::calls::Calls;
use crate::gauge::Gauge;
use crate::home::Work;
use crate::home::{Home, Transaction, Writer};
use crate::letter_topic::LetterTopic;
use crate::outbox::Outbox;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::{self, Fate};
use crate::route::table::Routes;
use crate::route::{Entry, Item, Route};
use crate::run::Run;
use crate::settings::Settings;
use crate::stored::deferred::Deferred;
use crate::turns::{Admission, CallLimit, Turn, TurnKind, Turns};
use crate::unfenced::UnfencedAttempts;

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
    last_letters: LastLetters,
    /// The partitions that hold a batch.
    pub(crate) busy: Gauge,
}

pub(crate) struct Subscription<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    handlers: Vec<Arc<dyn Route<X>>>,
    /// Whether a call can get a batch.
    waits_for_batches: bool,
    /// Otherwise, the most messages that share a transaction.
    shared_records: Mutex<usize>,
    /// Bounds the `before` step, if there is one.
    permits: Option<Permits>,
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

    /// Counts a partition among those that compete for the `before` step, until the result is dropped.
    pub(crate) fn count_partition(&self) -> impl Send + '_ {
        self.permits.as_ref().map(|permits| permits.partitions.enter())
    }
}

/// One partition under one grant.
pub(crate) struct Owner<'a, X: Transaction> {
    pub(crate) worker: &'a Worker<X>,
    pub(crate) topic: Arc<Subscription<X>>,
    pub(crate) grant: &'a Grant,
    pub(crate) writer: &'a mut Writer<X>,
    pub(crate) committed: NextOffset,
    /// Records up to this offset may be stored from an earlier pass, as a dead letter or deferred.
    pub(crate) last_letter: Option<NextOffset>,
    /// Whether its records stay out of the polls of its topic, because one of them may fail.
    is_alone: bool,
    /// The most records in its next run without a database.
    run_max: usize,
    pub(crate) loans: Loans,
    pub(crate) new_types: NewTypes,
    /// Whether no other partition can need the permits of its `before` step.
    pub(crate) is_only_partition: bool,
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
            // Without a database nothing counts the attempts.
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
        if !X::Home::ABILITIES.rolls_back && !route.takes_batches() {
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

        let mut subscriptions = self.subscriptions.lock();
        Ok(Arc::clone(subscriptions.entry(selected).or_insert_with_key(|selected| {
            let timing = Arc::clone(&self.monitor.timing);
            let route = Arc::new(Timed { route: self.routes.combine(selected), timing });
            let handlers = self.routes.handlers(selected);

            // Without a rollback, the batch handlers of a topic that has several get one message at a time.
            let waits_for_batches = route.takes_batches()
                || (X::Home::ABILITIES.rolls_back
                    && handlers.iter().any(|one| one.takes_batches()));
            let permits = route.concurrency().map(Permits::new);
            let shared_records = Mutex::new(batch::FIRST_SHARED_RECORDS);
            Arc::new(Subscription { route, handlers, waits_for_batches, shared_records, permits })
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
        let mut owner = Owner::new(&self, &grant, &mut writer, committed)?;
        owner.last_letter = self.last_letter(&grant).await?;
        owner.loans = Loans::new(input.terms(), &grant.topic);
        owner.new_types =
            NewTypes::new(&input, self.routes.types_of(&grant.topic), self.keeps_letters());
        self.monitor.timing.begin(&grant, !owner.loans.terms.loans.is_empty());

        let topic = Arc::clone(&owner.topic);
        let _counted = topic.count_partition();
        match self.consume(&mut owner, &mut input).await {
            Ok(()) => Ok(()),
            Err(error) => owner.new_types.wait_after(error, &mut input).await,
        }
    }

    /// Takes turns between the records of the topic and the due ones, until the partition ends.
    async fn consume(&self, owner: &mut Owner<'_, X>, input: &mut Input) -> Result<(), BoxError> {
        let ending = input.end_signal().boxed().shared();
        let mut idle_max = GAP_CHECKS[0];
        let due = self.deferred.as_ref().map(|deferred| deferred.watch(owner.grant));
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
            owner.is_only_partition = owner.topic.permits.is_some() && input.is_only_partition();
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
    /// The owner of a partition that is at `committed`, and has no loans and no stored records.
    pub(crate) fn new(
        worker: &'a Worker<X>,
        grant: &'a Grant,
        writer: &'a mut Writer<X>,
        committed: NextOffset,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            worker,
            topic: worker.topic(&grant.topic)?,
            grant,
            writer,
            committed,
            last_letter: None,
            is_alone: true,
            run_max: usize::MAX,
            loans: Loans::default(),
            new_types: NewTypes::default(),
            is_only_partition: true,
        })
    }

    /// Commits `records`, or those that precede a failure or were finished when the partition ended.
    pub(crate) async fn process(
        &mut self,
        records: Vec<Record>,
        next: NextOffset,
        turn: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let grant = Arc::new(self.grant.clone());
        let attempts_max = self.worker.attempts_max;
        let deliver = |record: Record| {
            let is_trial = self.loans.terms.trial_of(record.offset).is_some();
            Delivery::with_trial(record, &grant, Origin::Topic, attempts_max, is_trial)
        };
        self.deliver(records.into_iter().map(deliver).collect(), next, turn, ending).await
    }

    async fn deliver(
        &mut self,
        records: Vec<Arc<Delivery>>,
        next: NextOffset,
        turn: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let _step = self.worker.monitor.prepare(self.grant, records.len());
        let decode = async {
            let kind = if self.topic.shares() { TurnKind::Shared } else { TurnKind::Own };
            let turn = match turn {
                Some(turn) => turn,
                None => self.wait_for_turn(kind).await,
            };

            let alone = turn.lock_user_code().await;
            let decoded = self.decode(records).await;
            drop(alone);
            (turn, decoded)
        };
        let (turn, (mut items, undecoded)) = tokio::select! {
            biased;
            decoded = decode => decoded,
            () = ending.clone() => return Ok(()),
        };

        let batch_end = undecoded.is_none().then_some(next);
        match &Arc::clone(&self.topic).permits {
            _ if ending.peek().is_some() => {}
            Some(permits) => {
                drop(turn);
                Box::pin(self.step_and_commit(permits, &mut items, batch_end, ending)).await?
            }
            None => self.commit(&mut items, batch_end, Some(turn), ending).await.map(drop)?,
        }
        undecoded.map_or(Ok(()), Err)
    }

    /// Decodes up to the first record that the partition cannot pass.
    async fn decode(&mut self, records: Vec<Arc<Delivery>>) -> (Vec<Item>, Option<BoxError>) {
        let mut items = Vec::with_capacity(records.len());

        while items.len() < records.len() {
            let rest = &records[items.len()..];
            for (decoded, record) in self.topic.route.decode(rest).await.into_iter().zip(rest) {
                let record = Arc::clone(record);
                let mut item = match decoded {
                    Ok(value) => Item::Accepted(Entry { record, value, before: None }),
                    Err(error) => match self.fate_of_undecoded(&record, &error) {
                        Some(fate) => match self.loans.permit(&record, &fate) {
                            Ok(()) => Item::Settled { fate: self.keeping(fate, &record), record },
                            Err(objection) => return (items, Some(objection.into())),
                        },
                        None => return (items, Some(decoder_failure(&record, &error))),
                    },
                };

                if let Err(awaited) = self.new_types.protect(&mut item) {
                    return (items, Some(awaited.into()));
                }
                items.push(item);
            }
        }
        (items, None)
    }

    fn fate_of_undecoded(&self, record: &Delivery, error: &BoxError) -> Option<Fate> {
        self.loans
            .keep_deferred(record, error)
            .or_else(|| Fate::of(error, &self.worker.home, record))
    }

    /// Makes a letter of a near miss, if one can be stored.
    fn keeping(&self, fate: Fate, record: &Record) -> Fate {
        if let Fate::Unselected(unselected) = &fate
            && unselected.is_near_miss()
            && self.worker.keeps_letters()
        {
            return Fate::NearMiss(unselected.reason(record));
        }
        fate
    }
}

fn decoder_failure(record: &Record, error: &BoxError) -> BoxError {
    let offset = record.offset;
    let text = rejection::describe(&**error);
    let advice = "if the record is invalid, reject it in the decoder";
    let cause = format!("the decoder failed at offset {offset}: {text}; {advice}");

    match causes(&**error).find_map(|link| link.downcast_ref()) {
        Some(HandlerError::PauseFor { length, .. }) => {
            HandlerError::pause_for(*length, cause).into()
        }
        Some(HandlerError::FailedAt { .. }) | None => HandlerError::failed_at(record, cause).into(),
    }
}
