//! Limits the calls that run at once. Partitions get their turns in the order of their requests.
//!
//! | `TENURE_ONE_AT_A_TIME` | Limits of a topic |
//! |---|---|
//! | Unset | Those of its listener; without any, one call of the service |
//! | `on` | Those of its listener, and one call of the process |
//! | `off` | Those of its listener |

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::OptionFuture;
use tenure_sdk::model::TopicName;
use tenure_sdk::sink::poll::Place;
use tenure_sdk::sink::{Claim, Purpose, Share};
use tenure_sink_postgres::Ticket;
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::settings::Settings;

/// After this long, a partition starts no further call in its turn.
const TURN_MAX: Duration = Duration::from_millis(50);

static PROCESS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(1)));

/// Limits the calls of some topics together.
#[derive(Clone)]
pub struct CallLimit {
    /// How many may run at once.
    pub count: usize,
    /// Whether the limit applies to a topic.
    pub selects: Arc<dyn Fn(&TopicName) -> bool + Send + Sync>,
}

pub(crate) struct Turns {
    limits: Vec<(CallLimit, Arc<Semaphore>)>,
    /// The limits of each topic that has requested a turn.
    by_topic: parking_lot::Mutex<BTreeMap<TopicName, Vec<Arc<Semaphore>>>>,
    /// For the topics without a limit.
    service: Option<Arc<Semaphore>>,
    process: Option<Arc<Semaphore>>,
    /// Lets calls wait, instead of timing out in the pool of a home that has no tickets.
    pool: Option<Arc<Share>>,
}

/// What a partition does in a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TurnKind {
    /// Calls of a handler whose messages each have a transaction.
    Own,
    /// A call or a transaction with several messages.
    Shared,
    /// A write without the user's code. It waits only for a connection.
    NoCall,
}

/// What the partitions of one turn hold together.
#[derive(Clone)]
pub(crate) struct Admission {
    /// It comes first, so that a transaction which a link has begun ends before the next turn starts.
    pub(crate) ticket: Option<Arc<Ticket>>,
    pub(crate) permits: Arc<Permits>,
}

pub(crate) struct Permits {
    _limits: Vec<OwnedSemaphorePermit>,
    _claim: Option<Claim>,
    user_code: Mutex<()>,
}

/// One partition's right to run the user's code, until it is dropped.
pub(crate) struct Turn {
    pub(crate) admission: Admission,
    pub(crate) kind: TurnKind,
    /// Set until the write of a turn that other partitions may share.
    pub(crate) place: Option<Place>,
    ends_at: Option<Instant>,
}

impl Turns {
    pub(crate) fn new(settings: &Settings, pool_size: Option<usize>) -> Self {
        Self {
            limits: Vec::new(),
            by_topic: parking_lot::Mutex::default(),
            service: (!settings.parallel_partitions).then(|| Arc::new(Semaphore::new(1))),
            process: settings.one_at_a_time.then(|| Arc::clone(&PROCESS)),
            pool: pool_size.map(Share::alone),
        }
    }

    pub(crate) fn add(&mut self, limit: CallLimit) {
        let permits = Arc::new(Semaphore::new(limit.count));
        self.limits.push((limit, permits));
    }

    /// Leaves `topic` only the limits of its listener, because its keys run in parallel.
    pub(crate) fn exempt(&self, topic: &TopicName) {
        self.by_topic.lock().insert(topic.clone(), self.of_listeners(topic));
    }

    /// Waits until a partition of `topic` has its turn.
    pub(crate) async fn take(&self, topic: &TopicName, kind: TurnKind) -> Arc<Permits> {
        let mut limits = Vec::new();
        if kind != TurnKind::NoCall {
            for permits in self.limits_of(topic) {
                limits.push(permits.acquire_owned().await.expect("no semaphore is closed"));
            }
        }

        let claim = self.pool.as_ref().map(|pool| pool.claim(Some(topic.clone()), Purpose::Call));
        let claim = OptionFuture::from(claim).await;
        Arc::new(Permits { _limits: limits, _claim: claim, user_code: Mutex::default() })
    }

