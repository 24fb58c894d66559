//! Takes a partition's records through the decoder, the `before` step and the handler.

mod admission;
pub(crate) mod backlog;
mod batch;
mod before;
mod blame;
mod commit;
mod due;
mod first_due;
pub(crate) mod letters;
pub(crate) mod loans;
mod locks;
mod monitor;
pub(crate) mod new_types;
pub(crate) mod orphans;
mod permits;
mod replays;
mod series;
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
use tenure_sdk::sink::{BoxError, CallLimit, CallLimits, SinkError, causes};
use tenure_sdk::source::Record;
use tenure_sdk::{HandlerError, Limits, Owned};
use tenure_stored::{Change, Tables};
use tokio::time::{Instant, timeout};

use self::admission::Admission;
use self::batch::Cutter;
use self::before::Ending;
use self::loans::Loans;
use self::monitor::Monitor;
use self::new_types::NewTypes;
use self::permits::Permits;
use self::replays::LastLetters;
pub(crate) use self::series::Series;
use self::timing::Timed;
use crate::gauge::Gauge;
use crate::home::Work;
use crate::home::{Home, Transaction, Writer};
use crate::letter_topic::LetterTopic;
use crate::outbox::Outbox;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::{self, Fate};
use crate::route::table::Routes;
use crate::route::{Entry, Item, Route};
use crate::settings::Settings;
use crate::stored::deferred::Deferred;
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
    shares_transactions: bool,
    is_one_at_a_time: bool,
    /// Of a handler that has none of its own.
    pub(crate) deadline: Option<Duration>,
    limits_pauses: bool,
    /// The part of a shutdown that `before` steps may plan to use.
    step_drain_time: Duration,
    admission: Admission,
    /// 0 if the service has no place for dead letters.
    pub(crate) dead_letters_in_a_row: u32,
    cutters: Mutex<HashMap<Partition, Cutter>>,
    last_letters: LastLetters,
    /// The partitions of this process, and those of them that have a batch.
    owned: Gauge,
    busy: Gauge,
}

