//! One attempt at a record of a window: its `before` step, or the call of its handler beside those of other keys.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tenure_sdk::finished::Marker;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{BoxError, ErrorClass, Recorder, Role, SinkError};
use tenure_sdk::{HandlerError, details};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use crate::home::{Holder, Home, Transaction, Work};
use crate::resume::resumable;
use crate::route::Item;
use crate::route::rejection::Fate;
use crate::turns::{Turn, TurnKind};
use crate::worker::batch::{Cut, Cutter};
use crate::worker::failure::{Failure, is_rejected, stop};
use crate::worker::new_types::Awaited;
use crate::worker::{Context, letters, watchdog};

/// How often an owner without a coordinator reads its fence before a step.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How an attempt has ended.
pub(super) enum Outcome {
    /// The step has a result, which the item contains.
    Stepped(Item),
    /// The call has committed, with its marker if the record is from the topic.
    Finished,
    /// The run has ended first, and nothing was committed.
    Cancelled,
    /// The record comes again after a pause, if the error requests one, or after its back-off.
    Failed(Culprit, BoxError),
    /// No record of the partition can continue in this run.
    Fatal(BoxError),
}

/// What a failure is due to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Culprit {
    Record,
    /// An outage during the call, which the record may have caused.
    RecordOrSink,
    Sink,
}

/// What the attempts of one window share.
pub(super) struct Attempts<'a, X: Transaction> {
    pub(super) context: &'a Context<'a, X>,
    /// Counts the dead letters in a row, in the order in which calls end.
    pub(super) cutter: Mutex<Cutter>,
    /// Set when running calls are to be given up.
    pub(super) is_cancelled: watch::Sender<bool>,
    pub(super) owner_checked_at: Mutex<Option<Instant>>,
}

