//! Runs the `before` steps of a batch concurrently, while the finished records commit in order.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared};
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use tenure_sdk::HandlerError;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::{BoxError, SinkError};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::Owner;
use super::permits::{Permit, Permits, Share};
use super::window::Window;
use crate::home::{Home, Transaction};
use crate::route::rejection::Fate;
use crate::route::{Entry, Item, Route, Value};

/// A step is repeated after these pauses before its error restarts the partition, which discards later results.
const QUICK_RETRIES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

/// How long the finished records of a batch handler wait for the others.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(1);

/// How often an owner without a coordinator reads its fence.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Completes when the partition is revoked or lost.
pub(crate) type Ending<'a> = Shared<BoxFuture<'a, ()>>;

/// A record's index in the batch, and the result or the decision of its step.
type Finished = (usize, Result<Value, Fate>);

impl<X: Transaction> Owner<'_, X> {
    /// Commits each of `items` once its step and all earlier ones have finished.
    ///
    /// Running steps finish in any case, so that none overlaps its own repetition.
    pub(super) async fn step_and_commit(
        &mut self,
        permits: &Permits,
        items: &mut [Item],
        batch_end: Option<NextOffset>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let topic = Arc::clone(&self.topic);
        let entries = Vec::from_iter(items.iter().map(|item| unfinished(item).cloned()));
        let keys = entries
            .iter()
            .enumerate()
            .filter_map(|(at, entry)| Some((at, entry.as_ref()?.record.key.as_deref())));
        let window =
            watch::Sender::new(Window::new(keys, permits.count, self.worker.step_drain_time));
        let steps = Steps {
            home: &self.worker.home,
            route: &*topic.route,
            grant: self.grant,
            share: permits.share(self.is_only_partition),
            ending,
            entries,
            window: &window,
            origin: Instant::now(),
            checked_at: Mutex::default(),
            failure: Mutex::default(),
        };

        let (sender, finished) = mpsc::unbounded_channel();
        let commits = async {
            let committed = self.commit_finished(items, finished, &window, batch_end, ending).await;
            window.send_modify(|window| window.close(0));
            committed
        };
        let ((), committed) = futures::join!(steps.run(sender).boxed(), commits);

        committed?;
        steps.failure.into_inner().map_or(Ok(()), |(_, error)| Err(error))
    }

    async fn commit_finished(
        &mut self,
        items: &mut [Item],
        mut finished: mpsc::UnboundedReceiver<Finished>,
        window: &watch::Sender<Window>,
        batch_end: Option<NextOffset>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let wait = self.topic.route.takes_batches().then_some(BATCH_WAIT_MAX);
        let mut first = 0;

        while first < items.len() {
            let end = receive(items, first, &mut finished, wait).await;
            if end == first {
                break;
            }

            let is_last = end == items.len();
            let batch_end = batch_end.filter(|_| is_last);
            if self.commit(&mut items[first..end], batch_end, None, ending).await?.is_break() {
                break;
            }
            window.send_modify(|window| window.committed(end));
            first = end;
        }
        Ok(())
    }
}

/// Stores results for `wait`, and until item `first` has one or no more can come. Returns the first item that lacks one.
async fn receive(
    items: &mut [Item],
    first: usize,
    finished: &mut mpsc::UnboundedReceiver<Finished>,
    wait: Option<Duration>,
) -> usize {
    let deadline = wait.map(|wait| Instant::now() + wait);
    loop {
        let next = match (unfinished(&items[first]), deadline) {
            (Some(_), _) => finished.recv().await,
            (None, Some(deadline)) => timeout_at(deadline, finished.recv()).await.ok().flatten(),
            (None, None) => finished.try_recv().ok(),
        };
        let Some((at, result)) = next else { break };

        match (result, &mut items[at]) {
            (Ok(value), Item::Accepted(entry)) => entry.before = Some(value),
            (Ok(_), Item::Settled { .. }) => {}
            (Err(fate), item) => item.settle(fate),
        }
    }
    first + items[first..].iter().take_while(|item| unfinished(item).is_none()).count()
}

fn unfinished(item: &Item) -> Option<&Entry> {
    match item {
        Item::Accepted(entry) if entry.before.is_none() => Some(entry),
        Item::Accepted(_) | Item::Settled { .. } => None,
    }
}

