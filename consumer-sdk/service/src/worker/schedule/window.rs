//! Decides which record of a partition starts next, and what its offset may be. Performs no I/O.
//!
//! The window holds the unfinished records. Each waits for the earlier ones of its key, and the oldest that is ready starts
//! first. A record passes through one or two stages:
//!
//! | Handler | Stages | The next record of its key is ready after |
//! |---|---|---|
//! | Parallel keys | Call | The call |
//! | Parallel keys and a `before` step | Step, call | The call |
//! | A `before` step | Step, commit | The step |

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use tenure_sdk::Backoff;
use tenure_sdk::finished::Finished;
use tenure_sdk::model::NextOffset;
use tenure_sdk::report::{BlockCause, BlockedRecord};
use tokio::time::Instant;

/// Pauses between the attempts of a failing record, as for a failing partition.
const RETRIES: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };

/// This many records that fail at their first attempt, without a success between them, show an outage.
const OUTAGE_RECORDS: u32 = 10;

/// Pauses between the calls during an outage.
const PROBES: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };

/// A first attempt that has run for this long blocks its key.
const SLOW: Duration = Duration::from_secs(3);

/// Identifies a record. Later ones have greater numbers.
pub(super) type Id = u64;

/// The hash of a key. Keys with the same hash only wait for each other.
pub(super) type Key = u64;

/// What a record needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Its `before` step.
    Step,
    /// A call of its handler, beside those of other keys.
    Call,
    /// Its place in the partition's order.
    Commit,
}

/// A record that enters the window.
pub(super) struct Arrival<T> {
    pub(super) item: T,
    pub(super) key: Option<Key>,
    pub(super) offset: NextOffset,
    /// Whether it comes from a table, so that the partition's offset does not wait for it.
    pub(super) is_stored: bool,
    pub(super) size_bytes: usize,
    pub(super) stage: Stage,
}

struct Pending<T> {
    arrival: Arrival<T>,
    first_start: Option<Instant>,
    last_start: Option<Instant>,
    failure_count: u32,
    /// Why its last attempt did not finish it.
    cause: Option<BlockCause>,
}

pub(super) struct Window<T> {
    records: BTreeMap<Id, Pending<T>>,
    /// Those that come from the topic.
    by_offset: BTreeMap<NextOffset, Id>,
    stored: BTreeSet<Id>,
    size_bytes: usize,
    /// The first record of each key is ready, running or held.
    queues: HashMap<Key, VecDeque<Id>>,
    /// For steps, and for calls.
    ready: [BTreeSet<Id>; 2],
    /// By the time of their next attempt.
    held: BTreeSet<(Instant, Id)>,
    /// The offset after the last record that has arrived.
    position: NextOffset,
    finished: Finished,
    last_id: Id,
    newest_started: Id,
    /// Only older records may start.
    start_limit: Id,
    is_abandoned: bool,
    /// The records that have failed at their first attempt since the last success.
    failure_streak: u32,
    /// During an outage, when the next record other than the oldest may start.
    probe_at: Option<Instant>,
    probe_count: u32,
}

impl<T> Window<T> {
    /// A window at the committed offset `position`, beyond which an earlier owner has `finished` some records.
    pub(super) fn new(position: NextOffset, mut finished: Finished) -> Self {
        finished.pass(position.get());
        Self {
            records: BTreeMap::new(),
            by_offset: BTreeMap::new(),
            stored: BTreeSet::new(),
            size_bytes: 0,
            queues: HashMap::new(),
            ready: Default::default(),
            held: BTreeSet::new(),
            position,
            finished,
            last_id: 0,
            newest_started: 0,
            start_limit: Id::MAX,
            is_abandoned: false,
            failure_streak: 0,
            probe_at: None,
            probe_count: 0,
        }
    }

    /// Adds a record. Those from the topic come in order.
    pub(super) fn push(&mut self, mut arrival: Arrival<T>) -> Id {
        self.last_id += 1;
        let id = self.last_id;
        self.size_bytes += arrival.size_bytes;
        if arrival.is_stored {
            self.stored.insert(id);
        } else {
            self.by_offset.insert(arrival.offset, id);
        }

        arrival.key = arrival.key.filter(|_| arrival.stage != Stage::Commit);
        let queue = arrival.key.map(|key| self.queues.entry(key).or_default());
        let is_first = queue.is_none_or(|queue| {
            queue.push_back(id);
            queue.len() == 1
        });

        self.records.insert(
            id,
            Pending { arrival, first_start: None, last_start: None, failure_count: 0, cause: None },
        );
        if is_first {
            self.make_ready(id);
        }
        id
    }

    /// Every unfinished record before `position` has arrived.
    pub(super) fn pass(&mut self, position: NextOffset) {
        self.position = self.position.max(position);
        self.finished.pass(self.offset().get());
    }

