//! Settings.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rdkafka::ClientConfig;
use tenure_kafka::{KafkaSettings, connect};
use tenure_sdk::sink::{Fencing, SinkError};

/// Settings of a [`KafkaSink`](crate::KafkaSink).
///
/// `Debug` omits the values of [`extra`](Self::extra), which may be passwords and keys.
#[derive(Clone, PartialEq, Eq)]
pub struct KafkaSinkSettings {
    /// The bootstrap brokers, as `host:port` separated by commas.
    pub bootstrap: String,
    /// Name of the sink in the group's settings. Default `kafka`.
    pub name: String,
    /// Start of every transactional id and of every private group id; the resource follows after a `/`. Two services
    /// that share brokers and a group name need two prefixes. Default `tenure`.
    pub prefix: String,
    /// Topic whose partition 0 the offsets are kept under, for a source on other brokers. Default: none, they are kept
    /// under the source's own topic and partition.
    pub anchor: Option<String>,
    /// Longest single call to the brokers. Default 10 s.
    pub call_timeout: Duration,
    /// The brokers abort a transaction of a dead owner after this long if no new owner comes before; until then readers
    /// of committed records wait. Also the longest transaction. Default 30 s.
    pub transaction_timeout: Duration,
    /// The first delay before a fenced producer is initialised again. It doubles up to a second, so that a registration
    /// with a newer epoch can complete. Default 50 ms.
    pub recovery_pause: Duration,
    /// Further settings of librdkafka by its own names, for producer and reader alike (`security.protocol`, …). Those
    /// that would break the fence are refused.
    pub extra: BTreeMap<String, String>,
    /// Switches the stamp **off**, so that a stale owner that initialises late corrupts the data. Only for tests that
    /// demonstrate this. Default `false`.
    pub dangerously_without_fencing: bool,
}

impl fmt::Debug for KafkaSinkSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaSinkSettings")
            .field("bootstrap", &self.bootstrap)
            .field("name", &self.name)
            .field("prefix", &self.prefix)
            .field("anchor", &self.anchor)
            .field("call_timeout", &self.call_timeout)
            .field("transaction_timeout", &self.transaction_timeout)
            .field("recovery_pause", &self.recovery_pause)
            .field("extra", &self.extra.keys())
            .field("dangerously_without_fencing", &self.dangerously_without_fencing)
            .finish()
    }
}

/// Keys that belong to the sink.
const REFUSED: [&str; 13] = [
    "bootstrap.servers",
    "metadata.broker.list",
    "transactional.id",
    "transaction.timeout.ms",
    "enable.idempotence",
    "acks",
    "request.required.acks",
    "isolation.level",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "enable.auto.commit",
    "max.in.flight.requests.per.connection",
];

/// librdkafka refuses a value of these that is above the transaction timeout. Java's defaults are.
const WITHIN_TRANSACTION: [&str; 2] = ["message.timeout.ms", "socket.timeout.ms"];

/// librdkafka checks these against each other and against the session timeout, although the reader fetches no records.
const NOT_FOR_READER: [&str; 4] =
    ["message.max.bytes", "fetch.max.bytes", "receive.message.max.bytes", "max.poll.interval.ms"];

fn is_reserved(key: &str) -> bool {
    REFUSED.contains(&connect::canonical(key))
}

const DEFAULTS: [(&str, &str); 2] = [
    ("reconnect.backoff.max.ms", "1000"),
    // Below the default call timeout, so that a missing output topic is reported as such.
    ("topic.metadata.propagation.max.ms", "5000"),
];

/// Connects like a source, for example with the result of [`KafkaSettings::from_file`]. Properties that the sink
/// controls, such as `acks`, are logged and omitted.
impl From<&KafkaSettings> for KafkaSinkSettings {
    fn from(source: &KafkaSettings) -> Self {
        let mut extra = source.extra.clone();
        for (key, _) in extra.extract_if(.., |key, _| is_reserved(key)) {
            tracing::warn!(key, "kafka property does not apply to the sink, which controls it");
        }
        extra.insert("client.id".into(), format!("{}-sink", source.client_id));
        Self { extra, ..Self::new(&source.bootstrap) }
    }
}

