//! Records on their way from the thread that fetches to those that read.
//!
//! Whoever reads a stream makes the records, which refer to librdkafka's messages as long as [`Borrows`] allows, else are
//! copies. Messages have two duties: none may outlive its client's handle, which [`Messages`] sees to, and each keeps the
//! whole answer alive in which it came, however many other records that brought. [`Unread`] bounds the latter for what
//! nobody has read yet, [`Borrows`] for what readers have.

mod records;

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_model::{Partition, TopicName};
use tenure_sdk::source::{Packed, Record};

use self::records::{copy, lend};
use crate::ffi::Messages;
use crate::load::Load;

/// The default window, which bounds the responses that messages keep alive.
///
/// A message that nobody has read is copied once a window has been fetched after it. The messages that readers have lie
/// within one window of each other; beyond that, readers get copies until the oldest is gone.
pub(crate) const WINDOW_BYTES: usize = 64 * 1024 * 1024;

/// Counted for each message beside its record: librdkafka's own bookkeeping, about.
const MESSAGE_BYTES: usize = 256;

/// What all records of a pack have in common.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) topic: TopicName,
    pub(crate) partition: Partition,
    pub(crate) with_headers: bool,
}

/// The reader's end of some records of one partition. Never empty.
pub(crate) struct SharedBuffer(Arc<Shared>);

/// The contents are taken and let go of under their lock: who has had it knows that no message is left.
struct Shared {
    origin: Origin,
    load: Load,
    /// How much was fetched up to here.
    at: u64,
    borrows: Arc<Borrows>,
    contents: Mutex<Contents>,
}

enum Contents {
    /// Still librdkafka's.
    Fetched(Messages),
    Made(Vec<Record>),
    Gone,
}

impl Shared {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Vec<Record> {
        let mut contents = self.contents();
        match mem::replace(&mut *contents, Contents::Gone) {
            Contents::Fetched(messages) => match Borrows::take_out(&self.borrows, self.at) {
                Some(borrow) => lend(&self.origin, messages, borrow),
                None => copy(&self.origin, messages),
            },
            Contents::Made(records) => records,
            Contents::Gone => Vec::new(),
        }
    }

    /// Copies the records here if nobody has read them yet.
    fn settle(&self) {
        let mut contents = self.contents();
        *contents = match mem::replace(&mut *contents, Contents::Gone) {
            Contents::Fetched(messages) => Contents::Made(copy(&self.origin, messages)),
            same @ (Contents::Made(_) | Contents::Gone) => same,
        };
    }

    /// Whether the reader has taken the records, or left.
    fn is_gone(&self) -> bool {
        self.contents.try_lock().is_ok_and(|contents| matches!(*contents, Contents::Gone))
    }
}

impl Drop for SharedBuffer {
    fn drop(&mut self) {
        let mut contents = self.0.contents();
        // Under the lock: a plain drop would let go of it first.
        *contents = Contents::Gone;
    }
}

impl fmt::Debug for SharedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedBuffer")
            .field("partition", &self.0.origin.partition)
            .field("load", &self.0.load)
            .finish_non_exhaustive()
    }
}

impl Packed for SharedBuffer {
    fn unpack(self: Box<Self>) -> Vec<Record> {
        self.0.take()
    }
}

/// Where in all that was fetched the messages lie that readers have.
pub(crate) struct Borrows {
    places: Mutex<BTreeSet<u64>>,
    window_bytes: u64,
}

/// Messages of one pack, in a reader's hands.
pub(crate) struct Borrow {
    at: u64,
    borrows: Arc<Borrows>,
}

impl Borrows {
    fn places(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nothing while something is out that is too far away.
    fn take_out(this: &Arc<Self>, at: u64) -> Option<Borrow> {
        let mut places = this.places();
        let is_far = |other: Option<&u64>| {
            other.is_some_and(|other| at.abs_diff(*other) > this.window_bytes)
        };
        if is_far(places.first()) || is_far(places.last()) {
            return None;
        }
        places.insert(at);
        drop(places);
        Some(Borrow { at, borrows: Arc::clone(this) })
    }
}

impl Drop for Borrow {
    fn drop(&mut self) {
        self.borrows.places().remove(&self.at);
    }
}

/// Packs that may hold messages, oldest first. Dropped, it leaves none.
pub(crate) struct Unread {
    buffers: VecDeque<Arc<Shared>>,
    fetched_bytes: u64,
    borrows: Arc<Borrows>,
}

impl Unread {
    pub(crate) fn new(window_bytes: usize) -> Self {
        let window_bytes = u64::try_from(window_bytes).unwrap_or(u64::MAX);
        let borrows = Arc::new(Borrows { places: Mutex::default(), window_bytes });
        Self { buffers: VecDeque::new(), fetched_bytes: 0, borrows }
    }