    /// Whether a partition of `topic` would have to wait for another call.
    pub(crate) fn is_taken(&self, topic: &TopicName) -> bool {
        self.limits_of(topic).iter().any(|permits| permits.available_permits() == 0)
    }

    /// Whether all topics so far share one turn.
    pub(crate) fn is_single(&self) -> bool {
        let of_listeners = self.limits.iter().filter(|(limit, _)| limit.count == 1);
        let mut turns =
            of_listeners.map(|(_, turn)| turn).chain(&self.service).chain(&self.process);

        let by_topic = self.by_topic.lock();
        turns.any(|turn| by_topic.values().all(|all| all.iter().any(|one| Arc::ptr_eq(one, turn))))
    }

    fn limits_of(&self, topic: &TopicName) -> Vec<Arc<Semaphore>> {
        self.by_topic.lock().entry(topic.clone()).or_insert_with(|| self.select(topic)).clone()
    }

    /// All partitions take the limits in this order, so none waits for another in a circle.
    fn select(&self, topic: &TopicName) -> Vec<Arc<Semaphore>> {
        let mut limits = self.of_listeners(topic);
        if limits.is_empty() {
            limits.extend(self.service.clone());
        }

        limits.extend(self.process.clone());
        limits
    }

    fn of_listeners(&self, topic: &TopicName) -> Vec<Arc<Semaphore>> {
        let selected = self.limits.iter().filter(|(limit, _)| (limit.selects)(topic));
        selected.map(|(_, permits)| Arc::clone(permits)).collect()
    }
}

impl Turn {
    pub(crate) const fn new(admission: Admission, kind: TurnKind, place: Option<Place>) -> Self {
        Self { admission, kind, place, ends_at: None }
    }

    /// How many of the partition's records its poll has room for.
    pub(crate) fn record_count_max(&self) -> usize {
        self.place.as_ref().map_or(usize::MAX, |place| place.record_count)
    }

    /// The time from which no further call starts. It counts from the first write, and thus not the decoder.
    pub(crate) fn ends_at(&mut self) -> Instant {
        let duration = if self.place.is_some() { Duration::ZERO } else { TURN_MAX };
        *self.ends_at.get_or_insert_with(|| Instant::now() + duration)
    }

    /// Whether the next transaction has begun, or there is time for another write.
    pub(crate) fn continues(&self) -> bool {
        self.admission.ticket.as_ref().is_some_and(|ticket| ticket.is_linked())
            || self.ends_at > Some(Instant::now())
    }

    /// Keeps the decoders and the callbacks of a shared turn from running at once.
    pub(crate) async fn lock_user_code(&self) -> MutexGuard<'_, ()> {
        self.admission.permits.user_code.lock().await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Takes a turn for each of `topics`, and returns those that get one at once.
    fn admitted(turns: &Turns, topics: &str) -> String {
        let take = |name: char| {
            let topic = name.to_string().parse().unwrap();
            Some((name, turns.take(&topic, TurnKind::Own).now_or_never()?))
        };
        let held = Vec::from_iter(topics.chars().filter_map(take));
        held.iter().map(|(name, _)| name).collect()
    }

    #[test]
    fn listener_keeps_its_own_limit_unless_the_process_has_one() {
        for (variable, expected) in [("", "all"), ("off", "aablll"), ("on", "a")] {
            let lookup = |name: &str| (name == "TENURE_ONE_AT_A_TIME").then(|| variable.to_owned());
            let mut turns = Turns::new(&Settings::from_variables("billing", lookup).unwrap(), None);
            let count = if variable == "off" { 3 } else { 2 };
            turns.add(CallLimit { count, selects: Arc::new(|topic| topic.as_str() == "l") });

            assert_eq!(admitted(&turns, "aabllll"), expected, "{variable:?}");
            assert_eq!(turns.is_single(), variable == "on");
        }
    }
}
