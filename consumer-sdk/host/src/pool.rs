//! Divides a user's connection pool among the services that use it, and the rest of the application.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use regex::bytes::RegexSetBuilder;
use tenure::backend::{CallLimit, pool_share};
use tenure::sdk::model::TopicName;
use tenure::sdk::sink::PoolBudget;
use tokio::sync::Semaphore;

/// The pools that services use, by the number that the binding has given them.
static POOLS: Mutex<BTreeMap<u64, Weak<Pool>>> = Mutex::new(BTreeMap::new());

/// Returns how many connections of a pool of `size` the services use together: up to `wanted`, or else half.
///
/// # Errors
///
/// If the pool has fewer than two.
pub fn share_of_pool(wanted: Option<u16>, size: u16, default_max: u16) -> Result<u16> {
    ensure!(
        size >= 2,
        "the pool must allow at least 2 connections, because Tenure keeps one: enlarge the pool"
    );
    Ok(pool_share(wanted, size, default_max))
}

/// What a service has requested.
#[derive(Clone, Default)]
pub(crate) struct Terms {
    pub(crate) pool: Option<u64>,
    pub(crate) limits: Vec<CallLimit>,
    /// The names and patterns of `limits`.
    pub(crate) limited: Vec<String>,
}

impl Terms {
    pub(crate) fn limit_calls(&mut self, count: u16, names: &[String]) -> Result<()> {
        let pattern = |topic: &String| {
            if topic.starts_with('^') {
                topic.clone()
            } else {
                format!("^{}$", regex::escape(topic))
            }
        };
        let topics = RegexSetBuilder::new(names.iter().map(pattern))
            .unicode(false)
            .build()
            .with_context(|| format!("invalid topic pattern among {names:?}"))?;

        let selects = Arc::new(move |topic: &TopicName| topics.is_match(topic.as_str().as_bytes()));
        self.limits.push(CallLimit { count: count.into(), selects });
        self.limited.extend_from_slice(names);
        Ok(())
    }
}

/// What the services of one pool share.
pub(crate) struct Pool {
    /// The turns to use the reserved connections, which the binding keeps.
    pub(crate) reserved: Arc<Semaphore>,
    pub(crate) budget: Arc<PoolBudget>,
}

impl Pool {
    /// Without a `number`, the caller is the only service of the pool.
    pub(crate) fn find(number: Option<u64>, reserved_count: u16) -> Arc<Self> {
        let reserved = Arc::new(Semaphore::new(reserved_count.into()));
        let new = Arc::new(Self { reserved, budget: Arc::default() });
        let Some(number) = number else { return new };

        let mut pools = POOLS.lock();
        pools.retain(|_, pool| pool.strong_count() > 0);
        let pool = pools.get(&number).and_then(Weak::upgrade).unwrap_or(new);
        pools.insert(number, Arc::downgrade(&pool));
        pool
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_applies_to_its_names_and_patterns_together() {
        let mut terms = Terms::default();
        terms.limit_calls(1, &["a.b".into(), "^x+$".into()]).unwrap();
        let selects = |name: &str| (terms.limits[0].selects)(&name.parse().unwrap());

        assert_eq!(["a.b", "xx", "a-b", "a.bc"].map(selects), [true, true, false, false]);
    }

    #[test]
    fn share_is_half_of_the_pool_unless_it_is_set() {
        let shares = [(None, 10), (None, 3), (None, 100), (Some(8), 10), (Some(11), 10)];
        assert_eq!(
            shares.map(|(wanted, size)| share_of_pool(wanted, size, 16).unwrap()),
            [5, 2, 16, 8, 10]
        );
        assert!(share_of_pool(None, 1, 16).is_err());
    }
}
