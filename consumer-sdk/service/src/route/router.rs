//! Selects among the handlers of one topic.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use tenure_sdk::sink::BoxError;
use tokio::sync::Semaphore;

use crate::route::condition::{Condition, Unselected, nearly_holds};
use crate::route::delivery::Delivery;
use crate::route::rejection::reject;
use crate::route::sharing::Sharing;
use crate::route::{Entry, Route, RouteOptions, Value};

/// Whether `earlier` takes every record that `later` would.
pub(crate) fn hides<X: 'static>(earlier: &Arc<dyn Route<X>>, later: &Arc<dyn Route<X>>) -> bool {
    let holds =
        |wide: &Condition| later.options().conditions.iter().any(|own| wide.follows_from(own));
    earlier.options().conditions.iter().all(holds)
}

/// Whether `taker` selects every tombstone that has the headers which `other` requires.
pub(crate) fn takes_tombstones_of<X: 'static>(
    taker: &Arc<dyn Route<X>>,
    other: &Arc<dyn Route<X>>,
) -> bool {
    let is_header = |condition: &Condition| matches!(condition, Condition::Header(..));
    taker.options().conditions.iter().all(is_header) && hides(taker, other)
}

/// Combines the handlers of a topic. The first one whose conditions hold gets a record.
pub(crate) fn combine<X: Send + 'static>(mut routes: Vec<Arc<dyn Route<X>>>) -> Arc<dyn Route<X>> {
    if routes.len() == 1 && routes[0].options().conditions.is_empty() {
        return routes.remove(0);
    }

    let mut conditions = Vec::new();
    for condition in routes.iter().flat_map(|route| &route.options().conditions) {
        condition.clone().add_to(&mut conditions);
    }

    let steps = routes.iter().filter_map(|route| route.options().concurrency);
    let options = RouteOptions {
        concurrency: steps.reduce(usize::saturating_add),
        parallel_keys: routes.first().and_then(|route| route.options().parallel_keys),
        takes_batches: matches!(routes.as_slice(), [only] if only.options().takes_batches),
        ..RouteOptions::default()
    };

    let permits = |count: usize| Semaphore::new(count.min(Semaphore::MAX_PERMITS));
    let branch = |route: Arc<dyn Route<X>>| Branch {
        permits: route.options().concurrency.map(permits),
        route,
    };
    let branches = routes.into_iter().map(branch).collect();
    Arc::new(Router { branches, options, conditions: conditions.into() })
}

struct Router<X> {
    branches: Vec<Branch<X>>,
    options: RouteOptions,
    /// Those of all branches, merged by header and field.
    conditions: Arc<[Condition]>,
}

struct Branch<X> {
    route: Arc<dyn Route<X>>,
    /// Bounds the `before` step, if there is one.
    permits: Option<Semaphore>,
}

/// A decoded value with the index of its branch.
struct Routed(usize, Value);

/// A record's branch, if any, or why it cannot be determined.
type Selection = Result<Option<usize>, String>;

impl<X: Send + 'static> Router<X> {
    fn select(&self, record: &Delivery) -> Selection {
        for (at, branch) in self.branches.iter().enumerate() {
            let mut results =
                branch.route.options().conditions.iter().map(|each| each.holds(record));
            if results.find(|holds| *holds != Ok(true)).unwrap_or(Ok(true))? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    fn unselected(&self, record: &Delivery) -> Unselected {
        // One search for all values of a header or a field excludes most handlers.
        let near = Vec::from_iter(self.conditions.iter().filter(|all| nearly_holds(all, record)));
        let may_hold = |one: &Condition| near.iter().any(|all| all.follows_from(one));

        let each = self.branches.iter().map(|branch| branch.route.options().conditions.as_slice());
        let mut candidates = each.filter(|all| all.iter().all(may_hold));
        let nearly_met = candidates.find(|all| all.iter().all(|one| nearly_holds(one, record)));
        Unselected {
            conditions: Arc::clone(&self.conditions),
            nearly_met: nearly_met.map(<[_]>::to_vec),
        }
    }

    /// The entry as its branch knows it.
    fn unwrap(&self, entry: Entry) -> (usize, Entry) {
        let Routed(at, value) = entry.value.downcast_ref().expect("the router decoded the value");
        let before = entry.before.filter(|_| self.branches[*at].permits.is_some());
        (*at, Entry { record: entry.record, value: Arc::clone(value), before })
    }
}

impl<X: Send + 'static> Route<X> for Router<X> {
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        Box::pin(async move {
            let selections: Vec<_> = records.iter().map(|record| self.select(record)).collect();
            let mut decoded = Vec::with_capacity(self.branches.len());
            for (at, branch) in self.branches.iter().enumerate() {
                let own = records.iter().zip(&selections).filter(|(_, to)| **to == Ok(Some(at)));
                let own: Vec<_> = own.map(|(record, _)| Arc::clone(record)).collect();
                decoded.push(branch.route.decode(&own).await.into_iter());
            }

            // The result ends where a branch has stopped.
            let merge = |(selection, record): (Selection, &Arc<Delivery>)| match selection {
                Ok(Some(at)) => {
                    let result: Result<Value, BoxError> = Iterator::next(&mut decoded[at])?;
                    Some(result.map(|value| Arc::new(Routed(at, value)) as Value))
                }
                Ok(None) => Some(Err(self.unselected(record).into())),
                Err(cause) => Some(Err(reject(format!("cannot decode JSON: {cause}")).into())),
            };
            selections.into_iter().zip(records).map_while(merge).collect()
        })
    }

    fn options(&self) -> &RouteOptions {
        &self.options
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let (at, entry) = self.unwrap(entry.clone());
        let Branch { route, permits } = &self.branches[at];
        Box::pin(async move {
            match OptionFuture::from(permits.as_ref().map(Semaphore::acquire)).await {
                Some(_permit) => route.before(&entry).await,
                None => Ok(Arc::new(()) as Value),
            }
        })
    }

    fn sharing(&self, entry: &Entry) -> &Sharing {
        let (at, entry) = self.unwrap(entry.clone());
        self.branches[at].route.sharing(&entry)
    }

    fn deadline(&self, entry: &Entry) -> Option<Duration> {
        let (at, entry) = self.unwrap(entry.clone());
        self.branches[at].route.deadline(&entry)
    }

    fn handle<'a>(
        &'a self,
        transaction: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        let mut runs: Vec<(usize, Vec<Entry>)> = Vec::new();
        for (at, entry) in entries.into_iter().map(|entry| self.unwrap(entry)) {
            match runs.last_mut() {
                Some((last, run)) if *last == at => run.push(entry),
                Some(_) | None => runs.push((at, vec![entry])),
            }
        }

        Box::pin(async move {
            for (at, run) in runs {
                self.branches[at].route.handle(transaction, run).await?;
            }
            Ok(())
        })
    }
}