impl KafkaSinkSettings {
    /// Creates default settings for the brokers `bootstrap`.
    #[must_use]
    pub fn new(bootstrap: impl Into<String>) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            name: "kafka".into(),
            prefix: "tenure".into(),
            anchor: None,
            call_timeout: Duration::from_secs(10),
            transaction_timeout: Duration::from_secs(30),
            recovery_pause: Duration::from_millis(50),
            extra: BTreeMap::new(),
            dangerously_without_fencing: false,
        }
    }

    /// Maps keys to partitions like the Java client (murmur2) instead of librdkafka (CRC32).
    ///
    /// Required to keep the order per key if a Java producer writes or has written to the output topic, or if that
    /// topic is joined with one that a Java producer writes.
    #[must_use]
    pub fn with_java_partitioner(mut self) -> Self {
        self.extra.insert("partitioner".into(), "murmur2_random".into());
        self
    }

    pub(crate) const fn fencing(&self) -> Fencing {
        if self.dangerously_without_fencing { Fencing::Off } else { Fencing::On }
    }

    pub(crate) fn validate(&self) -> Result<(), SinkError> {
        let refuse = |text: String| Err(SinkError::Misconfigured(text));
        if self.bootstrap.trim().is_empty() {
            return refuse("bootstrap is empty: name at least one broker as host:port".into());
        }
        if !self.prefix.bytes().all(|byte| byte.is_ascii_graphic()) {
            return refuse(format!("prefix {:?} is not of visible ASCII characters", self.prefix));
        }
        if self.call_timeout.is_zero() || self.transaction_timeout < Duration::from_secs(1) {
            return refuse("call_timeout is 0 or transaction_timeout is below 1 s".into());
        }
        match REFUSED.iter().find(|key| self.extra.contains_key(**key)) {
            Some(key) => refuse(format!("setting {key} is refused: it belongs to the fence")),
            None => Ok(()),
        }
    }

    pub(crate) fn warn_of_overrides(&self) {
        connect::warn_of_conflicts(&self.extra);
        for (key, value) in &self.extra {
            if is_reserved(key) {
                tracing::warn!(key, "kafka property does not apply to the sink, which controls it");
            } else if self.outlasts_transaction(key, value) {
                tracing::warn!(key, "kafka property is lowered to the sink's transaction_timeout");
            }
        }
    }

    fn outlasts_transaction(&self, key: &str, value: &str) -> bool {
        WITHIN_TRANSACTION.contains(&connect::canonical(key))
            && value.parse().is_ok_and(|ms: u128| ms > self.transaction_timeout.as_millis())
    }

    fn base(&self) -> ClientConfig {
        let mut extra = self.extra.clone();
        // Without a value, librdkafka derives a timeout from that of the transaction.
        extra.retain(|key, value| !is_reserved(key) && !self.outlasts_transaction(key, value));
        connect::config(&self.bootstrap, &DEFAULTS, &extra)
    }

    pub(crate) fn producer(&self, id: &str) -> ClientConfig {
        let mut config = self.base();
        config.set("transactional.id", id);
        config.set("transaction.timeout.ms", self.transaction_timeout.as_millis().to_string());
        config
    }

    pub(crate) fn sender(&self) -> ClientConfig {
        let mut config = self.base();
        config.set("enable.idempotence", "true").set("acks", "all");
        config.set("message.timeout.ms", self.call_timeout.as_millis().to_string());

        // A record may have fitted its own topic only because its producer compressed it.
        let codec = connect::canonical("compression.type");
        if config.get(codec).is_none() {
            config.set(codec, "zstd");
        }

        // The broker applies the topic's current limit to a whole batch, so it must get each record alone.
        config.set("message.max.bytes", "1000000000").set("batch.num.messages", "1");
        // The first two could contradict the settings above, and the third would hide the acknowledgement.
        for key in ["retries", "linger.ms", "delivery.report.only.error"] {
            config.remove(connect::canonical(key));
        }
        config
    }

    /// Reads the private group's offset, and only what is decided: with `read_committed` the brokers hold the answer
    /// back while a transaction that moves the offset is open.
    pub(crate) fn reader(&self, id: &str) -> ClientConfig {
        let mut config = self.base();
        for key in NOT_FOR_READER {
            config.remove(key);
        }
        config.set("group.id", id);
        config.set("isolation.level", "read_committed");
        config.set("enable.auto.commit", "false");
        // Bounds how long closing the client may take.
        config.set("session.timeout.ms", "6000");
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_break_the_fence_are_refused() {
        KafkaSinkSettings::new("127.0.0.1:9092").validate().unwrap();
        for key in REFUSED {
            let mut settings = KafkaSinkSettings::new("127.0.0.1:9092");
            settings.extra.insert(key.into(), "x".into());
            assert!(matches!(settings.validate(), Err(SinkError::Misconfigured(_))), "{key}");
        }
    }

    #[test]
    fn defaults_of_the_java_producer_and_other_spellings_make_a_valid_producer() {
        let file = "bootstrap.servers=127.0.0.1:1\ndelivery.timeout.ms=120000\nrequest.timeout.ms=30000\n\
                    transaction.timeout.ms=60000\nretries=2147483647\nlinger.ms=5\nbatch.size=16384\n\
                    max.request.size=1048576\nsocket.timeout.ms=60000\ntopic.acks=1\nmax.in.flight=100";
        let settings = KafkaSinkSettings::from(&KafkaSettings::from_properties(file).unwrap());
        settings.producer("id").create::<rdkafka::producer::BaseProducer>().unwrap();
    }

    #[test]
    fn limits_of_the_producer_and_of_the_source_make_a_valid_reader() {
        for properties in [
            "max.request.size=4000000\nfetch.max.bytes=1048576",
            "message.max.bytes=4000000\nreceive.message.max.bytes=2000000",
            "message.max.bytes=100000\nfetch.max.bytes=100000",
            "session.timeout.ms=3000\nmax.poll.interval.ms=5000",
        ] {
            let file = format!("bootstrap.servers=127.0.0.1:1\n{properties}");
            let settings = KafkaSinkSettings::from(&KafkaSettings::from_properties(&file).unwrap());
            let reader = settings.reader("id").create::<rdkafka::consumer::BaseConsumer>();
            assert_eq!(reader.err(), None, "{properties}");
        }
    }

    #[test]
    fn password_is_neither_in_debug_nor_in_the_error_of_a_setting_that_is_refused() {
        const SECRET: &str = "s3cret-that-nobody-sees";
        let mut settings = KafkaSinkSettings::new("127.0.0.1:9092");
        settings.extra.insert("sasl.pasword".into(), SECRET.into());
        let refused = settings.reader("id").create::<rdkafka::consumer::BaseConsumer>();
        let refused = crate::error::classify(refused.map(drop).unwrap_err());
        for text in [format!("{settings:?}"), refused.to_string(), format!("{refused:?}")] {
            assert!(text.contains("sasl.pasword") && !text.contains(SECRET), "{text}");
        }
    }
}