    /// The record of `stage` that may start now.
    pub(super) fn next(&self, stage: Stage, now: Instant) -> Option<Id> {
        let ready = &self.ready[stage as usize];
        let mut allowed = ready.range(..self.start_limit).copied();
        let Some(probe_at) = self.probe_at else { return allowed.next() };

        // A broken release fails at every record. Only the one at the offset can get a trial, and only while it is retried.
        let oldest = self.oldest().filter(|id| *id < self.start_limit && ready.contains(id));
        if oldest.is_some() || now < probe_at {
            return oldest;
        }

        // The oldest records may all be of keys that are down, so the probes begin with the newest, and reach each in turn.
        allowed.rev().min_by_key(|id| self.records[id].last_start)
    }

    pub(super) fn start(&mut self, id: Id, now: Instant) -> &T {
        self.newest_started = self.newest_started.max(id);
        if self.probe_at.is_some() && self.oldest() != Some(id) {
            self.probe_count += 1;
            self.probe_at = Some(now + PROBES.length(self.probe_count));
        }

        let record = self.records.get_mut(&id).expect("only a record of the window is ready");
        record.first_start.get_or_insert(now);
        record.last_start = Some(now);
        self.ready[record.arrival.stage as usize].remove(&id);
        &record.arrival.item
    }

    /// The step of a record has ended with a result, which `item` contains.
    pub(super) fn advance(&mut self, id: Id, item: T, stage: Stage) {
        let record = self.records.get_mut(&id).expect("a running record stays in the window");
        record.arrival.item = item;
        record.arrival.stage = stage;
        record.first_start = None;
        record.failure_count = 0;
        record.cause = None;

        let released = record.arrival.key.take_if(|_| stage == Stage::Commit);
        self.make_ready(id);
        self.release(released);
    }

    /// A step or a call has had a result, so there is no outage.
    pub(super) const fn note_success(&mut self) {
        self.failure_streak = 0;
        self.probe_at = None;
        self.probe_count = 0;
    }

    /// Holds the key of a record until `until`.
    pub(super) fn pause(&mut self, id: Id, until: Instant, reason: String) {
        self.held.insert((until, id));
        self.records.entry(id).and_modify(|record| record.cause = Some(BlockCause::Paused(reason)));
    }

    /// Holds the key of a record for its back-off. Returns how often the record has failed.
    pub(super) fn fail(&mut self, id: Id, error: String, now: Instant) -> u32 {
        let record = self.records.get_mut(&id).expect("a running record stays in the window");
        let pause = RETRIES.length(record.failure_count);
        record.failure_count = record.failure_count.saturating_add(1);
        record.cause = Some(BlockCause::Failed(error));

        // Records that have failed together do not retry together.
        let share = Backoff { first: pause, max: pause }
            .seeded(id ^ u64::from(record.failure_count) << 40)
            .pause();
        self.held.insert((now + share, id));

        // The retries of a few keys that are down may be all that a quiet partition does.
        self.failure_streak += u32::from(record.failure_count == 1);
        if self.failure_streak >= OUTAGE_RECORDS {
            self.probe_at.get_or_insert(now + PROBES.first);
        }
        record.failure_count
    }

    /// Makes the held records ready whose time has come.
    pub(super) fn wake(&mut self, now: Instant) {
        while let Some(&(at, id)) = self.held.first()
            && at <= now
        {
            self.held.pop_first();
            self.make_ready(id);
        }
    }

    /// When a record can next start, apart from the end of a step or a call.
    pub(super) fn next_wake(&self, now: Instant) -> Option<Instant> {
        let probe_at = self.probe_at.filter(|at| *at > now && self.has_ready());
        self.held.first().map(|(at, _)| *at).into_iter().chain(probe_at).min()
    }

    /// Removes a record that is finished, and returns how it arrived.
    pub(super) fn finish(&mut self, id: Id) -> Arrival<T> {
        let Pending { arrival, .. } = self.records.remove(&id).expect("a record finishes once");
        self.size_bytes -= arrival.size_bytes;
        self.release(arrival.key);

        if self.stored.remove(&id) {
            return arrival;
        }
        self.by_offset.remove(&arrival.offset);

        // The range reaches from one unfinished record to the next, and so includes the gaps of the log.
        if let Some((previous, _)) = self.by_offset.range(..arrival.offset).next_back() {
            let following = self.by_offset.range(arrival.offset..).next();
            let end = following.map_or(self.position, |(offset, _)| *offset);
            self.finished.insert(previous.get() + 1..end.get());
        }
        self.finished.pass(self.offset().get());
        arrival
    }

