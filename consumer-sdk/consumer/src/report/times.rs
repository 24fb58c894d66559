//! The time that handlers have needed for each partition, over a sliding window. It reads no clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::AddAssign;
use std::time::Duration;

use tenure_model::limits::HANDLER_TIMES_MAX;
use tenure_model::{Epoch, Partition, TopicId};
use tenure_proto::v1;

/// The interval between two calls of [`HandlerTimes::advance`].
pub const STEP: Duration = Duration::from_secs(5);

const WINDOW_STEPS: usize = 6;

/// The successful calls within some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spent {
    pub records: u64,
    pub handler: Duration,
    pub before: Duration,
}

/// The partitions of one member.
#[derive(Debug, Default)]
pub struct HandlerTimes(BTreeMap<Partition, Window>);

#[derive(Debug)]
struct Window {
    epoch: Epoch,
    is_lent: bool,
    current: Spent,
    /// Finished steps, the newest first.
    steps: VecDeque<Spent>,
}

impl AddAssign for Spent {
    fn add_assign(&mut self, other: Self) {
        self.records += other.records;
        self.handler += other.handler;
        self.before += other.before;
    }
}

impl Spent {
    /// The time in handlers and `before` steps.
    #[must_use]
    pub fn total(&self) -> Duration {
        self.handler + self.before
    }

    fn to_wire(self, topic_id: TopicId, index: Option<u32>, step_count: usize) -> v1::HandlerTime {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        v1::HandlerTime {
            topic_id: topic_id.to_string(),
            index,
            window_ms: micros(STEP) / 1_000 * step_count as u64,
            records: self.records,
            handler_us: micros(self.handler),
            before_us: micros(self.before),
        }
    }
}

impl Window {
    fn sum(&self) -> Spent {
        let mut sum = Spent::default();
        self.steps.iter().for_each(|step| sum += *step);
        sum
    }
}

impl HandlerTimes {
    /// Starts to measure a grant, unless it is measured already. A lent partition may be on trial, so it is always reported.
    pub fn begin(&mut self, partition: Partition, epoch: Epoch, is_lent: bool) {
        if self.0.get(&partition).is_none_or(|window| window.epoch != epoch) {
            let window =
                Window { epoch, is_lent, current: Spent::default(), steps: VecDeque::new() };
            self.0.insert(partition, window);
        }
    }

    /// Counts calls of the current step.
    pub fn add(&mut self, partition: Partition, spent: Spent) {
        if let Some(window) = self.0.get_mut(&partition) {
            window.current += spent;
        }
    }

    /// Ends a step, and forgets the partitions that have moved. Returns the step's number of records by topic.
    pub fn advance(&mut self, is_owned: impl Fn(&Partition) -> bool) -> BTreeMap<TopicId, u64> {
        let mut counts = BTreeMap::new();
        for (partition, window) in &mut self.0 {
            *counts.entry(partition.topic_id).or_default() += window.current.records;
            window.steps.push_front(std::mem::take(&mut window.current));
            window.steps.truncate(WINDOW_STEPS);
        }

        self.0.retain(|partition, _| is_owned(partition));
        counts
    }

    /// The sums over the window.
    #[must_use]
    pub fn by_topic(&self) -> BTreeMap<TopicId, Spent> {
        let mut sums: BTreeMap<TopicId, Spent> = BTreeMap::new();
        for (partition, window) in &self.0 {
            *sums.entry(partition.topic_id).or_default() += window.sum();
        }
        sums
    }

    /// The topics and partitions that fit into a heartbeat.
    #[must_use]
    pub fn to_wire(&self) -> Vec<v1::HandlerTime> {
        let mut topics =
            Vec::from_iter(self.by_topic().into_iter().filter(|(_, sum)| sum.records > 0));
        topics.sort_by_key(|(_, sum)| Reverse(sum.total()));
        let topics = topics.into_iter().map(|(id, sum)| sum.to_wire(id, None, WINDOW_STEPS));

        let mut partitions =
            Vec::from_iter(self.0.iter().filter(|(_, window)| window.sum().records > 0));
        partitions
            .sort_by_cached_key(|(_, window)| Reverse((window.is_lent, window.sum().total())));
        let partitions = partitions.into_iter().map(|(partition, window)| {
            window.sum().to_wire(
                partition.topic_id,
                Some(partition.index.get()),
                window.steps.len(),
            )
        });

        topics.take(HANDLER_TIMES_MAX).chain(partitions.take(HANDLER_TIMES_MAX)).collect()
    }
}
