//! Runs `before` steps concurrently, and in order for each key.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, OptionFuture, Shared, join_all};
use tenure_sdk::HandlerError;
use tenure_sdk::sink::BoxError;
use tokio::time::{Instant, sleep, sleep_until};

use crate::home::Home;
use crate::route::rejection::Fate;
use crate::route::{Entry, Item, Route, Value};
use crate::worker::permits::{Permit, Permits, Share};

/// After this long no further step starts, so that the finished ones are committed.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// A step is repeated after these pauses before its error restarts the partition, which discards later results.
const QUICK_RETRIES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

/// Completes when the partition is revoked or lost.
pub(crate) type Ending<'a> = Shared<BoxFuture<'a, ()>>;

/// The records of one key, each with its index in the batch.
type Chain<'a> = Vec<(usize, &'a Entry)>;

/// Runs steps for a limited time and stores their results in `items`.
///
/// Returns how many leading items are finished, and the error of the first step that failed.
pub(crate) async fn run_round<H: Home>(
    home: &H,
    route: &dyn Route<H::Tx>,
    permits: &Permits,
    items: &mut [Item],
    ending: &Ending<'_>,
) -> (usize, Option<BoxError>) {
    let (share, failed_at) = (permits.share(), AtomicUsize::new(usize::MAX));
    let round = Round { home, route, share, ending, started: OnceLock::new(), failed_at };
    let runs: Vec<_> = chains(items).into_iter().map(|chain| round.run(chain)).collect();
    let results = join_all(runs).await;

    let mut failure = None;
    for (at, result) in results.into_iter().flatten() {
        match (result, &mut items[at]) {
            (Ok(result), Item::Accepted(entry)) => entry.before = Some(result),
            (Err(error), item) if at == round.failed_at.load(Ordering::Relaxed) => {
                failure = Some(HandlerError::failed_at(item.record(), error).into());
            }
            (Err(error), item) => {
                if let Some(fate) = Fate::of(&error, home, item.record()) {
                    item.settle(fate);
                }
            }
            (Ok(_), Item::Settled { .. }) => {}
        }
    }
    (items.iter().take_while(|item| unfinished(item).is_none()).count(), failure)
}

fn unfinished(item: &Item) -> Option<&Entry> {
    match item {
        Item::Accepted(entry) if entry.before.is_none() => Some(entry),
        Item::Accepted(_) | Item::Settled { .. } => None,
    }
}

/// Records without a key are independent of each other.
fn chains(items: &[Item]) -> Vec<Chain<'_>> {
    let mut chains: Vec<Chain<'_>> = Vec::new();
    let mut by_key = HashMap::new();

    for (at, item) in items.iter().enumerate() {
        let Some(entry) = unfinished(item) else { continue };
        let new = chains.len();
        let chain =
            entry.record.key.as_deref().map_or(new, |key| *by_key.entry(key).or_insert(new));
        if chain == new {
            chains.push(Vec::new());
        }
        chains[chain].push((at, entry));
    }
    chains
}

struct Round<'a, 'e, H: Home> {
    home: &'a H,
    route: &'a dyn Route<H::Tx>,
    share: Share<'a>,
    ending: &'a Ending<'e>,
    /// When the first step got its permit.
    started: OnceLock<Instant>,
    /// Index of the first record whose step failed.
    failed_at: AtomicUsize,
}

impl<H: Home> Round<'_, '_, H> {
    async fn run(&self, chain: Chain<'_>) -> Vec<(usize, Result<Value, BoxError>)> {
        let mut results = Vec::new();
        for (at, entry) in chain {
            let deadline = self.started.get().map(|started| *started + ROUND_MAX);
            let permit = tokio::select! {
                biased;
                () = self.ending.clone() => break,
                permit = self.share.acquire() => permit,
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => break,
            };
            let is_over = self.started.get_or_init(Instant::now).elapsed() > ROUND_MAX;
            if is_over || at > self.failed_at.load(Ordering::Relaxed) {
                break;
            }

            let result = self.step(entry, permit).await;
            if self.has_failed(entry, &result) {
                self.failed_at.fetch_min(at, Ordering::Relaxed);
            }
            results.push((at, result));
        }
        results
    }

    async fn step<'p>(&'p self, entry: &Entry, mut permit: Permit<'p>) -> Result<Value, BoxError> {
        for pause in QUICK_RETRIES.into_iter().filter(|_| !entry.record.is_trial()) {
            let result = self.route.before(entry).await;
            if !self.has_failed(entry, &result) {
                return result;
            }

            drop(permit);
            permit = tokio::select! {
                biased;
                () = self.ending.clone() => return result,
                permit = sleep(pause).then(|()| self.share.acquire()) => permit,
            };
        }
        self.route.before(entry).await
    }

    fn has_failed(&self, entry: &Entry, result: &Result<Value, BoxError>) -> bool {
        result.as_ref().is_err_and(|error| Fate::of(error, self.home, &entry.record).is_none())
    }
}