struct Steps<'a, 'e, H: Home> {
    home: &'a H,
    route: &'a dyn Route<H::Tx>,
    grant: &'a Grant,
    share: Share<'a>,
    ending: &'a Ending<'e>,
    /// `None` for a record that needs no step.
    entries: Vec<Option<Entry>>,
    window: &'a watch::Sender<Window>,
    origin: Instant,
    checked_at: Mutex<Option<Instant>>,
    /// The error with the lowest index.
    failure: Mutex<Option<(usize, BoxError)>>,
}

impl<H: Home> Steps<'_, '_, H> {
    async fn run(&self, finished: mpsc::UnboundedSender<Finished>) {
        let finished = &finished;
        let admitted = stream::unfold((), |()| async move {
            let (at, permit) = tokio::select! {
                biased;
                () = self.until(Window::is_exhausted) => None,
                admitted = self.admit() => admitted.map_err(|error| self.fail(0, error.into())).ok(),
            }?;
            Some((self.step(at, permit, finished).boxed(), ()))
        });

        tokio::select! {
            biased;
            never = self.drain_at_ending() => match never {},
            () = admitted.boxed().buffer_unordered(usize::MAX).collect::<()>().boxed() => {}
        }
    }

    async fn drain_at_ending(&self) -> Infallible {
        self.ending.clone().await;
        self.window.send_modify(Window::drain);
        pending().await
    }

    /// Waits until a step may start.
    async fn admit(&self) -> Result<(usize, Permit<'_>), SinkError> {
        loop {
            self.until(|window| window.next(self.origin.elapsed()).is_some()).await;
            let permit = self.share.acquire().await;
            self.check_owner().await?;

            let mut started = None;
            self.window.send_modify(|window| started = window.start(self.origin.elapsed()));
            if let Some(at) = started {
                return Ok((at, permit));
            }
        }
    }

    async fn until(&self, holds: impl Fn(&Window) -> bool + Send) {
        self.window.subscribe().wait_for(holds).await.expect("the window outlives its steps");
    }

    async fn check_owner(&self) -> Result<(), SinkError> {
        if self.checked_at.lock().is_some_and(|at| at.elapsed() < OWNER_CHECK_INTERVAL) {
            return Ok(self.grant.lease.check()?);
        }

        self.grant.check_owner().await?;
        *self.checked_at.lock() = Some(Instant::now());
        Ok(())
    }

    async fn step<'p>(
        &'p self,
        at: usize,
        permit: Permit<'p>,
        finished: &mpsc::UnboundedSender<Finished>,
    ) {
        let entry = self.entries[at].as_ref().expect("the window has only records with a step");
        match self.attempts(entry, permit).await {
            Ok(result) => {
                self.window.send_modify(|window| window.finish(at, self.origin.elapsed()));
                // After a failed commit, nothing receives it.
                finished.send((at, result)).ok();
            }
            Err(error) => self.fail(at, HandlerError::failed_at(&entry.record, error).into()),
        }
    }

    async fn attempts<'p>(
        &'p self,
        entry: &Entry,
        mut permit: Permit<'p>,
    ) -> Result<Result<Value, Fate>, BoxError> {
        for pause in QUICK_RETRIES.into_iter().filter(|_| !entry.record.is_trial()) {
            let result = self.attempt(entry).await;
            if result.is_ok() {
                return result;
            }

            drop(permit);
            permit = tokio::select! {
                biased;
                () = self.ending.clone() => return result,
                permit = sleep(pause).then(|()| self.share.acquire()) => permit,
            };
        }
        self.attempt(entry).await
    }

    async fn attempt(&self, entry: &Entry) -> Result<Result<Value, Fate>, BoxError> {
        match self.route.before(entry).await {
            Ok(value) => Ok(Ok(value)),
            Err(error) => Fate::of(&error, self.home, &entry.record).map(Err).ok_or(error),
        }
    }

    fn fail(&self, at: usize, error: BoxError) {
        self.window.send_modify(|window| window.close(at));

        let mut failure = self.failure.lock();
        if failure.as_ref().is_none_or(|(earlier, _)| at < *earlier) {
            *failure = Some((at, error));
        }
    }
}
