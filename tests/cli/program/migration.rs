//! Moving a service from a Kafka consumer group to Tenure and back.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure_harness::figures::tell;
use tenure_harness::servers::{Kafka, require};
use tenure_harness::wait::{TIMEOUT, happens, until};
use tenure_kafka::{KafkaGroup, KafkaMirror, KafkaPredecessor};

use super::copier::{Copier, Instance};
use super::import::{commit, committed};
use super::{Dev, said};

const SETTLING_PERIOD: Duration = Duration::from_secs(2);

/// A thread that works while its flag is set.
struct Background<T> {
    is_running: Arc<AtomicBool>,
    thread: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> Background<T> {
    fn start(work: impl FnOnce(&AtomicBool) -> T + Send + 'static) -> Self {
        let is_running = Arc::new(AtomicBool::new(true));
        let flag = Arc::clone(&is_running);
        Self { is_running, thread: Some(std::thread::spawn(move || work(&flag))) }
    }

    fn stop(mut self) -> T {
        let thread = self.thread.take().unwrap();
        drop(self);
        thread.join().unwrap()
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.is_running.store(false, Ordering::SeqCst);
    }
}

/// A topic with two partitions, and a Kafka group and a Tenure group of the same name.
struct Migration {
    kafka: &'static Kafka,
    tenure: Copier,
    /// What the members of the Kafka group have processed.
    plain_values: Arc<Mutex<Vec<u32>>>,
}

impl Migration {
    fn new() -> Option<Self> {
        let kafka = require(Kafka::shared())?;
        let tenure = Copier::new(kafka.bootstrap(), kafka.new_topic("migrated", 2));
        Some(Self { kafka, tenure, plain_values: Arc::default() })
    }

    /// Produces consecutive numbers; the thread returns how many.
    fn start_load(&self) -> Background<u32> {
        let producer: BaseProducer =
            self.kafka.client_config().set("enable.idempotence", "true").create().unwrap();
        let topic = self.tenure.topic.clone();
        Background::start(move |is_running| {
            let mut count = 0_u32;
            while is_running.load(Ordering::SeqCst) {
                let record = BaseRecord::to(&topic).key("").partition((count % 2).cast_signed());
                producer.send(record.payload(&count.to_string())).unwrap();
                count += 1;
                std::thread::sleep(Duration::from_millis(40));
            }
            producer.flush(TIMEOUT).unwrap();
            count
        })
    }

    /// Starts a member of the Kafka group and waits until it has processed a record.
    fn start_plain(&self, protocol: &str) -> Background<()> {
        let mut config = self.kafka.client_config();
        config.set("group.id", &self.tenure.topic).set("group.protocol", protocol);
        config.set("enable.auto.commit", "false").set("auto.offset.reset", "earliest");
        if protocol == "classic" {
            config.set("heartbeat.interval.ms", "300");
        }
        let consumer: BaseConsumer = config.create().unwrap();
        consumer.subscribe(&[&self.tenure.topic]).unwrap();

        let (values, has_processed) =
            (Arc::clone(&self.plain_values), Arc::new(AtomicBool::new(false)));
        let flag = Arc::clone(&has_processed);
        let member = Background::start(move |is_running| {
            while is_running.load(Ordering::SeqCst) {
                let Some(Ok(record)) = consumer.poll(Duration::from_millis(50)) else { continue };
                consumer.commit_message(&record, CommitMode::Sync).unwrap();
                values
                    .lock()
                    .unwrap()
                    .push(record.payload_view::<str>().unwrap().unwrap().parse().unwrap());
                flag.store(true, Ordering::SeqCst);
            }
        });
        until("record in the Kafka group", || has_processed.load(Ordering::SeqCst));
        member
    }