    /// The records that may commit in order: those from a table, or else the leading ones from the topic.
    pub(super) fn committable(&self, count_max: usize) -> Vec<Id> {
        let may_commit =
            |id: &Id| self.records[id].arrival.stage == Stage::Commit && !self.is_abandoned;

        let stored = Vec::from_iter(self.stored.iter().copied().filter(may_commit).take(count_max));
        if !stored.is_empty() {
            return stored;
        }
        self.by_offset.values().copied().take_while(may_commit).take(count_max).collect()
    }

    /// The partition is ending. Only the records that others have overtaken still start, and none is retried.
    pub(super) fn drain(&mut self) {
        self.start_limit = self.start_limit.min(self.newest_started + 1);
        self.held.clear();
    }

    /// No further record starts.
    pub(super) fn close(&mut self) {
        self.start_limit = 0;
        self.held.clear();
    }

    /// Nor does any commit.
    pub(super) fn abandon(&mut self) {
        self.close();
        self.is_abandoned = true;
    }

    /// Forgets what an earlier owner has finished, because the log has lost it.
    pub(super) fn forget_finished(&mut self) {
        self.finished = Finished::default();
    }

    /// Whether a record waits only for a slot, or for its probe.
    pub(super) fn has_ready(&self) -> bool {
        self.ready.iter().any(|ready| ready.first().is_some_and(|id| *id < self.start_limit))
    }

    /// The estimated size of the records that wait only for a slot. In an outage they wait for probes, and do not count.
    pub(super) fn ready_bytes(&self) -> usize {
        if self.probe_at.is_some() {
            return 0;
        }

        let ready_count: usize = self.ready.iter().map(BTreeSet::len).sum();
        self.size_bytes / self.records.len().max(1) * ready_count
    }

    /// The oldest unfinished record, or the next one to arrive.
    pub(super) fn offset(&self) -> NextOffset {
        self.offset_after(0)
    }

    /// The same once the first `count` records from the topic are finished.
    pub(super) fn offset_after(&self, count: usize) -> NextOffset {
        self.by_offset.keys().nth(count).copied().unwrap_or(self.position)
    }

    pub(super) const fn position(&self) -> NextOffset {
        self.position
    }

    pub(super) const fn finished(&self) -> &Finished {
        &self.finished
    }

    /// Whether the record at `offset` has been read, and needs nothing more.
    pub(super) fn is_finished(&self, offset: NextOffset) -> bool {
        offset < self.position && !self.by_offset.contains_key(&offset)
    }

    pub(super) fn get(&self, id: Id) -> &Arrival<T> {
        &self.records[&id].arrival
    }

    /// The records from a table.
    pub(super) fn stored(&self) -> impl ExactSizeIterator<Item = &T> {
        self.stored.iter().map(|id| &self.get(*id).item)
    }

