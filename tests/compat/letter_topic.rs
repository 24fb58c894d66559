//! A dead letter in a topic has the key, the value and the headers that a release gave it.

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{BorrowedMessage, Header, Headers as _, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde::{Deserialize, Serialize};
use tenure::{NoTx, Service, Settings};
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;
use tenure_harness::servers::kafka::send_with_key;
use tenure_harness::wait::TIMEOUT;
use tokio::runtime::Runtime;

use crate::dead_letters::produce_orders;
use crate::deployment::broker;
use crate::nodes::Nodes;
use crate::release::{CURRENT, Release, WITH_LETTER_TOPIC};
use crate::shop;

const LETTER_COUNT: usize = 4;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Letter {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

#[test]
fn letters_in_a_topic_keep_their_released_form() {
    let Some(kafka) = broker(1) else { return };
    produce_orders(&kafka);
    let current =
        Vec::from_iter(write_letters(CURRENT, &kafka).into_iter().map(Letter::comparable));

    for &release in WITH_LETTER_TOPIC {
        let recorded = release.recorded("letter-topic.jsonl", || {
            let letters = write_letters(release, &kafka).into_iter();
            letters.map(|letter| serde_json::to_string(&letter).unwrap() + "\n").collect()
        });

        let recorded = recorded.lines().map(|line| serde_json::from_str(line).unwrap());
        assert_eq!(current, Vec::from_iter(recorded.map(Letter::comparable)), "{release:?}");
    }
}

/// Has a service of `release` reject orders into a new topic, and returns what the topic then contains.
fn write_letters(release: Release, kafka: &Kafka) -> Vec<Letter> {
    let nodes = Nodes::start(release, 1, "");
    let topic = kafka.new_topic("letters", 1);
    let variables = [
        ("KAFKA_BOOTSTRAP", kafka.bootstrap().to_owned()),
        ("TENURE_COORDINATORS", nodes.addresses().join(",")),
        ("TENURE_DEAD_LETTER_TOPIC", topic.clone()),
    ];

    if release != CURRENT {
        let _service =
            Process::spawn("shop", release.program("shop").arg("notify").envs(variables));
        return read_letters(kafka, &topic, LETTER_COUNT);
    }

    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let service = Service::<NoTx>::new(Settings::from_variables("shop", lookup).unwrap());
    let runtime = Runtime::new().unwrap();
    runtime.spawn(service.on("orders", shop::notify).run_until(std::future::pending::<()>()));
    read_letters(kafka, &topic, LETTER_COUNT)
}

/// The first `count` records of the topic.
pub(crate) fn read_letters(kafka: &Kafka, topic: &str, count: usize) -> Vec<Letter> {
    let reader: BaseConsumer = kafka.client_config().set("group.id", "reader").create().unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning).unwrap();
    reader.assign(&partitions).unwrap();

    (0..count).map(|_| Letter::of(&reader.poll(TIMEOUT).unwrap().unwrap())).collect()
}

impl Letter {
    fn of(message: &BorrowedMessage<'_>) -> Self {
        let headers = message.headers().unwrap().iter();
        Self {
            key: message.key().map(Vec::from),
            value: message.payload().map(Vec::from),
            headers: headers.map(|each| (each.key.to_owned(), each.value.map(Vec::from))).collect(),
        }
    }

    pub(crate) fn produce(&self, producer: &BaseProducer, topic: &str) {
        let mut headers = OwnedHeaders::new();
        for (key, value) in &self.headers {
            headers = headers.insert(Header { key, value: value.as_ref() });
        }

        let mut record = BaseRecord::<[u8], [u8]>::to(topic).headers(headers);
        record.key = self.key.as_deref();
        record.payload = self.value.as_deref();
        send_with_key(producer, record);
        producer.flush(TIMEOUT).unwrap();
    }

    /// Removes what differs between two runs: the topic's ID, the digits of the time, and the wording of the reason.
    fn comparable(mut self) -> Self {
        for (name, value) in &mut self.headers {
            let Some(value) = value else { continue };
            match name.as_str() {
                "tenure-id" => {
                    *value = value.split_off(value.iter().position(|byte| *byte == b'/').unwrap())
                }
                "tenure-timestamp" => value
                    .iter_mut()
                    .filter(|byte| byte.is_ascii_digit())
                    .for_each(|byte| *byte = b'0'),
                "tenure-reason" => value.clear(),
                _ => {}
            }
        }
        self
    }
}