    /// Starts a Tenure consumer and waits until it is ready, as a rolling deployment does.
    fn start_successor(&self, settling_period: Duration, mirrors: bool) -> Instance {
        let Copier { settings, topic, .. } = &self.tenure;
        let predecessor = KafkaPredecessor::new(KafkaGroup::new(settings, topic).unwrap())
            .settling_period(settling_period);
        let mut builder = self.tenure.builder().succeeds(Arc::new(predecessor));
        if mirrors {
            builder = builder.mirror(Arc::new(KafkaMirror::new(settings, topic).unwrap()));
        }

        let instance = self.tenure.start(builder);
        until("readiness", || instance.readiness.is_ready());
        instance
    }

    /// Waits until Tenure has copied more of both partitions.
    fn wait_for_progress(&self) {
        let last = self.tenure.values().pop();
        for partition in [0, 1] {
            until("progress", || {
                self.tenure
                    .values()
                    .into_iter()
                    .any(|value| Some(value) > last && value % 2 == partition)
            });
        }
    }

    fn all_values(&self) -> Vec<u32> {
        let mut values = self.tenure.values();
        values.extend(self.plain_values.lock().unwrap().iter());
        values.sort_unstable();
        values
    }
}

fn round_trip(handlers_hang: bool) {
    let Some(migration) = Migration::new() else { return };
    let (tenure, load) = (&migration.tenure, migration.start_load());

    let [first_plain, last_plain] = ["classic"; 2].map(|protocol| migration.start_plain(protocol));
    let first = migration.start_successor(SETTLING_PERIOD, true);
    first_plain.stop();
    let second = migration.start_successor(SETTLING_PERIOD, true);
    let why = tenure.wait_for_why("to become empty");
    assert!(!why.contains("offsets reset") && !why.contains("offsets skip"), "{why}");
    // An acquire that stays unfinished would be revoked at its deadline.
    until("held grant", || {
        tenure.dev.json(&["partitions", &tenure.topic])["partitions"][0]["state"] == "held"
    });
    assert_eq!(tenure.values(), [0; 0]);

    let stopping_at = Instant::now();
    last_plain.stop();
    migration.wait_for_progress();
    assert!(stopping_at.elapsed() >= SETTLING_PERIOD);

    if handlers_hang {
        tenure.hang.is_enabled.store(true, Ordering::SeqCst);
        until("hung handlers", || tenure.hang.handler_count.load(Ordering::SeqCst) >= 2);
    }
    tenure.stop([first, second]);
    tenure.hang.is_enabled.store(false, Ordering::SeqCst);
    let (brokers, home) = (migration.kafka.bootstrap(), tenure.home_url());
    tenure.dev.json(&[
        "export-kafka-group",
        &tenure.topic,
        "--kafka",
        brokers,
        "--home",
        &home,
        "--apply",
    ]);

    let plain = migration.start_plain("consumer");
    let successor = migration.start_successor(SETTLING_PERIOD, true);
    tenure.wait_for_why("to become empty");
    plain.stop();
    migration.wait_for_progress();

    let expected: Vec<u32> = (0..load.stop()).collect();
    happens(|| migration.all_values() == expected);
    tenure.stop([successor]);
    assert_eq!(migration.all_values(), expected);
    tell(format_args!(
        "{} records, {} of them in Tenure, each once",
        expected.len(),
        tenure.values().len()
    ));
}

#[test]
fn round_trip_under_load_is_exact() {
    round_trip(false);
}

#[test]
fn round_trip_with_hung_handlers_is_exact() {
    round_trip(true);
}

#[test]
fn successor_stops_while_kafka_members_are_back_and_leaves_their_offsets_alone() {
    let Some(migration) = Migration::new() else { return };
    let (kafka, tenure, _load) = (migration.kafka, &migration.tenure, migration.start_load());
    commit(kafka, &tenure.topic, &tenure.topic, &[(0, 0), (1, 0)]);
    let successor = migration.start_successor(Duration::ZERO, false);
    migration.wait_for_progress();
    tenure.stop([successor]);

    // A restart after the takeover does not wait for the settling period.
    let successor = migration.start_successor(Duration::from_secs(3600), true);
    migration.wait_for_progress();

    let plain = migration.start_plain("classic");
    tenure.wait_for_why("to become empty");
    let (copied, processed) = (tenure.values(), migration.all_values().len());
    until("more records", || migration.all_values().len() > processed + 40);
    plain.stop();

    let offsets = committed(kafka, &tenure.topic, &tenure.topic);
    tenure.stop([successor]);
    assert_eq!(tenure.values(), copied);
    assert_eq!(committed(kafka, &tenure.topic, &tenure.topic), offsets);
}

#[test]
fn successor_needs_an_existing_group_and_applies_its_offsets_once() {
    let Some(migration) = Migration::new() else { return };
    let (kafka, tenure) = (migration.kafka, &migration.tenure);
    kafka.produce(&tenure.topic, 0, &["0", "1", "2"]);
    let successor = migration.start_successor(Duration::ZERO, false);
    tenure.wait_for_why("does not exist: correct its name");

    commit(kafka, &tenure.topic, &tenure.topic, &[(0, 2)]);
    until("takeover", || tenure.values() == [2]);

    tenure.hang.is_enabled.store(true, Ordering::SeqCst);
    tenure.dev.json(&["offsets", "reset", &tenure.topic, "--to", "earliest", "--reason", "replay"]);
    until("replayed batch", || tenure.hang.handler_count.load(Ordering::SeqCst) > 0);
    tenure.stop([successor]);

    tenure.hang.is_enabled.store(false, Ordering::SeqCst);
    let _successor = migration.start_successor(Duration::ZERO, false);
    until("replay", || tenure.values() == [0, 1, 2, 2]);
}

#[test]
fn import_and_export_refuse_when_kafka_is_ahead_and_name_the_override() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let (dev, name) = (Dev::start(), kafka.new_topic("ahead", 3));
    let run = |command: &str, flags: &[&str], code| {
        let output = dev.run(
            &[&[command, &name, "--kafka", kafka.bootstrap(), "--topic", &name], flags].concat(),
        );
        assert_eq!(output.status.code(), Some(code), "{command} {flags:?}: {}", said(&output));
        assert!(!said(&output).contains("ERROR"), "{}", said(&output));
        said(&output)
    };
    let in_kafka = || {
        committed(kafka, &name, &name).into_values().map(|(offset, _)| offset).collect::<Vec<_>>()
    };
    let in_tenure = || {
        [0, 1].map(|index| {
            dev.json(&["partitions", &name])["partitions"][index]["committed"].as_u64()
        })
    };