impl<X: Transaction> Attempts<'_, X> {
    pub(super) async fn step(&self, mut item: Item) -> Outcome {
        let Context { worker, topic, grant, .. } = self.context;
        let Item::Accepted(entry) = &mut item else { return Outcome::Stepped(item) };
        if let Err(error) = self.check_owner().await {
            return Outcome::Fatal(error.into());
        }

        let _step = worker.monitor.prepare(grant, 1);
        let error = match topic.route.before(entry).await {
            Ok(value) => {
                entry.before = Some(value);
                return Outcome::Stepped(item);
            }
            Err(error) => error,
        };

        let record = Arc::clone(&entry.record);
        let Some(fate) = Fate::of(&error, &worker.home, &record) else {
            return Outcome::Failed(
                Culprit::Record,
                HandlerError::failed_at(&record, error).into(),
            );
        };
        if let Some(pause) = self.context.pause_instead(&record, &fate) {
            return Outcome::Failed(Culprit::Record, pause);
        }

        item.settle(fate);
        Outcome::Stepped(item)
    }

    async fn check_owner(&self) -> Result<(), SinkError> {
        let grant = self.context.grant;
        if self.owner_checked_at.lock().is_some_and(|at| at.elapsed() < OWNER_CHECK_INTERVAL) {
            return Ok(grant.lease.check()?);
        }

        grant.check_owner().await?;
        *self.owner_checked_at.lock() = Some(Instant::now());
        Ok(())
    }

    /// Commits `item` in a transaction of its own. If its handler decides another fate, a second one commits that.
    pub(super) async fn call(&self, mut item: Item, marker: Marker) -> Outcome {
        let context = self.context;
        let Some(mut turn) = self.wait_for_turn().await else { return Outcome::Cancelled };

        loop {
            if let Err(refused) = self.admit(&mut item).await {
                return refused;
            }

            let items = std::slice::from_ref(&item);
            let grant = Recorder::separate(context.grant);
            let work = context.work(items, &mut turn);
            let calls = Arc::clone(&work.calls);

            let mut is_cancelled = self.is_cancelled.subscribe();
            let written = tokio::select! {
                biased;
                written = self.write(&grant, &item, work, marker) => written,
                _ = is_cancelled.wait_for(|is_cancelled| *is_cancelled) => return Outcome::Cancelled,
            };

            let recorder = Recorder::new(&grant, Role::Also);
            let Err(error) = recorder.record(written) else {
                self.note_commit(&item);
                context.after_commit(items, &turn).await;
                return Outcome::Finished;
            };

            if is_rejected(&item) == Some(true) {
                self.cutter.lock().uncount_letter();
            }

            let named = |error| HandlerError::failed_at(item.record(), error).into();
            return match context.failure_of(error, items, &calls, &recorder) {
                Failure::Settled(fate) => {
                    item.settle(fate);
                    continue;
                }
                Failure::Gone => Outcome::Finished,
                Failure::Record(error) => Outcome::Failed(Culprit::Record, error),
                Failure::InHandler(error) => Outcome::Failed(Culprit::RecordOrSink, named(error)),
                Failure::Sink(error) => Outcome::Failed(Culprit::Sink, error),
                Failure::Fatal(error) => Outcome::Fatal(error),
                Failure::Shared => unreachable!("a parallel key shares no transaction"),
            };
        }
    }

    /// Waits for a connection, and for the limit of a listener. `None` if the run is cancelled first.
    async fn wait_for_turn(&self) -> Option<Turn> {
        let mut is_cancelled = self.is_cancelled.subscribe();
        tokio::select! {
            biased;
            turn = self.context.wait_for_turn(TurnKind::Own) => Some(turn),
            _ = is_cancelled.wait_for(|is_cancelled| *is_cancelled) => None,
        }
    }

    /// Checks that `item` may be written with its fate, if it has one.
    async fn admit(&self, item: &mut Item) -> Result<(), Outcome> {
        let context = self.context;
        context
            .grant
            .lease
            .check()
            .map_err(|ended| Outcome::Fatal(SinkError::from(ended).into()))?;
        context.new_types.lock().protect(item).map_err(|awaited| match &awaited {
            Awaited::Type(_) => Outcome::Fatal(awaited.into()),
            Awaited::Opinion(record) => Outcome::Failed(
                Culprit::Record,
                HandlerError::failed_at(record, awaited.to_string()).into(),
            ),
        })?;

        let Some(fate) = item.fate() else { return Ok(()) };
        if item.record().is_trial() {
            let permitted = context.loans.permit(item.record(), fate);
            permitted.map_err(|objection| Outcome::Fatal(objection.into()))?;
        }

        if let Err(error) = context.prepare_deferrals(std::slice::from_ref(item)).await {
            let is_outage = ErrorClass::of(&*error, |_| None).is_outage();
            return Err(Outcome::Failed(
                if is_outage { Culprit::Sink } else { Culprit::Record },
                error,
            ));
        }

        // The letter counts before it is written, or concurrent ones would all pass the limit.
        let mut cutter = self.cutter.lock();
        let streak = match cutter
            .cut([is_rejected(item)].into_iter(), context.worker.dead_letters_in_a_row)
        {
            Cut::Write { streak, .. } => {
                cutter.set_streak(streak);
                return Ok(());
            }
            Cut::Stop { streak } => Some(streak),
            Cut::Doubt => {
                cutter.doubted();
                None
            }
        };
        Err(Outcome::Failed(Culprit::Record, stop(item, streak, context.worker).into()))
    }

    fn note_commit(&self, item: &Item) {
        if is_rejected(item) == Some(false) {
            let mut cutter = self.cutter.lock();
            cutter.set_streak(0);
            cutter.trust();
        }
    }

    async fn write(
        &self,
        grant: &Grant,
        item: &Item,
        work: Work<X>,
        marker: Marker,
    ) -> Result<(), SinkError> {
        let worker = self.context.worker;
        let _step = worker.monitor.write(grant, std::slice::from_ref(item), &work);

        if let Some(topic) = &worker.letter_topic {
            letters::send(topic, &work.changes, &mut Default::default()).await?;
        }

        let holder = Holder { grant, marker: Some(marker) };
        let watched = watchdog::Watched::of(&work);
        let write = spawned(grant, worker.home.write_marked(grant.clone(), work, marker));
        watchdog::watch(&worker.home, holder, &watched, write).await.unwrap_or_else(Err)
    }
}

/// Runs `write` as a task, so that calls use all threads of the runtime. Dropping the result cancels it.
async fn spawned(
    grant: &Grant,
    write: impl Future<Output = Result<(), SinkError>> + Send + 'static,
) -> Result<(), SinkError> {
    let write = Recorder::new(grant, Role::Also).scope(async { Ok(write.await?) });
    let mut task = JoinSet::new();
    task.spawn(resumable(write.boxed()).in_current_span());

    match task.join_next().await.expect("the set has one task") {
        Ok(written) => {
            written.map_err(|error| *error.downcast().expect("a write fails with a sink's error"))
        }
        Err(error) => Err(SinkError::Rejected(
            details::join("the handler has ended abnormally", error).into(),
        )),
    }
}