    /// The number of all records, and their size.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.records.len(), self.size_bytes)
    }

    /// The number of the records from the topic.
    pub(super) fn unfinished_count(&self) -> usize {
        self.by_offset.len()
    }

    /// The oldest record from the topic that holds up its key.
    pub(super) fn blocked(&self, now: Instant) -> Option<BlockedRecord> {
        let age = |record: &Pending<T>| record.first_start.map_or(Duration::ZERO, |at| now - at);
        let records = self.by_offset.values().map(|id| &self.records[id]);
        let mut blocked = records.filter(|record| record.cause.is_some() || age(record) >= SLOW);

        let oldest = blocked.next()?;
        let waiting_count = oldest.arrival.key.map_or(0, |key| self.queues[&key].len() - 1);
        Some(BlockedRecord {
            offset: oldest.arrival.offset,
            cause: oldest.cause.clone().unwrap_or(BlockCause::Slow),
            age: Duration::from_secs(age(oldest).as_secs()),
            waiting_count: waiting_count.try_into().unwrap_or(u32::MAX),
            blocked_count: (1 + blocked.count()).try_into().unwrap_or(u32::MAX),
        })
    }

    /// The record at the offset.
    fn oldest(&self) -> Option<Id> {
        self.by_offset.values().next().copied()
    }

    fn make_ready(&mut self, id: Id) {
        if let Some(ready) = self.ready.get_mut(self.records[&id].arrival.stage as usize) {
            ready.insert(id);
        }
    }

    /// Passes a key on to its next record.
    fn release(&mut self, key: Option<Key>) {
        let Some(Entry::Occupied(mut queue)) = key.map(|key| self.queues.entry(key)) else {
            return;
        };
        queue.get_mut().pop_front();

        match queue.get().front().copied() {
            Some(next) => self.make_ready(next),
            None => drop(queue.remove()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn offset(number: u64) -> NextOffset {
        NextOffset::new(number).unwrap()
    }

    /// Each letter is the key of a record, `-` is a record without one, and a space is a gap. The first has the ID 1.
    fn window(keys: &str, stage: Stage) -> Window<()> {
        let mut window = Window::new(offset(1), Finished::default());
        for (at, key) in (1..).zip(keys.bytes()).filter(|(_, key)| *key != b' ') {
            let key = (key != b'-').then_some(key.into());
            window.push(Arrival {
                item: (),
                key,
                offset: offset(at),
                is_stored: false,
                size_bytes: 1,
                stage,
            });
        }
        window.pass(offset(keys.len() as u64 + 1));
        window
    }

    fn start_all(window: &mut Window<()>, stage: Stage, now: Instant) -> Vec<Id> {
        window.wake(now);
        let start = || window.next(stage, now).inspect(|id| *window.start(*id, now));
        std::iter::from_fn(start).collect()
    }

    #[test]
    fn record_waits_only_for_its_key() {
        let now = Instant::now();
        let mut window = window("aab--b", Stage::Call);
        assert_eq!(start_all(&mut window, Stage::Call, now), [1, 3, 4, 5]);

        window.fail(1, "down".into(), now);
        window.finish(3);
        assert_eq!(start_all(&mut window, Stage::Call, now), [6]);
        assert_eq!(start_all(&mut window, Stage::Call, now + SECOND), [1]);

        window.finish(1);
        assert_eq!(start_all(&mut window, Stage::Call, now + SECOND), [2]);
    }

    #[test]
    fn offset_stays_at_the_oldest_record_and_ranges_span_the_gaps() {
        let mut window = window("a b cd e ", Stage::Call);
        start_all(&mut window, Stage::Call, Instant::now());

        for (id, expected_offset, ranges) in [
            (2, 1, vec![(2, 5)]),
            (5, 1, vec![(2, 5), (7, 10)]),
            (3, 1, vec![(2, 6), (7, 10)]),
            (1, 6, vec![(7, 10)]),
            (4, 10, vec![]),
        ] {
            window.finish(id);
            let found =
                Vec::from_iter(window.finished().ranges().map(|range| (range.start, range.end)));
            assert_eq!((window.offset().get(), found), (expected_offset, ranges));
        }
        assert!(window.queues.is_empty() && window.size() == (0, 0));
    }

    #[test]
    fn step_passes_its_key_on_unless_a_call_follows() {
        let now = Instant::now();
        for (stage, steps, calls, commits) in
            [(Stage::Commit, vec![2], vec![], vec![1]), (Stage::Call, vec![], vec![1, 3], vec![])]
        {
            let mut window = window("aab", Stage::Step);
            for id in start_all(&mut window, Stage::Step, now) {
                window.advance(id, (), stage);
            }

            assert_eq!(start_all(&mut window, Stage::Step, now), steps);
            assert_eq!(start_all(&mut window, Stage::Call, now), calls);
            assert_eq!(window.committable(9), commits);
        }
    }

    #[test]
    fn streak_of_failing_records_leaves_the_oldest_and_one_probe_until_a_success() {
        let now = Instant::now();
        let mut window = window(&"-".repeat(30), Stage::Call);
        for id in 1..=10 {
            window.start(id, now);
            window.fail(id, "down".into(), now);
        }

        assert!(start_all(&mut window, Stage::Call, now).is_empty());
        assert_eq!(start_all(&mut window, Stage::Call, now + SECOND), [1, 30]);

        window.note_success();
        assert_eq!(start_all(&mut window, Stage::Call, now + SECOND).len(), 28);
    }

    #[test]
    fn probes_reach_the_records_between_those_that_keep_failing() {
        let mut now = Instant::now();
        let mut window = window(&"-".repeat(40), Stage::Call);
        for id in 1..=10 {
            window.start(id, now);
            window.fail(id, "down".into(), now);
        }

        let mut started = BTreeSet::new();
        for _ in 0..30 {
            now += SECOND;
            for id in start_all(&mut window, Stage::Call, now) {
                window.fail(id, "down".into(), now);
                started.insert(id);
            }
        }
        assert!((11..=40).all(|id| started.contains(&id)), "{started:?}");
    }

    #[test]
    fn retries_of_one_key_are_no_outage() {
        let mut now = Instant::now();
        let mut window = window("aaa", Stage::Call);
        for _ in 0..20 {
            assert_eq!(start_all(&mut window, Stage::Call, now), [1]);
            window.fail(1, "down".into(), now);
            now += RETRIES.max;
        }

        let blocked = window.blocked(now).unwrap();
        assert_eq!(
            (blocked.offset, blocked.waiting_count, blocked.blocked_count),
            (offset(1), 2, 1)
        );
        assert_eq!(window.probe_at, None);
    }

    #[test]
    fn ending_partition_starts_only_the_overtaken_records() {
        let now = Instant::now();
        let mut window = window("aabaa", Stage::Call);
        assert_eq!(start_all(&mut window, Stage::Call, now), [1, 3]);

        window.drain();
        window.finish(1);
        assert_eq!(start_all(&mut window, Stage::Call, now), [2]);

        window.finish(2);
        assert!(!window.has_ready());
    }
}
