//! Topics, processes and the audit. It stands in for Kafka, the coordinator and `Consumer`.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared};
use futures::stream;
use parking_lot::Mutex;
use tenure_sdk::Limits;
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::lease::{Lease, LeaseCheck};
use tenure_sdk::model::{Clock, Epoch, NextOffset, Partition, PartitionIndex, Tick, TopicId};
use tenure_sdk::sink::{BoxError, ErrorClass, FencedSink, FencedWriter, Verified, describe};
use tenure_sdk::source::Record;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::application::{Application, Kinds, Step};
use super::controls::Protection;
use super::database::Database;
use super::driver::{Pool, Tx};
use super::markers::ranges;
use crate::home::{Home, placeholder};
use crate::homes::combined::Combined;
use crate::route::sharing::Sharing;
use crate::route::table::Routes;
use crate::route::{Route, RouteOptions};
use crate::settings::Settings;
use crate::turns::Turn;
use crate::worker::fetch::offer;
use crate::worker::schedule::feed::Feed;
use crate::worker::{Context, Owner, Worker};

const RESTART_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) partition_count: u32,
    /// In each partition.
    pub(super) record_count: u64,
    /// Between two records of a partition; zero for a backlog.
    pub(super) interval: Duration,
    pub(super) kinds: Kinds,
    pub(super) concurrency: Option<usize>,
    /// For each process. The later processes lack the option.
    pub(super) parallel_keys: &'static [usize],
    /// Records take their keys in turn. With 0, they have none.
    pub(super) key_count: u64,
    pub(super) shares: bool,
    pub(super) takes_batches: bool,
    /// If this is false for all topics, each process runs one call at a time.
    pub(super) is_parallel: bool,
}

pub(super) struct World {
    pub(super) database: Arc<Database>,
    topics: Vec<Topic>,
    workers: Vec<Worker<Tx>>,
    started: Instant,
    last_epoch: Mutex<u64>,
    pub(super) steps: Arc<Mutex<Vec<Step>>>,
    /// Revokes the newest grant of each partition. It closes when the owner has stopped.
    revocations: Mutex<BTreeMap<Partition, watch::Sender<bool>>>,
    /// The last error of each partition.
    errors: Mutex<BTreeMap<(&'static str, u32), String>>,
}

/// What became of one partition.
pub(super) struct Progress {
    pub(super) committed: u64,
    /// The number of records that have their effect, and of the markers that list those beyond the offset.
    pub(super) finished_count: usize,
    pub(super) marker_count: usize,
    /// The time from the arrival of each such record to its commit.
    pub(super) delays: BTreeMap<u64, Duration>,
    /// The longest time from a record's arrival to its commit, or until now.
    pub(super) delay_max: Duration,
    pub(super) last_error: Option<String>,
}

impl std::fmt::Debug for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "at {} with a delay of {:?}: {:?}",
            self.committed, self.delay_max, self.last_error
        )
    }
}

/// What a partition has not read yet.
struct Log<'a> {
    world: &'a World,
    topic: &'a Topic,
    index: u32,
    position: u64,
}

impl Feed for Log<'_> {
    fn refill(&mut self, limits: Limits) -> BoxFuture<'_, Option<Vec<Record>>> {
        Box::pin(async move {
            let Self { world, topic, index, position } = *self;
            if position == topic.record_count {
                pending::<()>().await;
            }
            sleep_until(world.arrival(topic, index, position)).await;

            let records =
                Vec::from_iter(world.arrived(topic, index, position).take(limits.records));
            self.position += records.len() as u64;
            Some(records)
        })
    }

    fn position(&self) -> NextOffset {
        NextOffset::new(self.position).unwrap()
    }
}

impl Clock for World {
    fn now(&self) -> Tick {
        Tick(0).after(self.started.elapsed())
    }
}

impl World {
    /// Starts the processes, and deals the partitions out to them.
    pub(super) fn start(
        seed: u64,
        process_count: usize,
        loss: f64,
        topics: Vec<Topic>,
    ) -> Arc<Self> {
        let (database, mut settings) = (Database::new(seed), Settings::new("simulated").unwrap());
        settings.shared_transactions = !Protection::Grouping.is_removed();
        settings.parallel_partitions =
            topics.iter().any(|topic| topic.is_parallel) || Protection::Turn.is_removed();
        if Protection::Streak.is_removed() {
            settings.dead_letters_in_a_row = u32::MAX;
        }

        let steps = Arc::default();
        let workers = (0..process_count).map(|process| {
            let running = Arc::default();
            let routes = topics.iter().cloned().map(
                |Topic {
                     name, kinds, concurrency, parallel_keys, shares, takes_batches, ..
                 }| {
                    let shares = shares || Protection::OwnTransaction.is_removed();
                    let sharing = Sharing::new(Some(shares), takes_batches, &settings);
                    let parallel_keys = parallel_keys.get(process).copied();
                    let options = RouteOptions {
                        concurrency,
                        parallel_keys,
                        takes_batches,
                        ..RouteOptions::default()
                    };
                    (
                        name.to_owned(),
                        Arc::new(Application {
                            steps: Arc::clone(&steps),
                            running: Arc::clone(&running),
                            kinds,
                            options,
                            sharing,
                            started: Instant::now(),
                        }) as Arc<dyn Route<Tx>>,
                    )
                },
            );
            let home = Combined::<Pool>::open(Pool::new(&database, &settings, loss), &settings);
            let routes = Routes::new(&Vec::from_iter(routes), Vec::new());
            Worker::new(home.unwrap(), routes.unwrap(), &settings)
        });

        let (workers, started) = (workers.collect(), Instant::now());
        let (last_epoch, errors) = (Mutex::new(0), Mutex::default());
        let world = Arc::new(Self {
            database,
            topics,
            workers,
            started,
            last_epoch,
            steps,
            revocations: Mutex::default(),
            errors,
        });
        for topic in &world.topics {
            for index in 0..topic.partition_count {
                world.grant(topic.name, index, index as usize % process_count);
            }
        }
        world
    }

