//! The handlers of a service, by topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tenure_sdk::model::TopicName;

use crate::route::condition::{Condition, conditions_text};
use crate::route::selection::Selection;
use crate::route::selector::{Selector, select};
use crate::route::{Route, router, selection};

/// A topic's name or a pattern, with its handler.
pub(crate) type Added<X> = (String, Arc<dyn Route<X>>);

pub(crate) struct Routes<X> {
    selectors: Vec<Selector>,
    /// One for each selector.
    handlers: Vec<Arc<dyn Route<X>>>,
    outputs: Vec<TopicName>,
}

impl<X: Send + 'static> Routes<X> {
    pub(crate) fn new(added: &[Added<X>], outputs: Vec<TopicName>) -> Result<Self> {
        ensure!(!added.is_empty(), "the service has no handler: add one with `on`");

        let (mut selectors, mut by_text) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (text, route) in added {
            selectors.push(Selector::parse(text)?);
            ensure!(
                route.options().concurrency != Some(0),
                "topic {text}: the concurrency must be at least 1"
            );

            let earlier = by_text.entry(text).or_default();
            ensure!(
                !earlier.iter().any(|earlier| router::hides(earlier, route)),
                "topic {text} has two handlers for the same records: call both from one, \
                 or select other records by a header or a field, and add the more general handler last"
            );
            earlier.push(Arc::clone(route));
        }

        let handlers = added.iter().map(|(_, route)| Arc::clone(route)).collect();
        let routes = Self { selectors, handlers, outputs };
        routes.check_tombstones()?;
        routes.check_parallel_keys()?;
        Ok(routes)
    }

    /// Fails if a handler expects tombstones that would be skipped, because a condition on a field never selects one.
    fn check_tombstones(&self) -> Result<()> {
        let all = || self.selectors.iter().zip(&self.handlers);

        for (selector, handler) in all().filter(|(_, handler)| handler.options().accepts_tombstones)
        {
            let mut of_topic = all().filter(|(other, _)| other.includes(selector));
            ensure!(
                of_topic.any(|(_, other)| router::takes_tombstones_of(other, handler)),
                "topic {}: the handler with {} accepts tombstones, but a tombstone has no fields and would be \
                 skipped; add a last handler for this topic without a condition on a field, which gets the \
                 tombstones and the remaining records, or skip tombstones by declaring a value that is not optional",
                selector.as_str(),
                conditions_text(&handler.options().conditions)
            );
        }
        Ok(())
    }

    fn check_parallel_keys(&self) -> Result<()> {
        let all = || self.selectors.iter().zip(&self.handlers);

        for (selector, handler) in all() {
            let topic = selector.as_str();
            let of_topic = all().filter(|(other, _)| other.includes(selector));
            check_same_parallel_keys(topic, of_topic.map(|(_, other)| other))?;

            let Some(count) = handler.options().parallel_keys else { continue };
            ensure!(count > 0, "topic {topic}: parallel_keys must be at least 1");
            ensure!(
                !handler.options().takes_batches,
                "topic {topic}: a batch handler cannot have parallel_keys, because one call has the records of many keys; \
                 use a handler of single messages"
            );
            ensure!(
                !handler.shares(),
                "topic {topic}: a handler with parallel_keys cannot share transactions, because each key commits on its own; \
                 remove share_transactions"
            );
        }
        Ok(())
    }

    /// The greatest `parallel_keys` of any handler.
    pub(crate) fn parallel_keys_max(&self) -> Option<usize> {
        self.handlers.iter().filter_map(|route| route.options().parallel_keys).max()
    }

    /// The topics that are given by name.
    pub(crate) fn named(&self) -> Vec<TopicName> {
        let names = BTreeSet::from_iter(self.selectors.iter().filter_map(Selector::name));
        names.into_iter().cloned().collect()
    }

    /// Whether a topic has a handler; `None` without patterns.
    pub(crate) fn pattern(&self) -> Option<impl Fn(&TopicName) -> bool + Send + Sync + use<X>> {
        let (selectors, outputs) = (self.selectors.clone(), self.outputs.clone());
        let has_pattern = selectors.iter().any(|selector| selector.name().is_none());
        has_pattern
            .then_some(move |topic: &TopicName| !select(&selectors, &outputs, topic).is_empty())
    }

    /// Each pattern with its text, by which the group recognizes it in another process.
    pub(crate) fn named_patterns(
        &self,
    ) -> impl Iterator<Item = (&str, impl Fn(&TopicName) -> bool + Send + Sync + use<X>)> {
        self.selectors.iter().filter_map(|selector| {
            let Selector::Pattern(pattern) = selector else { return None };
            let alone = [selector.clone()];
            let outputs = self.outputs.clone();
            Some((pattern.as_str(), move |topic: &TopicName| {
                !select(&alone, &outputs, topic).is_empty()
            }))
        })
    }

    /// Describes the records that the handlers select, for other members.
    pub(crate) fn selection(&self) -> String {
        selection::describe(self.conditions())
    }

    /// The same without the handlers that have no condition, which declare no type.
    pub(crate) fn declared_types(&self) -> String {
        selection::describe(self.conditions().filter(|(_, all)| !all.is_empty()))
    }

    /// The types of `topic` on which this service decides itself.
    pub(crate) fn types_of(&self, topic: &TopicName) -> Selection {
        let positions = select(&self.selectors, &self.outputs, topic).into_iter();
        let mut each =
            Vec::from_iter(positions.map(|at| self.handlers[at].options().conditions.clone()));

        // Beside handlers with conditions, one without gets the unknown types. Alone, it is meant for every record.
        if each.iter().any(|all| !all.is_empty()) {
            each.retain(|all| !all.is_empty());
        }
        Selection(each)
    }

    fn conditions(&self) -> impl Iterator<Item = (&str, &[Condition])> {
        let conditions = self.handlers.iter().map(|route| route.options().conditions.as_slice());
        self.selectors.iter().map(Selector::as_str).zip(conditions)
    }

    /// The longest time that a call may take, where `default` is the service's deadline.
    pub(crate) fn deadline_max(&self, default: Duration) -> Duration {
        let each = self.handlers.iter().map(|route| route.options().deadline.unwrap_or(default));
        each.max().unwrap_or(default)
    }

    pub(crate) fn has_before_step(&self) -> bool {
        self.handlers.iter().any(|route| route.options().concurrency.is_some())
    }

    /// The positions of the handlers that can get a record of `topic`, in the order in which they are tried.
    pub(crate) fn select(&self, topic: &TopicName) -> Vec<usize> {
        let mut reachable: Vec<usize> = Vec::new();
        for at in select(&self.selectors, &self.outputs, topic) {
            let hides =
                |earlier: &usize| router::hides(&self.handlers[*earlier], &self.handlers[at]);
            if !reachable.iter().any(hides) {
                reachable.push(at);
            }
        }
        reachable
    }

    /// The handlers for a result of [`Routes::select`].
    pub(crate) fn handlers(&self, selected: &[usize]) -> Vec<Arc<dyn Route<X>>> {
        selected.iter().map(|at| Arc::clone(&self.handlers[*at])).collect()
    }

    /// One route for those handlers.
    pub(crate) fn combine(&self, selected: &[usize]) -> Arc<dyn Route<X>> {
        router::combine(self.handlers(selected))
    }
}

/// Fails unless the handlers of `topic` agree.
pub(crate) fn check_same_parallel_keys<'a, X: 'static>(
    topic: &str,
    handlers: impl Iterator<Item = &'a Arc<dyn Route<X>>>,
) -> Result<()> {
    ensure!(
        BTreeSet::from_iter(handlers.map(|route| route.options().parallel_keys)).len() <= 1,
        "topic {topic}: all of its handlers must have the same parallel_keys, because the records of a key stay in order \
         across them"
    );
    Ok(())
}
