//! The Kafka side of an output topic.

use std::sync::OnceLock;
use std::time::Duration;

use tenure_kafka::KafkaSettings;
use tenure_kafka::connect::{self, Tokens};
use tenure_kafka::mock::is_mock;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{NextOffset, TopicName};
use tenure_sdk::sink::{FencedSink, SinkError};
use tenure_sink_kafka::rdkafka::admin::{
    AdminClient, AdminOptions, ConfigResource, ResourceSpecifier,
};
use tenure_sink_kafka::rdkafka::client::DefaultClientContext;
use tenure_sink_kafka::rdkafka::message::Header;
use tenure_sink_kafka::rdkafka::producer::BaseRecord;
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings, KafkaWriter, Sender};

use super::placement;
use crate::home::placeholder;
use crate::outbox::limits::Limits;
use crate::outbox::record::OutputRecord;
use crate::settings::Settings;

const DESCRIBE_MAX: Duration = Duration::from_secs(10);

/// The database has already refused a stale relay, so a takeover need not wait for the stamp.
const PEEK_MAX: Duration = Duration::from_millis(100);

/// A topic to which a service writes.
pub(crate) struct Output {
    pub(crate) topic: TopicName,
    /// As of startup.
    pub(crate) limits: Limits,
    settings: KafkaSinkSettings,
    reading: KafkaSettings,
    cluster_id: OnceLock<String>,
}

impl Output {
    /// Checks the ACLs of the transactional ID and of the group that stores the last batch.
    pub(crate) async fn open(service: &Settings, topic: &TopicName) -> Result<Self, SinkError> {
        let mut output = Self::new(service, topic);
        output.limits = output.describe().await?.unwrap_or(Limits::UNKNOWN);
        output.sink(output.limits, None)?.check_access(&placeholder()).await?;
        Ok(output)
    }

    /// Checks nothing, and leaves the limits unknown.
    pub(crate) fn new(service: &Settings, topic: &TopicName) -> Self {
        let mut settings = KafkaSinkSettings::from(&service.kafka);
        settings.prefix = format!("tenure/{}", service.group);
        settings.anchor = Some(topic.to_string());
        if !settings.extra.keys().any(|key| connect::canonical(key) == "partitioner") {
            settings = settings.with_java_partitioner();
        }

        Self {
            topic: topic.clone(),
            limits: Limits::UNKNOWN,
            settings,
            reading: service.kafka.clone(),
            cluster_id: OnceLock::new(),
        }
    }

    /// A producer without transactions.
    pub(crate) fn sender(&self) -> Result<Sender, SinkError> {
        Sender::new(&self.settings)
    }

    /// Warns if another partitioner has placed the topic's keys.
    pub(crate) fn check_placement(&self) -> impl Future<Output = ()> + use<> {
        placement::warn(self.reading.clone(), self.topic.clone())
    }

    /// The sink for the outbox with this name.
    pub(super) fn sink(&self, limits: Limits, name: Option<&str>) -> Result<KafkaSink, SinkError> {
        let mut settings = self.settings.clone();
        if let Some(name) = name {
            settings.prefix = format!("{}/{name}", settings.prefix);
        }

        // The brokers apply the limit to a whole batch, and so does the client.
        settings.extra.retain(|key, _| connect::canonical(key) != "message.max.bytes");
        settings.extra.insert("message.max.bytes".into(), limits.bytes_max.max(1000).to_string());
        Ok(KafkaSink::new(settings)?.peek_timeout(PEEK_MAX))
    }

    /// The current limits; `None` without `DESCRIBE_CONFIGS` on the topic, and on a mock cluster.
    pub(crate) async fn describe(&self) -> Result<Option<Limits>, SinkError> {
        let found = self.read_settings().await?;
        let setting = |name| found.as_ref()?.get(name)?.value.as_deref();
        Ok(Limits::parse(setting("max.message.bytes"), setting("cleanup.policy")))
    }

    /// The topic's `retention.ms`; `None` in the same cases, and if it has no limit.
    pub(crate) async fn retention_ms(&self) -> Result<Option<u64>, SinkError> {
        let found = self.read_settings().await?;
        Ok(found.and_then(|found| found.get("retention.ms")?.value.as_deref()?.parse().ok()))
    }

    async fn read_settings(&self) -> Result<Option<ConfigResource>, SinkError> {
        let admin = self.connect().await?;
        if self.cluster_id.get().is_some_and(|id| is_mock(id)) {
            tokio::task::spawn_blocking(move || drop(admin));
            return Ok(None);
        }

        let options = AdminOptions::new().request_timeout(Some(DESCRIBE_MAX));
        let resources = [ResourceSpecifier::Topic(self.topic.as_str())];
        let described = admin.describe_configs(&resources, &options).await;
        // Closing the client blocks.
        tokio::task::spawn_blocking(move || drop(admin));

        Ok(described.map_err(SinkError::transient)?.pop().and_then(Result::ok))
    }

    /// Creates an admin client. The first that reaches a broker also reads the cluster's ID.
    async fn connect(&self) -> Result<AdminClient<DefaultClientContext>, SinkError> {
        let KafkaSinkSettings { bootstrap, extra, .. } = &self.settings;
        let (config, tokens) =
            (connect::config(bootstrap, &[], extra), Tokens::from_properties(extra));
        let needs_id = self.cluster_id.get().is_none();

        let connected = tokio::task::spawn_blocking(move || {
            let admin = connect::admin(&config, &tokens).map_err(SinkError::transient)?;
            let id = needs_id.then(|| admin.inner().fetch_cluster_id(DESCRIBE_MAX)).flatten();
            Ok::<_, SinkError>((admin, id))
        });
        let (admin, id) = connected.await.map_err(SinkError::transient)??;

        if let Some(id) = id {
            self.cluster_id.get_or_init(|| id);
        }
        Ok(admin)
    }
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