    /// Gives a partition to a process. The previous owner is not notified, and its lease never ends.
    pub(super) fn grant(self: &Arc<Self>, name: &'static str, index: u32, process: usize) {
        let mut epoch = self.last_epoch.lock();
        *epoch += 1;

        let partition = partition(name, index);
        let grant = Grant {
            member: format!("process-{process}").parse().unwrap(),
            topic: name.parse().unwrap(),
            partition,
            epoch: Epoch::new(*epoch).unwrap(),
            resource: Resource::of_partition(&self.workers[process].group, partition),
            ..placeholder()
        };
        let (revocation, revoked) = watch::channel(false);
        self.revocations.lock().insert(partition, revocation);
        tokio::spawn(Arc::clone(self).own(name, process, grant, revoked));
    }

    /// Moves a partition once its owner has stopped.
    pub(super) async fn hand_over(
        self: &Arc<Self>,
        name: &'static str,
        index: u32,
        process: usize,
    ) {
        let revocation = self.revocations.lock().remove(&partition(name, index)).unwrap();
        revocation.send_replace(true);
        revocation.closed().await;
        self.grant(name, index, process);
    }

    async fn own(
        self: Arc<Self>,
        name: &'static str,
        process: usize,
        mut grant: Grant,
        mut revoked: watch::Receiver<bool>,
    ) {
        let revoked = &mut revoked;
        let ending = async move {
            if revoked.wait_for(|is_revoked| *is_revoked).await.is_err() {
                pending::<()>().await;
            }
        };
        let ending = ending.boxed().shared();

        loop {
            grant.lease = Lease::new(Arc::clone(&self) as _, Tick(u64::MAX), LeaseCheck::On);
            let worker = &self.workers[process];
            let Err(error) = Box::pin(self.run(self.topic(name), worker, &grant, &ending)).await
            else {
                return;
            };
            if ErrorClass::of(&*error, |_| None) == ErrorClass::Fenced {
                return;
            }

            self.errors.lock().insert((name, grant.partition.index.get()), describe(&*error));
            sleep(RESTART_PAUSE).await;
        }
    }

    async fn run(
        &self,
        topic: &Topic,
        worker: &Worker<Tx>,
        grant: &Grant,
        ending: &Shared<BoxFuture<'_, ()>>,
    ) -> Result<(), BoxError> {
        let mut writer = worker.home.register(grant).await?.writer;
        let committed = match writer.resume(&Verified::without_coordinator(false)).await? {
            Some(committed) => committed,
            None => writer.initialise(NextOffset::ZERO).await?,
        };
        let mut owner = Owner::new(Context::new(worker, grant)?, &mut writer, committed);
        let index = grant.partition.index.get();

        let markers = owner.read_markers().await?;
        if owner.topic.is_scheduled() || !markers.rows.is_empty() {
            let mut log = Log { world: self, topic, index, position: committed.get() };
            owner.schedule(&mut log, Vec::new(), markers, None, ending).await?;
        }
        if owner.topic.is_scheduled() {
            return Ok(());
        }

        let mut has_suspects = self.errors.lock().contains_key(&(topic.name, index));
        while owner.committed.get() < topic.record_count {
            owner.decide_isolation(std::mem::take(&mut has_suspects));
            let (records, turn) = tokio::select! {
                biased;
                () = ending.clone() => break,
                fetched = self.fetch(topic, &mut owner) => fetched,
            };

            let _busy = worker.busy.enter();
            let next = records.last().unwrap().next();
            owner.process(records, next, Some(turn), ending).await?;
        }
        Ok(())
    }

    /// Waits for records, and then for the partition's turn.
    async fn fetch(&self, topic: &Topic, owner: &mut Owner<'_, Tx>) -> (Vec<Record>, Turn) {
        let index = owner.grant.partition.index.get();
        let first = owner.committed.get();
        let limits = limits_of(owner);
        let arrived = move || self.arrived(topic, index, first).take(limits.records);
        let next_offer = |known: usize| async move {
            let offset = first + known as u64;
            if offset == topic.record_count || known >= limits.records {
                return None;
            }

            sleep_until(self.arrival(topic, index, offset)).await;
            let count = arrived().count();
            Some((offer((count, 0), limits), count))
        };

        let (ready, count) = next_offer(0).await.unwrap();
        let turn = owner.first_turn(ready, stream::unfold(count, next_offer)).await;

        let count_max = turn.record_count_max().min(limits_of(owner).records);
        (arrived().take(count_max).collect(), turn)
    }

