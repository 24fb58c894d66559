//! What cannot be provoked from outside.

use tenure_model::PartitionIndex;
use tenure_sdk::source::{Fetched, Payload, Record};
use tenure_wait::{TIMEOUT, assert_elapsed, eventually_async, until_some};

use super::*;
use crate::command::Counts;
use crate::mock::MockKafka;
use crate::producer::{NewRecord, Producer};

async fn counts(source: &KafkaSource) -> Counts {
    let (reply, counts) = oneshot::channel();
    assert!(source.send(Command::Count { reply }));
    counts.await.unwrap()
}

/// Makes the client fail for good, and waits for the next one.
async fn break_client(source: &KafkaSource) {
    let before = counts(source).await.clients;
    assert!(source.send(Command::Break));
    eventually_async(async || counts(source).await.clients, |clients| *clients == before + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_go_on_without_gap_or_repeat_after_the_client_failed_for_good() {
    let kafka = MockKafka::start(1).unwrap();
    let topic = TopicName::new("rebuilt").unwrap();
    kafka.create_topic(topic.as_str(), 2).unwrap();
    let source = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
    let topic_id = source.topics(std::slice::from_ref(&topic)).await.unwrap()[0].topic_id;
    let index = |index| PartitionIndex::new(index).unwrap();
    let produce = |count: u64| {
        let (bootstrap, topic) = (kafka.bootstrap(), topic.clone());
        tokio::task::spawn_blocking(move || {
            let records = (0..count).flat_map(|number| {
                [0, 1].map(|at| NewRecord::new(index(at), "k", &number.to_string()))
            });
            Producer::new(&bootstrap).unwrap().produce(&topic, records).unwrap()
        })
    };
    produce(5000).await.unwrap();
    let mut streams = Vec::new();
    for at in [0, 1] {
        let partition = Partition { topic_id, index: index(at) };
        let read_ahead = ReadAhead { records: 100, bytes: 1 << 20 };
        streams.push(source.open(&topic, partition, NextOffset::ZERO, read_ahead).await.unwrap());
    }
    for _ in 0..3 {
        break_client(&source).await;
    }
    produce(1000).await.unwrap();
    for stream in &mut streams {
        let mut next = 0;
        while next < 6000 {
            let item = tokio::time::timeout(TIMEOUT, stream.recv()).await;
            let fetched = item.expect("records in time").expect("the stream goes on");
            for record in fetched.into_records().unwrap() {
                assert_eq!(record.offset.get(), next);
                next += 1;
            }
        }
    }
    source.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_kept_outlast_their_client_and_keep_nothing_from_its_end() {
    let kafka = MockKafka::start(1).unwrap();
    let topic = TopicName::new("kept").unwrap();
    kafka.create_topic(topic.as_str(), 1).unwrap();
    let source = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
    let topic_id = source.topics(std::slice::from_ref(&topic)).await.unwrap()[0].topic_id;
    let partition = Partition { topic_id, index: PartitionIndex::new(0).unwrap() };
    let (bootstrap, name) = (kafka.bootstrap(), topic.clone());
    let produced = tokio::task::spawn_blocking(move || {
        let records = (0..900).map(|number: u64| {
            NewRecord::new(partition.index, &format!("k{number}"), &format!("v{number}"))
        });
        Producer::new(&bootstrap).unwrap().produce(&name, records).unwrap();
    });
    produced.await.unwrap();
    let ahead = ReadAhead { records: 100, bytes: 1 << 20 };
    let mut stream = source.open(&topic, partition, NextOffset::ZERO, ahead).await.unwrap();
    let mut kept: Vec<Record> = Vec::new();
    for round in 1..=3 {
        while kept.len() < round * 300 {
            let item = tokio::time::timeout(TIMEOUT, stream.recv()).await;
            let fetched = item.expect("records in time").expect("the stream goes on");
            kept.extend(fetched.into_records().unwrap());
        }
        if round < 3 {
            break_client(&source).await;
        }
    }
    let begun = std::time::Instant::now();
    let ended = tokio::time::timeout(TIMEOUT, source.shutdown(2 * TIMEOUT)).await;
    ended.expect("the shutdown does not wait for kept records");
    drop((source, stream));
    assert_elapsed("the shutdown", begun.elapsed(), Duration::from_secs(5));
    for (number, record) in kept.iter().enumerate() {
        assert_eq!(record.offset.get(), u64::try_from(number).unwrap());
        assert_eq!(record.key.as_deref(), Some(format!("k{number}").as_bytes()));
        assert_eq!(record.value.as_deref(), Some(format!("v{number}").as_bytes()));
    }
    let is_shared = |record: &Record| record.value.as_ref().is_some_and(Payload::is_shared);
    assert!(kept.iter().any(is_shared), "nothing was lent");
}

/// Id of a topic, once the brokers answer.
async fn until_found(source: &KafkaSource, topic: &TopicName) -> tenure_model::TopicId {
    let find = async || match source.topics(std::slice::from_ref(topic)).await.as_deref() {
        Ok([info]) => Some(info.topic_id),
        Ok(_) | Err(SourceError::Transient(_)) => None,
        Err(error) => panic!("{error}"),
    };
    until_some("the topic", find).await
}

/// What a stream brings next: the offset of the next record, or the error that ends it.
async fn next_of(stream: &mut RecordStream) -> Result<u64, String> {
    loop {
        let item = tokio::time::timeout(TIMEOUT, stream.recv()).await;
        let fetched = item.expect("something in time").expect("the stream goes on");
        if matches!(fetched, Fetched::Passed(_)) {
            continue;
        }
        let records = fetched.into_records().map_err(|error| error.to_string())?;
        return Ok(records[0].offset.get());
    }
}

/// The log has ten records of leader epoch 0 and then ten of epoch 1. A reader that had read fifteen of epoch 0 has read
/// five that are gone.
#[tokio::test(flavor = "multi_thread")]
async fn log_that_was_cut_back_is_told_by_name_and_not_read_on() {
    const CUT: &str = "the log of cut/0 was cut back: records before offset 15, which were read, are gone; look at what \
                       they did, then move the offset with `tenure offsets reset`";
    let at = |offset: u64| NextOffset::new(offset).unwrap();
    // How far was read, under which epoch, and what comes then.
    let cases = [(15, 0, Err(CUT)), (15, 1, Ok(15)), (10, 0, Ok(10))];
    for (next, leader_epoch, want) in cases {
        let kafka = MockKafka::start(2).unwrap();
        kafka.create_topic("cut", 1).unwrap();
        let topic = TopicName::new("cut").unwrap();
        let source = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
        let index = PartitionIndex::new(0).unwrap();
        let produce = async || {
            let (bootstrap, topic) = (kafka.bootstrap(), topic.clone());
            let produced = tokio::task::spawn_blocking(move || {
                let records = (0..10).map(|_| NewRecord::new(index, "k", "v"));
                Producer::new(&bootstrap).unwrap().produce(&topic, records).unwrap();
            });
            produced.await.unwrap();
        };
        produce().await;
        kafka.elect_leader("cut", 0, 2).unwrap();
        produce().await;
        let topic_id = until_found(&source, &topic).await;
        let partition = Partition { topic_id, index };
        let ahead = ReadAhead { records: 1000, bytes: 1 << 20 };
        let next = at(next);
        let mut stream =
            source.open_at_epoch(&topic, partition, next, Some(leader_epoch), ahead).await.unwrap();
        let found = next_of(&mut stream).await;
        assert_eq!(found, want.map_err(str::to_owned), "read to {next} under epoch {leader_epoch}");
        assert_eq!(source.divergence(partition), want.is_err().then(|| at(10)));
        assert_eq!(source.leader_epoch(partition, at(next.get() + 1)), want.is_ok().then_some(1));
        source.shutdown(Duration::from_secs(10)).await;
    }
}

/// A source with a topic of ten records in each partition, and what its thread is asked to do.
struct Asked {
    source: KafkaSource,
    topic: TopicName,
    topic_id: tenure_model::TopicId,
    _kafka: MockKafka,
}

/// Ends the wait of a thread.
struct Held(std::sync::mpsc::Sender<()>);

impl Held {
    fn go_on(self) {
        self.0.send(()).unwrap();
    }
}

impl Asked {
    async fn of(partitions: u16) -> Self {
        let kafka = MockKafka::start(1).unwrap();
        let topic = TopicName::new("together").unwrap();
        kafka.create_topic(topic.as_str(), partitions).unwrap();
        let (bootstrap, name) = (kafka.bootstrap(), topic.clone());
        let produced = tokio::task::spawn_blocking(move || {
            let indexes = (0..u32::from(partitions)).map(|at| PartitionIndex::new(at).unwrap());
            let records = indexes.flat_map(|at| (0..10).map(move |_| NewRecord::new(at, "k", "v")));
            Producer::new(&bootstrap).unwrap().produce(&name, records).unwrap();
        });
        produced.await.unwrap();
        let source = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
        let topic_id = until_found(&source, &topic).await;
        Self { source, topic, topic_id, _kafka: kafka }
    }

    fn partition(&self, index: u32) -> Partition {
        Partition { topic_id: self.topic_id, index: PartitionIndex::new(index).unwrap() }
    }

    /// Holds the thread, so that what it is asked meanwhile waits together.
    async fn hold(&self) -> Held {
        let (begun, begins) = oneshot::channel();
        let (go_on, on) = std::sync::mpsc::channel();
        assert!(self.source.send(Command::Wait { begun, on }));
        begins.await.unwrap();
        Held(go_on)
    }

    fn open(&self, index: u32, from: u64) -> oneshot::Receiver<Result<RecordStream, SourceError>> {
        let (reply, opened) = oneshot::channel();
        let (topic, partition) = (self.topic.clone(), self.partition(index));
        let from = NextOffset::new(from).unwrap();
        let read_ahead = ReadAhead::default();
        assert!(self.source.send(Command::Open {
            topic,
            partition,
            from,
            history: History::default(),
            read_ahead,
            reply
        }));
        opened
    }

    fn count(&self) -> oneshot::Receiver<Counts> {
        let (reply, counts) = oneshot::channel();
        assert!(self.source.send(Command::Count { reply }));
        counts
    }

    fn close(&self, index: u32) -> oneshot::Receiver<()> {
        let (reply, closed) = oneshot::channel();
        assert!(self.source.send(Command::Close { partition: self.partition(index), reply }));
        closed
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_opened_together_each_start_at_their_own_offset() {
    let asked = Asked::of(8).await;
    let held = asked.hold().await;
    let opened: Vec<_> = (0..8).map(|index| asked.open(index, u64::from(index) + 1)).collect();
    held.go_on();
    for (from, opened) in (1..).zip(opened) {
        let mut stream = opened.await.unwrap().unwrap();
        assert_eq!(next_of(&mut stream).await, Ok(from));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_is_closed_again_when_nobody_waits_for_its_open_any_more() {
    let asked = Asked::of(3).await;
    let held = asked.hold().await;
    let [first, left, last] = [0, 1, 2].map(|index| asked.open(index, 2));
    drop(left);
    let counted = asked.count();
    held.go_on();
    assert_eq!(counted.await.unwrap().open, 2, "at once, before anything was fetched");
    for opened in [first, last] {
        assert_eq!(next_of(&mut opened.await.unwrap().unwrap()).await, Ok(2));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn close_that_was_asked_for_between_two_opens_comes_between_them() {
    let asked = Asked::of(2).await;
    let held = asked.hold().await;
    let (first, neighbour) = (asked.open(0, 2), asked.open(1, 3));
    let closed = asked.close(0);
    let second = asked.open(0, 7);
    held.go_on();
    let mut first = first.await.unwrap().unwrap();
    closed.await.unwrap();
    assert!(first.recv().await.is_none(), "nothing comes after the close");
    for (opened, from) in [(neighbour, 3), (second, 7)] {
        assert_eq!(next_of(&mut opened.await.unwrap().unwrap()).await, Ok(from));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn range_error_of_an_earlier_open_does_not_fail_the_next() {
    let asked = Asked::of(1).await;
    let held = asked.hold().await;
    let _beyond_the_end = asked.open(0, 1_000);
    let (held, ()) = tokio::join!(asked.hold(), async { held.go_on() });

    // Meanwhile the client queues the broker's refusal.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let _closed = asked.close(0);
    let second = asked.open(0, 7);
    held.go_on();

    assert_eq!(next_of(&mut second.await.unwrap().unwrap()).await, Ok(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn second_open_finds_the_first_one_open_unless_its_reader_has_left() {
    let asked = Asked::of(1).await;
    let held = asked.hold().await;
    let (stays, refused) = (asked.open(0, 2), asked.open(0, 7));
    held.go_on();
    let stays = stays.await.unwrap().unwrap();
    assert!(matches!(refused.await.unwrap(), Err(SourceError::Fatal(_))));
    drop(stays);
    let held = asked.hold().await;
    let (left, second) = (asked.open(0, 2), asked.open(0, 7));
    drop(left);
    held.go_on();
    assert_eq!(next_of(&mut second.await.unwrap().unwrap()).await, Ok(7));
}

/// Appends `count` records to each of the first partitions.
fn append(kafka: &MockKafka, topic: &TopicName, partition_count: u32, count: u64) {
    let indexes = (0..partition_count).map(|index| PartitionIndex::new(index).unwrap());
    let records =
        indexes.flat_map(|index| (0..count).map(move |_| NewRecord::new(index, "k", "v")));
    Producer::new(&kafka.bootstrap()).unwrap().produce(topic, records).unwrap();
}

async fn open_all(source: &KafkaSource, topic: &TopicName) -> Vec<(Partition, RecordStream)> {
    let info = source.topics(std::slice::from_ref(topic)).await.unwrap().remove(0);
    let mut streams = Vec::new();
    for index in 0..info.partition_count {
        let partition =
            Partition { topic_id: info.topic_id, index: PartitionIndex::new(index).unwrap() };
        let stream = source.open(topic, partition, NextOffset::ZERO, ReadAhead::default()).await;
        streams.push((partition, stream.unwrap()));
    }
    streams
}

async fn expect_offsets(stream: &mut RecordStream, mut offsets: std::ops::Range<u64>) {
    while !offsets.is_empty() {
        let fetched = tokio::time::timeout(TIMEOUT, stream.recv()).await;
        for record in fetched.expect("records in time").unwrap().into_records().unwrap() {
            assert_eq!(Some(record.offset.get()), offsets.next());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_over_the_budget_take_turns_without_gaps_beside_a_stuck_one() {
    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("turns").unwrap());
    kafka.create_topic(topic.as_str(), 4).unwrap();
    let source = KafkaSource::with_budget(KafkaSettings::new(kafka.bootstrap()), 100_000).unwrap();
    let mut streams = open_all(&source, &topic).await;

    append(&kafka, &topic, 1, 3000);
    let (stuck, mut stuck_stream) = streams.remove(0);
    until_some("a spent budget", async || source.is_deferred(stuck).then_some(())).await;

    append(&kafka, &topic, 4, 900);
    break_client(&source).await;
    futures::future::join_all(streams.iter_mut().map(|(_, stream)| expect_offsets(stream, 0..900)))
        .await;

    expect_offsets(&mut stuck_stream, 0..3900).await;
    eventually_async(async || source.is_deferred(stuck), |is_deferred| !is_deferred).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_reader_that_holds_the_budget_does_not_starve_another_partition() {
    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("slow").unwrap());
    kafka.create_topic(topic.as_str(), 2).unwrap();
    let source = KafkaSource::with_budget(KafkaSettings::new(kafka.bootstrap()), 600_000).unwrap();
    let mut streams = open_all(&source, &topic).await;

    append(&kafka, &topic, 1, 6000);
    let (slow, mut slow_stream) = streams.remove(0);
    until_some("a spent budget", async || source.is_deferred(slow).then_some(())).await;
    append(&kafka, &topic, 2, 600);

    let read_slowly = async {
        for _ in 0..10 {
            slow_stream.recv().await.unwrap();
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
    };
    tokio::select! {
        () = expect_offsets(&mut streams[0].1, 0..600) => {}
        () = read_slowly => panic!("the other partition got no turn"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_readers_give_up_their_read_ahead_and_later_get_every_record() {
    const BUDGET_BYTES: usize = 2_000_000;
    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("stuck").unwrap());
    kafka.create_topic(topic.as_str(), 4).unwrap();
    let source =
        KafkaSource::with_budget(KafkaSettings::new(kafka.bootstrap()), BUDGET_BYTES).unwrap();
    let mut streams = open_all(&source, &topic).await;
    let append_to = |index: u32| {
        let record = NewRecord::new(PartitionIndex::new(index).unwrap(), "k", &"v".repeat(1000));
        Producer::new(&kafka.bootstrap()).unwrap().produce(&topic, vec![record; 4000]).unwrap();
    };

    (0..3).for_each(append_to);
    until_some("a spent budget", async || source.is_deferred(streams[2].0).then_some(())).await;

    // Without eviction it gets four turns of 16 KiB per second, and needs a minute for each round.
    let healthy = async {
        for round in 0..3 {
            append_to(3);
            let started = std::time::Instant::now();
            expect_offsets(&mut streams[3].1, round * 4000..(round + 1) * 4000).await;
            assert_elapsed("a round", started.elapsed(), Duration::from_secs(40));
        }
    };
    tokio::time::timeout(TIMEOUT, healthy).await.expect("full turns");
    for (_, stream) in &mut streams[..3] {
        expect_offsets(stream, 0..4000).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_spend_the_budget() {
    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("traced").unwrap());
    kafka.create_topic(topic.as_str(), 1).unwrap();
    let mut record = NewRecord::new(PartitionIndex::new(0).unwrap(), "k", "v");
    record.headers.push(("trace".to_owned(), Some(vec![b'x'; 6000])));
    Producer::new(&kafka.bootstrap()).unwrap().produce(&topic, vec![record; 300]).unwrap();

    let source = KafkaSource::with_budget(KafkaSettings::new(kafka.bootstrap()), 500_000).unwrap();
    let (partition, mut stream) = open_all(&source, &topic).await.remove(0);
    until_some("a spent budget", async || source.is_deferred(partition).then_some(())).await;

    expect_offsets(&mut stream, 0..300).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_wait_is_long_only_while_the_source_is_idle() {
    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("idle").unwrap());
    kafka.create_topic(topic.as_str(), 2).unwrap();
    let source = KafkaSource::with_budget(KafkaSettings::new(kafka.bootstrap()), 1 << 20).unwrap();
    let wait_ms = async || counts(&source).await.fetch_wait_ms;
    let mut streams = open_all(&source, &topic).await;
    eventually_async(wait_ms, |ms| *ms == Some(100)).await;

    let (partition, _) = streams.remove(1);
    source.close(partition).await;
    let open = source.open(&topic, partition, NextOffset::ZERO, ReadAhead::default());
    let _stream = open.await.unwrap();
    assert_eq!(wait_ms().await, Some(20));
    eventually_async(wait_ms, |ms| *ms == Some(100)).await;

    append(&kafka, &topic, 1, 2);
    expect_offsets(&mut streams[0].1, 0..2).await;
    eventually_async(wait_ms, |ms| *ms == Some(20)).await;
    assert_eq!(counts(&source).await.clients, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn fetch_wait_is_raised_when_a_partition_with_records_delivers_none() {
    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("tiered").unwrap());
    kafka.create_topic(topic.as_str(), 1).unwrap();
    append(&kafka, &topic, 1, 6000);
    let source = KafkaSource::with_budget(KafkaSettings::new(kafka.bootstrap()), 100_000).unwrap();
    let (partition, mut stream) = open_all(&source, &topic).await.remove(0);
    until_some("the end offset", async || source.is_deferred(partition).then_some(())).await;

    kafka.fail_fetches(10_000);
    let raise = async {
        eventually_async(async || counts(&source).await.fetch_wait_ms, |ms| *ms == Some(500)).await;
        kafka.fail_fetches(0);
    };
    tokio::join!(raise, expect_offsets(&mut stream, 0..6000));
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_above_a_limit_stops_its_partition_with_the_name_of_the_limit() {
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

    let kafka = MockKafka::start(1).unwrap();
    let read_with_limit = async |codec: &str| {
        kafka.create_topic(codec, 1).unwrap();
        let mut config = rdkafka::ClientConfig::new();
        config.set("bootstrap.servers", kafka.bootstrap()).set("compression.codec", codec);
        let producer: BaseProducer = config.create().unwrap();
        producer.send(BaseRecord::to(codec).key("").payload(&"v".repeat(500_000))).unwrap();
        producer.flush(TIMEOUT).unwrap();

        let limits =
            "message.max.bytes=1000\nfetch.max.bytes=1000\nreceive.message.max.bytes=100000";
        let settings = KafkaSettings::from_properties(limits).unwrap();
        let source =
            KafkaSource::new(KafkaSettings { bootstrap: kafka.bootstrap(), ..settings }).unwrap();
        let (_, mut stream) = open_all(&source, &TopicName::new(codec).unwrap()).await.remove(0);
        let fetched = tokio::time::timeout(TIMEOUT, stream.recv()).await;
        let error = fetched.unwrap().unwrap().into_records().unwrap_err().to_string();
        assert!(error.contains("receive.message.max.bytes"), "{codec}: {error}");
    };
    tokio::join!(read_with_limit("zstd"), read_with_limit("none"));
}

#[tokio::test(flavor = "multi_thread")]
async fn zstd_batch_that_expands_beyond_100_mb_is_read() {
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

    let (kafka, topic) = (MockKafka::start(1).unwrap(), TopicName::new("large").unwrap());
    kafka.create_topic(topic.as_str(), 1).unwrap();
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", kafka.bootstrap()).set("compression.codec", "zstd");
    let producer: BaseProducer = config.set("message.max.bytes", "200000000").create().unwrap();
    producer.send(BaseRecord::to("large").key("").payload(&vec![0_u8; 101_000_000])).unwrap();
    producer.flush(TIMEOUT).unwrap();

    let source = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
    expect_offsets(&mut open_all(&source, &topic).await[0].1, 0..1).await;
}