pub(crate) struct Subscription<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    /// Bounds the `before` step, if there is one.
    permits: Option<Permits>,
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
    /// Whether the next write skips the wait for other partitions.
    pub(crate) is_urgent: bool,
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
            admission: Admission::new(home.unscheduled_pool_size()),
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
            shares_transactions: settings.shared_transactions && abilities.combines_partitions,
            is_one_at_a_time: settings.one_at_a_time,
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
            owned: Gauge::default(),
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
        limits.into_iter().for_each(|limit| self.admission.add(limit));
    }

    pub(crate) fn send_letters_to(&mut self, topic: LetterTopic, settings: &Settings) {
        self.letter_topic = Some(Arc::new(topic));
        self.dead_letters_in_a_row = settings.dead_letters_in_a_row;
    }

    /// Whether a rejected record can become a dead letter, in the database or in a topic.
    pub(crate) const fn keeps_letters(&self) -> bool {
        self.dead_letters_in_a_row > 0
    }

    pub(crate) fn work(
        &self,
        route: &Arc<dyn Route<X>>,
        entries: Vec<Entry>,
        changes: Vec<Change>,
        is_urgent: bool,
    ) -> Work<X> {
        let route = Arc::clone(route);
        let outbox = Arc::clone(&self.outbox);
        let is_own = entries.first().is_some_and(|entry| self.needs_own(&*route, entry));
        // With one transaction at a time, no other partition could join.
        let is_urgent = is_urgent || self.is_one_at_a_time;

        let deadlines = entries.iter().map(|entry| route.deadline(entry).or(self.deadline));
        let deadline = deadlines.reduce(|one, other| Some(one?.max(other?))).flatten();
        // The messages of `on` handlers that share a transaction keep the short limits, so that none delays the others.
        let is_one_call =
            is_own || entries.iter().any(|entry| route.sharing(entry).takes_batches());
        let limits = CallLimits {
            deadline: deadline.filter(|_| is_one_call),
            limits_pauses: self.limits_pauses,
        };

        let calls = Arc::default();
        Work {
            route,
            entries,
            changes,
            tables: self.tables.clone(),
            is_urgent,
            is_own,
            deadline,
            limits,
            calls,
            outbox,
            unfenced: Arc::clone(&self.unfenced),
            runs: None,
            following: None,
        }
    }

    /// Whether `entry` gets its own transaction.
    fn needs_own(&self, route: &dyn Route<X>, entry: &Entry) -> bool {
        // Without a rollback, a failure would repeat the effects of the messages before it.
        let has_no_rollback = !X::Home::ABILITIES.rolls_back && !route.takes_batches();
        has_no_rollback
            || !route.sharing(entry).is_shared()
            || self.unfenced.count(&entry.record).is_some()
    }

    /// Applies `work` and moves the offset.
    pub(crate) async fn write(
        &self,
        grant: &Grant,
        writer: &mut Writer<X>,
        work: Work<X>,
        next: NextOffset,
        series: &mut Series,
    ) -> Result<(), SinkError> {
        // The letters precede the handler, so that a failed send repeats no effect.
        if let Some(topic) = &self.letter_topic {
            letters::send(topic, &work.changes, series).await?;
        }

        let takes_turn = self.is_one_at_a_time && !work.entries.is_empty();
        let turn = OptionFuture::from(takes_turn.then_some(series.take_turn())).await;
        let _admitted = self.admission.enter(&grant.topic).await;

        let work = Work { runs: Some(Arc::clone(&series.runs)), ..work };
        let written = watchdog::write(&self.home, grant, writer, work, next).await;
        series.end_write(turn);
        written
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
            Arc::new(Subscription { permits: route.concurrency().map(Permits::new), route })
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
        let topic = self.topic(&grant.topic)?;
        let mut owner = Owner {
            worker: &self,
            topic: Arc::clone(&topic),
            grant: &grant,
            writer: &mut writer,
            committed,
            last_letter: self.last_letter(&grant).await?,
            is_urgent: true,
            loans: Loans::new(input.terms(), &grant.topic),
            new_types: NewTypes::new(
                &input,
                self.routes.types_of(&grant.topic),
                self.keeps_letters(),
            ),
            is_only_partition: false,
        };
        self.monitor.timing.begin(&grant, !owner.loans.terms.loans.is_empty());

        let _counted = self.count_partition(&topic);
        match self.consume(&mut owner, &mut input).await {
            Ok(()) => Ok(()),
            Err(error) => owner.new_types.wait_after(error, &mut input).await,
        }
    }

    /// Takes turns between the records of the topic and the due ones, until the partition ends.
    async fn consume(&self, owner: &mut Owner<'_, X>, input: &mut Input) -> Result<(), BoxError> {
        let mut limits = self.limits(false);
        let mut idle_max = GAP_CHECKS[0];
        let due = self.deferred.as_ref().map(|deferred| deferred.watch(owner.grant));
        let mut turn_records = due::FIRST_TURN_RECORDS;
        let mut suspect_count = if input.follows_lost_owners() { self.limits.records } else { 0 };
        let has_stored = self.deferred.as_ref().is_some_and(Deferred::is_usable);
        let mut due_first_until =
            (suspect_count > 0 && has_stored).then(|| Instant::now() + due::SUSPECTS_FIRST);
        loop {
            let is_on_trial = owner.loans.terms.awaits_trial(owner.committed);
            // A crash rolls back its batch, so only a batch of one record shows the cause.
            if suspect_count > 0 || is_on_trial {
                limits.records = 1;
            }

            // A stored record that crashes its owners then remains the first due one, which `tenure why` names.
            let is_due_first =
                !is_on_trial && due_first_until.is_some_and(|until| Instant::now() < until);
            let fetched = if is_due_first {
                turn_records = 1;
                None
            } else {
                // The random choice keeps either kind of backlog from starving the other.
                tokio::select! {
                    fetched = timeout(idle_max, input.next_batch(&limits)) => Some(fetched),
                    Some(()) = OptionFuture::from(due.as_ref().map(|due| due.notified())), if !is_on_trial => None,
                }
            };
            owner.is_only_partition = owner.topic.permits.is_some() && input.is_only_partition();
            let Some(fetched) = fetched else {
                let ending = input.ended().map(drop).boxed().shared();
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

            let Ok(batch) = fetched else {
                if self.tables.is_some() && input.position() > owner.committed {
                    owner.commit_gap(input.position()).await?;
                }
                idle_max = GAP_CHECKS[1];
                continue;
            };
            let Some(batch) = batch else { return Ok(()) };

            let _busy = self.busy.enter();
            owner.is_urgent |= input.lag().is_some_and(|lag| lag > 0);
            let next = batch.next();
            let ending = input.ended().map(drop).boxed().shared();
            owner.process(batch.into_iter().collect(), next, &ending).await?;
            if ending.peek().is_some() {
                return Ok(());
            }

            limits = self.limits(input.lag().is_some_and(|lag| lag > 0));
            suspect_count = suspect_count.saturating_sub(1);
            owner.is_urgent = false;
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

    /// Counts a partition as owned until the result is dropped.
    pub(crate) fn count_partition<'a>(&'a self, topic: &'a Subscription<X>) -> impl Send + 'a {
        (self.owned.enter(), topic.permits.as_ref().map(|permits| permits.partitions.enter()))
    }

    /// The limits of a partition's next batch.
    pub(crate) fn limits(&self, has_backlog: bool) -> Limits {
        if !self.shares_transactions {
            return self.limits;
        }

        // A partition that waits for records may get them together with all others.
        let competitors = if has_backlog { &self.busy } else { &self.owned };
        batch::shared_limits(self.limits, competitors.current())
    }
}

impl<X: Transaction> Owner<'_, X> {
    /// Commits `records`, or those that precede a failure or were finished when the partition ended.
    pub(crate) async fn process(
        &mut self,
        records: Vec<Record>,
        next: NextOffset,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let grant = Arc::new(self.grant.clone());
        let attempts_max = self.worker.attempts_max;
        let deliver = |record: Record| {
            let is_trial = self.loans.terms.trial_of(record.offset).is_some();
            Delivery::with_trial(record, &grant, Origin::Topic, attempts_max, is_trial)
        };
        self.deliver(records.into_iter().map(deliver).collect(), next, ending).await
    }

    async fn deliver(
        &mut self,
        records: Vec<Arc<Delivery>>,
        next: NextOffset,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let _step = self.worker.monitor.prepare(self.grant, records.len());
        let (mut items, undecoded) = tokio::select! {
            biased;
            decoded = self.decode(records) => decoded,
            () = ending.clone() => return Ok(()),
        };

        let batch_end = undecoded.is_none().then_some(next);
        match &Arc::clone(&self.topic).permits {
            _ if ending.peek().is_some() => {}
            Some(permits) => {
                Box::pin(self.step_and_commit(permits, &mut items, batch_end, ending)).await?
            }
            None => self.commit(&mut items, batch_end, ending).await.map(drop)?,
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