    /// The records from `first` on that have arrived.
    fn arrived(&self, topic: &Topic, index: u32, first: u64) -> impl Iterator<Item = Record> {
        let has_arrived = move |offset: &u64| self.arrival(topic, index, *offset) <= Instant::now();
        let key = |offset: u64| {
            let key = offset
                .checked_rem(topic.key_count)
                .filter(|_| !Protection::KeyOrder.is_removed())?;
            Some(key.to_string().into_bytes().into())
        };

        let offsets = (first..topic.record_count).take_while(has_arrived);
        offsets.map(move |offset| Record { key: key(offset), ..record(topic.name, index, offset) })
    }

    /// Checks that each record before a partition's offset or with a marker has exactly its effect, and that no other has one.
    ///
    /// The effects must be in the order of their partition, or with parallel keys in that of their key.
    pub(super) fn audit(&self, name: &'static str) -> Vec<Progress> {
        let (topic, state) = (self.topic(name), self.database.state.lock());
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for (effect, at) in &state.effects {
            let (prefix, offset) = effect.id.rsplit_once('/').unwrap();
            by_partition.entry(prefix).or_default().push((
                offset.parse::<u64>().unwrap(),
                effect.is_dead_letter,
                *at,
            ));
        }

        let audit_partition = |index| {
            let resource = Resource::of_partition(&self.workers[0].group, partition(name, index));
            let committed = state.fences[resource.as_str()].next_offset.unwrap();
            let key = record(name, index, 0).idempotency_key();
            let mut effects = by_partition
                .remove(key.trim_end_matches("0").trim_end_matches('/'))
                .unwrap_or_default();

            let key_count = if topic.parallel_keys.is_empty() { 1 } else { topic.key_count };
            for key in 0..key_count {
                let rows = effects.iter().filter(|(offset, is_dead_letter, _)| {
                    !is_dead_letter && offset % key_count == key
                });
                assert!(rows.is_sorted_by_key(|(offset, ..)| *offset), "order of {name}/{index}");
            }

            effects.sort_unstable();
            let markers = ranges(&state.markers, resource.as_str());
            let finished = BTreeSet::from_iter(
                (0..committed).chain(markers.iter().flat_map(|(first, next)| *first..*next)),
            );
            let expected = finished
                .iter()
                .map(|offset| (*offset, (topic.kinds)(index, *offset).is_dead_letter()));
            let found =
                effects.iter().map(|(offset, is_dead_letter, _)| (*offset, *is_dead_letter));
            assert_eq!(
                Vec::from_iter(found),
                Vec::from_iter(expected),
                "effects of {name}/{index}"
            );

            let delay = |offset, at| (offset, at - self.arrival(topic, index, offset));
            let delays =
                BTreeMap::from_iter(effects.into_iter().map(|(offset, _, at)| delay(offset, at)));
            let waiting =
                (committed < topic.record_count).then(|| delay(committed, Instant::now()).1);

            Progress {
                committed,
                finished_count: finished.len(),
                marker_count: markers.len(),
                delay_max: delays.values().copied().chain(waiting).max().unwrap_or_default(),
                delays,
                last_error: self.errors.lock().get(&(name, index)).cloned(),
            }
        };
        (0..topic.partition_count).map(audit_partition).collect()
    }

    /// How often the handler has run for a record.
    pub(super) fn calls(&self, name: &str, index: u32, offset: u64) -> usize {
        let id = record(name, index, offset).idempotency_key();
        self.database.state.lock().calls.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn count(&self, event: &str) -> usize {
        self.database.state.lock().counts.get(event).copied().unwrap_or_default()
    }

    fn topic(&self, name: &str) -> &Topic {
        self.topics.iter().find(|topic| topic.name == name).unwrap()
    }

    fn arrival(&self, topic: &Topic, index: u32, offset: u64) -> Instant {
        let phase = topic.interval * index / topic.partition_count;
        self.started + phase + topic.interval * u32::try_from(offset).unwrap()
    }
}

fn limits_of(owner: &Owner<'_, Tx>) -> Limits {
    if Protection::Batching.is_removed() { Limits::DEFAULT } else { owner.limits() }
}

fn partition(topic: &str, index: u32) -> Partition {
    Partition { topic_id: TopicId::of_text(topic), index: PartitionIndex::new(index).unwrap() }
}

fn record(topic: &str, index: u32, offset: u64) -> Record {
    Record {
        partition: partition(topic, index),
        topic: topic.parse().unwrap(),
        offset: NextOffset::new(offset).unwrap(),
        timestamp_ms: None,
        key: None,
        value: None,
        headers: Vec::new(),
    }
}
