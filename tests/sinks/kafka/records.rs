//! Which partition a record goes to, and which errors count against it.

use rdkafka::producer::BaseRecord;
use tenure_harness::servers::Kafka;
use tenure_harness::wait::happens;
use tenure_sdk::sink::{ErrorClass, SinkError};
use tenure_sink_kafka::{KafkaSink, KafkaWriter};

use super::topic::{SinkTopic, acquire, offset, owner};

/// Writes `record` behind a valid one.
async fn write(
    target: &SinkTopic,
    writer: &mut KafkaWriter,
    record: BaseRecord<'_, str, str>,
) -> Result<(), SinkError> {
    let mut tx = writer.begin().await?;
    tx.send(BaseRecord::to(&target.topic).key("").payload("valid")).await?;
    tx.send(record).await?;
    tx.commit(offset(1)).await
}

#[tokio::test]
async fn only_an_invalid_record_is_rejected() {
    const YEAR_2100_MS: i64 = 4_102_444_800_000;
    let Some(target) = SinkTopic::new("codes") else { return };
    let mut settings = target.settings();
    settings.extra.insert("message.max.bytes".into(), "2000000".into());
    let (mut writer, _) = acquire(&KafkaSink::new(settings).unwrap(), &owner(1)).await.unwrap();
    let large = "x".repeat(2_500_000);
    let record = || BaseRecord::to(&target.topic);

    for (case, record, class) in [
        ("future timestamp", record().timestamp(YEAR_2100_MS), ErrorClass::Data),
        ("too large for the broker", record().payload(&large[..1_500_000]), ErrorClass::Data),
        ("too large for the client", record().payload(&large[..]), ErrorClass::Data),
        ("missing partition", record().partition(7), ErrorClass::Misconfigured),
        ("invalid topic name", BaseRecord::to("not a name"), ErrorClass::Misconfigured),
        ("missing topic", BaseRecord::to("missing"), ErrorClass::Misconfigured),
    ] {
        let error = write(&target, &mut writer, record).await.expect_err(case);
        assert_eq!(error.class(), class, "{case}: {error}");
    }

    assert_eq!(acquire(&target.sink(), &owner(2)).await.unwrap().1, 0);
    assert_eq!(target.committed(), [""; 0]);
}

#[tokio::test]
async fn transaction_that_lacks_a_valid_record_cannot_be_committed() {
    let Some(target) = SinkTopic::new("incomplete") else { return };
    let (mut writer, _) = acquire(&target.sink(), &owner(1)).await.unwrap();
    write(&target, &mut writer, BaseRecord::to(&target.topic)).await.unwrap();

    let mut tx = writer.begin().await.unwrap();
    tx.send(BaseRecord::to(&target.topic).key("").payload("lost").partition(7)).await.unwrap_err();
    tx.commit(offset(2)).await.unwrap_err();
}

#[tokio::test]
async fn java_partitioner_uses_the_hash_of_the_java_client() {
    let Some(target) = SinkTopic::new("partitioner") else { return };
    let kafka = Kafka::shared().unwrap();
    let output = kafka.new_topic("keyed", 7);
    let sink = KafkaSink::new(target.settings().with_java_partitioner()).unwrap();
    let (mut writer, _) = acquire(&sink, &owner(1)).await.unwrap();

    // Results of org.apache.kafka.common.utils.Utils.murmur2.
    for (key, hash) in [("21", -973_932_308), ("foobar", -790_332_482), ("abc", 479_470_107)] {
        write(&target, &mut writer, BaseRecord::to(&output).key(key)).await.unwrap();
        let partition = u16::try_from((hash & i32::MAX) % 7).unwrap();
        assert!(happens(|| kafka.end_offset(&output, partition) > 0), "{key}");
    }
}
