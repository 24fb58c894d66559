//! Takes the partitions of a Kafka consumer group over once its members have left.

mod possible;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tenure_model::{NextOffset, Partition};
use tenure_sdk::Predecessor;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::async_trait;
use tokio::sync::watch;

pub use self::possible::{PossiblePredecessor, Presence};
use crate::group::{GroupError, KafkaGroup};
use crate::mirror::MIRROR_METADATA;

const SETTLING_PERIOD: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A Kafka consumer group that a Tenure group succeeds. Needs `READ` on that group.
///
/// The consumer waits until the group has been empty for the settling period, continues at its offsets, and stops while
/// it has members again. An offset that was taken over is marked in Kafka, so later owners do not wait.
///
/// ```no_run
/// # use std::sync::Arc;
/// # use tenure_kafka::{KafkaGroup, KafkaPredecessor, KafkaSettings};
/// # use tenure_sdk::{consumer::ConsumerBuilder, offsets::CoordinatorOffsets, sink::BoxError};
/// # fn build(builder: ConsumerBuilder<CoordinatorOffsets>, settings: KafkaSettings) -> Result<(), BoxError> {
/// let old_group = KafkaPredecessor::new(KafkaGroup::new(&settings, "billing")?);
/// let consumer = builder.succeeds(Arc::new(old_group)).build()?;
/// # Ok(())
/// # }
/// ```
pub struct KafkaPredecessor {
    group: Arc<KafkaGroup>,
    settling_period: Duration,
    /// Whether the group may have expired. Otherwise its absence means a misspelled name.
    may_be_absent: bool,
    /// Starts to be updated with the first grant.
    observed: OnceLock<Arc<watch::Sender<Observed>>>,
}

#[derive(Default)]
struct Observed {
    membership: Membership,
    has_seen_members: bool,
    taken_over: BTreeSet<Partition>,
}

#[derive(Clone, Default, PartialEq, Eq)]
enum Membership {
    #[default]
    NotPolled,
    Unknown {
        error: String,
    },
    Active {
        member_count: usize,
    },
    Empty {
        since: Instant,
        exists: bool,
    },
}

impl fmt::Debug for KafkaPredecessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaPredecessor").field("group", &self.group).finish_non_exhaustive()
    }
}

impl KafkaPredecessor {
    /// Succeeds `group`.
    #[must_use]
    pub fn new(group: KafkaGroup) -> Self {
        Self {
            group: Arc::new(group),
            settling_period: SETTLING_PERIOD,
            may_be_absent: false,
            observed: OnceLock::new(),
        }
    }

    /// Sets how long the group must stay empty: longer than a restart of its consumers takes. Default 30 seconds.
    #[must_use]
    pub fn settling_period(mut self, period: Duration) -> Self {
        self.settling_period = period;
        self
    }

    fn observed(&self) -> &watch::Sender<Observed> {
        self.observed.get_or_init(|| {
            let observed = Arc::new(watch::Sender::default());
            tokio::spawn(observe(Arc::clone(&self.group), Arc::clone(&observed)));
            observed
        })
    }

    /// Returns since when the group has been empty and whether it exists, or why to wait.
    fn emptiness(&self) -> Result<(Instant, bool), String> {
        let name = self.group.name();
        match &self.observed().borrow().membership {
            Membership::Empty { since, exists } => Ok((*since, *exists)),
            Membership::Active { member_count } => Err(format!(
                "waiting for Kafka group {name} to become empty (members: {member_count}), as is expected until its last consumer stops"
            )),
            Membership::Unknown { error } => {
                Err(format!("cannot describe Kafka group {name}: {error}"))
            }
            Membership::NotPolled => {
                Err(format!("waiting for a description of Kafka group {name}"))
            }
        }
    }
}

#[async_trait]
impl Predecessor for KafkaPredecessor {
    async fn final_offset(
        &self,
        grant: &Grant,
        home: Option<NextOffset>,
    ) -> Result<Option<NextOffset>, BoxError> {
        let name = self.group.name();
        self.observed()
            .subscribe()
            .wait_for(|observed| observed.membership != Membership::NotPolled)
            .await?;
        let (since, exists) = self.emptiness()?;
        if !exists && home.is_none() && !self.may_be_absent {
            return Err(format!(
                "Kafka group {name} does not exist: correct its name, or remove `succeeds`"
            )
            .into());
        }
        let has_settled = since.elapsed() >= self.settling_period;

        let key = (grant.topic.clone(), grant.partition.index.get());
        let commit = call(&self.group, |group| group.read([key])).await?.into_values().next();
        let was_taken_over = home.is_some()
            && commit.as_ref().is_none_or(|(_, metadata)| metadata.starts_with(MIRROR_METADATA));

        let must_settle = !was_taken_over || self.observed().borrow().has_seen_members;
        if must_settle && !has_settled {
            return Err(format!(
                "waiting for Kafka group {name} to stay empty for {:?}",
                self.settling_period
            )
            .into());
        }
        Ok(commit.filter(|_| !was_taken_over).map(|(next, _)| next))
    }

    async fn take_over(&self, grant: &Grant, home: Option<NextOffset>) -> Result<(), BoxError> {
        // The brokers refuse this if a member has joined since the last poll.
        if let Some(next) = home {
            let key = (grant.topic.clone(), grant.partition.index.get());
            let mark = (next, format!("{MIRROR_METADATA}{}", grant.epoch.get()));
            call(&self.group, |group| group.write(&[(key, mark)].into())).await?;
        }

        // Only a removal has to wake anything.
        self.observed().send_if_modified(|observed| {
            observed.taken_over.insert(grant.partition);
            false
        });
        Ok(())
    }

    fn is_taken_over(&self, partition: Partition) -> bool {
        self.observed
            .get()
            .is_some_and(|observed| observed.borrow().taken_over.contains(&partition))
    }

    async fn returned(&self, partition: Partition) -> String {
        let mut changes = self.observed().subscribe();
        changes
            .wait_for(|observed| !observed.taken_over.contains(&partition))
            .await
            .expect("self holds the sender");
        format!("Kafka group {} has members again", self.group.name())
    }
}

impl Observed {
    /// Applies the result of a poll. Returns whether a waiting task may be affected.
    fn update(&mut self, members: Result<Option<Vec<String>>, String>) -> bool {
        let before = std::mem::take(&mut self.membership);
        let since =
            if let Membership::Empty { since, .. } = before { since } else { Instant::now() };
        self.membership = match members {
            Ok(Some(members)) if !members.is_empty() => {
                Membership::Active { member_count: members.len() }
            }
            Ok(members) => Membership::Empty { since, exists: members.is_some() },
            Err(error) => Membership::Unknown { error },
        };

        let is_active = matches!(self.membership, Membership::Active { .. });
        if is_active {
            self.has_seen_members = true;
            self.taken_over.clear();
        }
        is_active || before == Membership::NotPolled
    }
}

/// Polls the group's members until the predecessor is dropped.
async fn observe(group: Arc<KafkaGroup>, observed: Arc<watch::Sender<Observed>>) {
    while Arc::strong_count(&observed) > 1 {
        let members = call(&group, KafkaGroup::members).await;
        observed.send_if_modified(|observed| observed.update(members));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn call<T: Send + 'static>(
    group: &Arc<KafkaGroup>,
    request: impl FnOnce(&KafkaGroup) -> Result<T, GroupError> + Send + 'static,
) -> Result<T, String> {
    let group = Arc::clone(group);
    let task =
        tokio::task::spawn_blocking(move || request(&group).map_err(|error| group.explain(&error)));
    task.await.map_err(|error| error.to_string())?
}