    /// Packs messages that are not empty, with rising offsets; `load` is what they amount to.
    pub(crate) fn buffer(
        &mut self,
        origin: Origin,
        load: Load,
        messages: Messages,
    ) -> SharedBuffer {
        let size_bytes = load.bytes + load.records * MESSAGE_BYTES;
        self.fetched_bytes += u64::try_from(size_bytes).unwrap_or(u64::MAX);
        let contents = Mutex::new(Contents::Fetched(messages));
        let (at, borrows) = (self.fetched_bytes, Arc::clone(&self.borrows));
        let shared = Arc::new(Shared { origin, load, at, borrows, contents });
        self.buffers.push_back(Arc::clone(&shared));
        SharedBuffer(shared)
    }

    /// Forgets what was read, and copies what has waited for too long.
    pub(crate) fn prune(&mut self) {
        while let Some(buffer) = self.buffers.front() {
            if self.fetched_bytes - buffer.at > self.borrows.window_bytes {
                buffer.settle();
            } else if !buffer.is_gone() {
                return;
            }
            self.buffers.pop_front();
        }
    }

    /// Leaves no message, so that none keeps a client from its end.
    pub(crate) fn settle_all(&mut self) {
        for buffer in self.buffers.drain(..) {
            buffer.settle();
        }
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.settle_all();
    }
}

#[cfg(test)]
impl SharedBuffer {
    pub(crate) fn of_records(records: Vec<Record>, load: Load) -> Self {
        let Record { topic, partition, .. } = records.first().expect("a pack is not empty").clone();
        let origin = Origin { topic, partition, with_headers: true };
        let contents = Mutex::new(Contents::Made(records));
        let borrows = Arc::clone(&Unread::new(WINDOW_BYTES).borrows);
        Self(Arc::new(Shared { origin, load, at: 0, borrows, contents }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use tenure_model::{NextOffset, PartitionIndex, TopicId};
    use tenure_sdk::source::{Payload, ReadAhead};

    use super::*;
    use crate::client::Client;
    use crate::ffi::Waker;
    use crate::mock::MockKafka;
    use crate::producer::{NewRecord, Producer};
    use crate::reader::PartitionReader;
    use crate::settings::KafkaSettings;

    const SIZE_BYTES: usize = 10;

    /// Fetches `count` records, packs them by `each`, and says where they are unread; with the client they came from.
    fn buffers(count: usize, each: usize) -> (Vec<SharedBuffer>, Unread, Client, MockKafka) {
        packs_apart(count, each, 0)
    }

    /// The same, as if `apart` bytes had been fetched before each pack.
    fn packs_apart(
        count: usize,
        each: usize,
        apart: u64,
    ) -> (Vec<SharedBuffer>, Unread, Client, MockKafka) {
        let kafka = MockKafka::start(1).unwrap();
        let topic = TopicName::new("packed").unwrap();
        kafka.create_topic(topic.as_str(), 1).unwrap();
        let index = PartitionIndex::new(0).unwrap();
        let record = |number| {
            let value = format!("{number:0SIZE_BYTES$}");
            NewRecord::new(index, &value[..3], &value)
        };
        let mut producer = Producer::new(&kafka.bootstrap()).unwrap();
        producer.produce(&topic, (0..count).map(record)).unwrap();
        let settings = KafkaSettings::new(kafka.bootstrap());
        let mut client =
            Client::new(&settings.reader(), &settings.tokens(), &Arc::new(Waker::default()))
                .unwrap();
        let partition = Partition { topic_id: TopicId::of_name(&topic), index };
        let (ahead, now) = (ReadAhead::default(), Instant::now());
        let (reader, _stream) =
            PartitionReader::new(topic.clone(), partition, NextOffset::ZERO, ahead, now);
        client.assign(&reader).unwrap();
        let mut unread = Unread::new(WINDOW_BYTES);
        let mut buffers = Vec::new();
        let mut fetched = client.take(Duration::ZERO);
        while buffers.len() * each < count {
            assert!(now.elapsed() < tenure_wait::TIMEOUT, "{} of {count}", buffers.len() * each);
            if fetched.len() < each {
                fetched.append(client.take(Duration::from_millis(100)));
                continue;
            }
            let rest = fetched.split_off(each);
            let load = Load { records: each, bytes: each * SIZE_BYTES };
            let origin = Origin { topic: topic.clone(), partition, with_headers: false };
            unread.fetched_bytes += apart;
            buffers.push(unread.buffer(origin, load, mem::replace(&mut fetched, rest)));
        }
        (buffers, unread, client, kafka)
    }

    fn is_fetched(buffer: &SharedBuffer) -> bool {
        matches!(*buffer.0.contents(), Contents::Fetched(_))
    }

    fn read(buffer: SharedBuffer, first: usize, count: usize) -> Vec<Record> {
        let records = Box::new(buffer).unpack();
        assert_eq!(records.len(), count);
        check(&records, first);
        records
    }

    fn check(records: &[Record], first: usize) {
        for (number, record) in (first..).zip(records) {
            let want = format!("{number:0SIZE_BYTES$}");
            assert_eq!(record.value.as_deref(), Some(want.as_bytes()));
            assert_eq!(record.key.as_deref(), Some(&want.as_bytes()[..3]));
        }
    }

    fn is_shared(record: &Record) -> bool {
        let payloads = [&record.key, &record.value];
        let lent = payloads.map(|payload| payload.as_ref().is_some_and(Payload::is_shared));
        assert_eq!(lent[0], lent[1]);
        lent[0]
    }

    #[test]
    fn pack_that_nobody_reads_is_copied_once_much_more_was_fetched() {
        let (mut buffers, mut unread, _client, _kafka) = buffers(20, 10);
        unread.prune();
        assert!(buffers.iter().all(is_fetched), "nothing was fetched since");
        unread.fetched_bytes = unread.buffers[0].at + WINDOW_BYTES as u64 + 1;
        unread.prune();
        assert!(!is_fetched(&buffers[0]) && is_fetched(&buffers[1]));
        read(buffers.remove(0), 0, 10);
        read(buffers.remove(0), 10, 10);
    }

    #[test]
    fn what_was_read_or_dropped_is_forgotten() {
        let (mut buffers, mut unread, _client, _kafka) = buffers(30, 10);
        read(buffers.remove(0), 0, 10);
        drop(buffers.remove(0));
        assert_eq!(unread.buffers.len(), 3);
        unread.prune();
        assert_eq!(unread.buffers.len(), 1);
        // librdkafka waits for ever for a message that outlives its client.
        drop(unread);
    }

    #[test]
    fn client_may_go_while_its_records_are_unread() {
        let (mut buffers, unread, client, _kafka) = buffers(30, 10);
        drop(read(buffers.remove(0), 0, 10));
        drop(unread);
        assert!(!buffers.iter().any(is_fetched));
        let consumer = client.consumer_weak();
        drop(client);
        assert_eq!(consumer.strong_count(), 0, "nothing was left to wait for");
        read(buffers.remove(0), 10, 10);
        read(buffers.remove(0), 20, 10);
    }

    #[test]
    fn client_ends_only_once_the_last_record_that_was_read_is_gone() {
        let (mut buffers, unread, client, _kafka) = buffers(30, 10);
        let consumer = client.consumer_weak();
        let kept: Vec<Vec<Record>> = [0, 10, 20].map(|at| read(buffers.remove(0), at, 10)).into();
        assert!(kept.iter().flatten().all(is_shared));
        let (tell, told) = std::sync::mpsc::channel();
        let ended = std::thread::spawn(move || {
            drop((unread, client));
            tell.send(()).expect("the test waits");
        });
        told.recv_timeout(tenure_wait::TIMEOUT).expect("it waits for nobody");
        ended.join().expect("it ends");
        let mut kept = kept.into_iter();
        let last = kept.next_back().expect("three packs");
        drop(kept);
        // Much longer than the look at a client that readers keep alive takes.
        std::thread::sleep(Duration::from_millis(500));
        assert!(consumer.strong_count() > 0, "it ended while a message is left");
        check(&last, 20);
        drop(last);
        tenure_wait::until("the end of the client", || consumer.strong_count() == 0);
    }

    #[test]
    fn kept_record_makes_later_ones_copies_until_it_is_gone_and_its_clone_holds_nothing() {
        let (mut buffers, unread, client, _kafka) =
            packs_apart(50, 10, WINDOW_BYTES as u64 / 2 + 1);
        let mut kept = read(buffers.remove(0), 0, 10);
        kept.truncate(1);
        assert!(read(buffers.remove(0), 10, 10).iter().all(is_shared), "not far away yet");
        assert!(!read(buffers.remove(0), 20, 10).iter().any(is_shared));
        let clone = kept.clone();
        assert!(is_shared(&kept[0]) && !is_shared(&clone[0]));
        drop(kept);
        let newest = read(buffers.remove(1), 40, 10);
        assert!(newest.iter().all(is_shared), "nothing else is out");
        assert!(!read(buffers.remove(0), 30, 10).is_empty());
        drop((newest, buffers));
        assert!(unread.borrows.places().is_empty());
        drop((unread, client));
        check(&clone, 0);
    }
}