    commit(kafka, &name, &name, &[(0, 1)]);
    run("import-kafka-group", &["--apply"], 0);
    commit(kafka, &name, &name, &[(0, 3), (1, 2)]);
    assert!(run("import-kafka-group", &["--apply"], 1).contains("--advance"));
    assert_eq!(in_tenure(), [Some(1), None]);
    run("import-kafka-group", &["--apply", "--advance"], 0);
    assert_eq!(in_tenure(), [Some(3), Some(2)]);

    commit(kafka, &name, &name, &[(0, 5), (1, 1)]);
    run("export-kafka-group", &["--rewind"], 0);
    assert!(run("export-kafka-group", &["--apply"], 1).contains("--rewind"));
    assert_eq!(in_kafka(), [5, 1]);
    run("export-kafka-group", &["--apply", "--rewind"], 0);
    assert_eq!(in_kafka(), [3, 2]);
}

#[test]
fn offsets_pass_through_the_kafka_sink_as_home() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let (dev, name) = (Dev::start(), kafka.new_topic("transactional", 1));
    let (copy, flags) = (
        format!("{name}-copy"),
        [name.as_str(), "--kafka", kafka.bootstrap(), "--home", "kafka", "--apply"],
    );
    commit(kafka, &name, &name, &[(0, 7)]);

    dev.json(&[&["import-kafka-group", "--topic", &name], &flags[..]].concat());
    dev.json(&[&["export-kafka-group", "--kafka-group", &copy], &flags[..]].concat());
    assert_eq!(committed(kafka, &copy, &name)[&0].0, 7);
}
