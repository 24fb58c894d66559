//! The Kafka source delivers intact records of one log.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure_harness::servers::kafka::KafkaProxy;
use tenure_harness::servers::{Kafka, require};
use tenure_harness::wait::{TIMEOUT, eventually_async};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::{NextOffset, Partition, PartitionIndex, TopicId, TopicName};
use tenure_sdk::source::{Fetched, ReadAhead, RecordSource, RecordStream};

async fn topic_id(source: &KafkaSource, topic: &TopicName) -> TopicId {
    let find = async || source.topics(std::slice::from_ref(topic)).await;
    eventually_async(find, Result::is_ok).await.unwrap()[0].topic_id
}

async fn open(bootstrap: &str, topic: &str) -> (KafkaSource, Partition, RecordStream) {
    let (source, topic) =
        (KafkaSource::new(KafkaSettings::new(bootstrap)).unwrap(), TopicName::new(topic).unwrap());
    let partition = Partition {
        topic_id: topic_id(&source, &topic).await,
        index: PartitionIndex::new(0).unwrap(),
    };
    let stream =
        source.open(&topic, partition, NextOffset::ZERO, ReadAhead::default()).await.unwrap();
    (source, partition, stream)
}

async fn next(stream: &mut RecordStream) -> Fetched {
    tokio::time::timeout(TIMEOUT, stream.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn damaged_batch_is_neither_delivered_nor_skipped() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let topic = kafka.new_topic("checksum", 1);
    for payload in ["amount=100", "amount=200", "amount=300"] {
        kafka.produce(&topic, 0, &[payload]);
    }
    let proxy = KafkaProxy::start(kafka);
    proxy.replace(b"amount=200", b"amount=900");

    let (_source, _, mut stream) = open(&proxy.bootstrap(), &topic).await;
    assert_eq!(next(&mut stream).await.into_records().unwrap().len(), 1);
    let error = next(&mut stream).await.into_records().unwrap_err().to_string();
    assert!(error.contains("offset 1") && error.contains("CRC"), "{error}");
}

#[tokio::test]
async fn reading_continues_when_the_brokers_start_to_report_topic_ids() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let topic = TopicName::new(&kafka.new_topic("upgraded", 1)).unwrap();
    let proxy = KafkaProxy::start(kafka);
    proxy.hide_topic_ids();
    let (source, partition, mut stream) = open(&proxy.bootstrap(), topic.as_str()).await;
    assert_eq!(partition.topic_id, TopicId::of_name(&topic));

    proxy.reset();
    assert_ne!(topic_id(&source, &topic).await, partition.topic_id);
    kafka.produce(topic.as_str(), 0, &["a"]);
    assert_eq!(next(&mut stream).await.into_records().unwrap().len(), 1);
}

#[tokio::test]
async fn offset_after_a_transaction_marker_has_a_leader_epoch() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let topic = kafka.new_topic("marker", 1);
    let producer: BaseProducer =
        kafka.client_config().set("transactional.id", &topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::to(&topic).key("").payload("a")).unwrap();
    producer.commit_transaction(TIMEOUT).unwrap();

    let (source, partition, mut stream) = open(kafka.bootstrap(), &topic).await;
    assert_eq!(next(&mut stream).await.into_records().unwrap().len(), 1);
    let Fetched::Passed(end) = next(&mut stream).await else {
        panic!("the marker is not reported")
    };
    assert_eq!((end.get(), source.leader_epoch(partition, end)), (2, Some(0)));
}
