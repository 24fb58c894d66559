//! Decides when the transaction of a handler may borrow its connection.

use std::sync::Arc;

use anyhow::{Context, Result};
use regex::bytes::{RegexSet, RegexSetBuilder};
use tenure::sdk::model::TopicName;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::pool::{Claim, Share};

/// What a service has requested.
#[derive(Clone, Default)]
pub(crate) struct Terms {
    pub(crate) pool: Option<u64>,
    /// How many transactions of some topics may run at once.
    limits: Vec<(RegexSet, u16)>,
}

pub(crate) struct Gate {
    share: Share,
    limits: Vec<(RegexSet, Arc<Semaphore>)>,
}

/// Lets the next transaction begin when it is dropped.
pub(crate) struct Admission {
    _turns: Vec<OwnedSemaphorePermit>,
    _claim: Claim,
}

impl Terms {
    pub(crate) fn limit_calls(&mut self, count: u16, topics: &[String]) -> Result<()> {
        let pattern = |topic: &String| {
            if topic.starts_with('^') {
                topic.clone()
            } else {
                format!("^{}$", regex::escape(topic))
            }
        };
        let topics = RegexSetBuilder::new(topics.iter().map(pattern))
            .unicode(false)
            .build()
            .context("a topic pattern is invalid")?;
        self.limits.push((topics, count));
        Ok(())
    }
}

impl Gate {
    pub(crate) fn new(terms: &Terms, handler_count: usize) -> Self {
        let limits = terms
            .limits
            .iter()
            .map(|(topics, count)| (topics.clone(), Arc::new(Semaphore::new((*count).into()))));
        Self { share: Share::join(terms.pool, handler_count), limits: limits.collect() }
    }

    pub(crate) fn reserved(&self) -> &Arc<Semaphore> {
        self.share.reserved()
    }

    pub(crate) const fn limits_calls(&self) -> bool {
        !self.limits.is_empty()
    }

    pub(crate) async fn admit(&self, topic: &TopicName) -> Admission {
        // A transaction that waited for its turn with a claim would keep a connection from other topics.
        let mut turns = Vec::new();
        for (_, limit) in
            self.limits.iter().filter(|(topics, _)| topics.is_match(topic.as_str().as_bytes()))
        {
            turns.extend(Arc::clone(limit).acquire_owned().await);
        }
        Admission { _turns: turns, _claim: self.share.claim(topic).await }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn limit_applies_to_its_names_and_patterns_together() {
        let mut terms = Terms::default();
        terms.limit_calls(1, &["a.b".into(), "^x+$".into()]).unwrap();
        let gate = Gate::new(&terms, 8);
        let admit = |name| gate.admit(&TopicName::new(name).unwrap()).now_or_never();

        let first = admit("a.b").unwrap();
        assert_eq!(
            ["a.b", "xx", "a-b", "a.bc"].map(|name| admit(name).is_some()),
            [false, false, true, true]
        );

        drop(first);
        assert!(admit("xx").is_some());
    }
}
