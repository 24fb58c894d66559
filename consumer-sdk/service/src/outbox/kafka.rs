//! The Kafka side of an output topic.

use std::time::Duration;

use tenure_kafka::connect::{self, Tokens};
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{NextOffset, TopicName};
use tenure_sdk::sink::{FencedSink, SinkError};
use tenure_sink_kafka::rdkafka::admin::{AdminOptions, ResourceSpecifier};
use tenure_sink_kafka::rdkafka::message::Header;
use tenure_sink_kafka::rdkafka::producer::BaseRecord;
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings, KafkaWriter};

use super::record::OutputRecord;
use super::table::RECORD_BYTES_DEFAULT;
use crate::home::placeholder;
use crate::settings::Settings;

const DESCRIBE_MAX: Duration = Duration::from_secs(10);

/// An output topic that has passed the startup checks.
pub(crate) struct Output {
    pub(crate) topic: TopicName,
    /// The topic's `max.message.bytes`.
    pub(crate) bytes_max: u32,
    pub(super) sink: KafkaSink,
}

impl Output {
    /// Checks the ACLs of the transactional ID and of the group that stores the last batch.
    pub(crate) async fn open(settings: &Settings, topic: &TopicName) -> Result<Self, SinkError> {
        let mut sink = KafkaSinkSettings::from(&settings.kafka);
        sink.prefix = format!("tenure/{}", settings.group);
        sink.anchor = Some(topic.to_string());
        let bytes_max = bytes_max(&sink, topic).await?.unwrap_or(RECORD_BYTES_DEFAULT);

        let is_set = |name| sink.extra.keys().any(|key| connect::canonical(key) == name);
        if !is_set("partitioner") {
            sink = sink.with_java_partitioner();
        }
        // The brokers apply the limit to a whole batch, and so does the client.
        sink.extra.retain(|key, _| connect::canonical(key) != "message.max.bytes");
        sink.extra.insert("message.max.bytes".into(), bytes_max.max(1000).to_string());

        let sink = KafkaSink::new(sink)?;
        sink.check_access(&placeholder()).await?;
        Ok(Self { topic: topic.clone(), bytes_max, sink })
    }
}

/// `None` without `DESCRIBE_CONFIGS` on the topic.
async fn bytes_max(sink: &KafkaSinkSettings, topic: &TopicName) -> Result<Option<u32>, SinkError> {
    const CLIENT_MAX: u32 = 1_000_000_000;
    let (config, tokens) =
        (connect::config(&sink.bootstrap, &[], &sink.extra), Tokens::from_properties(&sink.extra));
    let admin = tokio::task::spawn_blocking(move || connect::admin(&config, &tokens));
    let admin = admin.await.map_err(SinkError::transient)?.map_err(SinkError::transient)?;

    let options = AdminOptions::new().request_timeout(Some(DESCRIBE_MAX));
    let resources = [ResourceSpecifier::Topic(topic.as_str())];
    let described = admin.describe_configs(&resources, &options).await;
    // Closing the client blocks.
    tokio::task::spawn_blocking(move || drop(admin));

    let found = described.map_err(SinkError::transient)?.pop().and_then(Result::ok);
    let limit =
        found.and_then(|found| found.get("max.message.bytes")?.value.as_ref()?.parse().ok());
    Ok(limit.map(|limit: u32| limit.min(CLIENT_MAX)))
}

/// Registers `grant`, and returns its writer and the last batch.
pub(super) async fn register(
    sink: &KafkaSink,
    grant: &Grant,
) -> Result<(KafkaWriter, Option<NextOffset>), SinkError> {
    use tenure_sdk::sink::{FencedWriter, Verified};

    let mut writer = sink.register(grant).await?.writer;
    let sent = writer.resume(&Verified::without_coordinator(false)).await?;
    if sent.is_none() {
        writer.initialise(NextOffset::ZERO).await?;
    }
    Ok((writer, sent))
}

/// Commits `records` and the number of their batch in one transaction.
pub(super) async fn send(
    writer: &mut KafkaWriter,
    records: &[(i64, OutputRecord)],
    batch: NextOffset,
) -> Result<(), SinkError> {
    let mut transaction = writer.begin().await?;
    for (_, OutputRecord { topic, key, value, headers }) in records {
        let mut record = BaseRecord::<[u8], [u8]>::to(topic);
        (record.key, record.payload) = (key.as_deref(), value.as_deref());
        for (key, value) in headers {
            let earlier = record.headers.take().unwrap_or_default();
            record.headers = Some(earlier.insert(Header { key, value: value.as_deref() }));
        }
        transaction.send(record).await?;
    }
    transaction.commit(batch).await
}
