//! Settings of the source.

use std::collections::BTreeMap;
use std::fmt;

use rdkafka::ClientConfig;

use crate::aliases::{canonical, warn_of_conflicts};
use crate::connect::{self, Tokens};

/// Settings of a [`KafkaSource`](crate::KafkaSource).
///
/// `Debug` omits the values of [`extra`](Self::extra), which may be passwords and keys.
#[derive(Clone, PartialEq, Eq)]
pub struct KafkaSettings {
    /// The bootstrap brokers, as `host:port` separated by commas.
    pub bootstrap: String,
    /// Name of this client in the brokers' logs and quotas. Default `tenure`.
    pub client_id: String,
    /// Whether records include their headers. Reading them costs about 0.1 µs per record, even if it has none. Default
    /// `true`.
    pub headers: bool,
    /// Further librdkafka properties, such as `security.protocol`. They override this crate's defaults. Properties that
    /// would break ownership are refused.
    pub extra: BTreeMap<String, String>,
}

impl fmt::Debug for KafkaSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bootstrap, client_id, headers, extra } = self;
        f.debug_struct("KafkaSettings")
            .field("bootstrap", bootstrap)
            .field("client_id", client_id)
            .field("headers", headers)
            .field("extra", &extra.keys())
            .finish()
    }
}

/// A setting that conflicts with the source's guarantees.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The source controls this property.
    #[error("setting {key} is refused: {reason}")]
    Refused {
        /// The key.
        key: String,
        /// Why, and what to use instead.
        reason: &'static str,
    },
    /// No broker was named.
    #[error("bootstrap is empty: name at least one broker as host:port")]
    NoBootstrap,
}

const MEMBERSHIP: &str =
    "the source joins no consumer group; ownership is granted by the coordinator";
const STORED: &str = "offsets are committed under an epoch, never by the Kafka client";

/// Keys that users may not set, with the reason.
const REFUSED: [(&str, &str); 13] = [
    ("group.id", MEMBERSHIP),
    ("group.instance.id", MEMBERSHIP),
    ("group.protocol", MEMBERSHIP),
    ("group.protocol.type", MEMBERSHIP),
    ("group.remote.assignor", MEMBERSHIP),
    ("partition.assignment.strategy", MEMBERSHIP),
    ("enable.auto.commit", STORED),
    ("auto.commit.interval.ms", STORED),
    ("enable.auto.offset.store", STORED),
    ("auto.offset.reset", "an offset out of range is reported and reset by name only"),
    ("enable.partition.eof", "the source needs it to know the end of a partition"),
    ("bootstrap.servers", "use the field bootstrap"),
    ("client.id", "use the field client_id"),
];

/// Why users may not set a property, in any of its spellings.
pub(crate) fn refusal(key: &str) -> Option<&'static str> {
    REFUSED.iter().find(|(name, _)| *name == canonical(key)).map(|(_, reason)| *reason)
}

/// Limits a response, and also a decompressed zstd batch. Java's consumer has no such limit.
pub(crate) const RESPONSE_MAX: &str = "receive.message.max.bytes";

/// Defaults of a source with a budget, which keep librdkafka's own queues small.
pub(crate) const BUDGET_DEFAULTS: [(&str, &str); 3] = [
    ("queued.min.messages", "2000"),
    // A response that ends a turn reaches this limit, so no further one is requested and then dropped.
    ("queued.max.messages.kbytes", "500"),
    // One response fills the queue, so the next fetch usually waits this long.
    ("fetch.queue.backoff.ms", "2"),
];

/// Defaults of this crate where they differ from librdkafka's.
const DEFAULTS: [(&str, &str); 14] = [
    // Without it a record that was damaged on disk or in transit is delivered.
    ("check.crcs", "true"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("auto.offset.reset", "error"),
    // Bounds how long closing the client may take.
    ("session.timeout.ms", "6000"),
    ("queued.min.messages", "50000"),
    ("queued.max.messages.kbytes", "65536"),
    // The default of 1000 starves a fast reader.
    ("fetch.queue.backoff.ms", "10"),
    // A partition that was just opened waits for the request that is under way for the others: 64 ms in the middle at
    // 100, 6 to 20 ms at 20 (Kafka 4.3.1), for 0.6 % of a core more.
    ("fetch.wait.max.ms", "20"),
    // The default of 10000 leaves partitions unread for seconds after a broker is back.
    ("reconnect.backoff.max.ms", "1000"),
    ("fetch.message.max.bytes", "1048576"),
    // Once for each empty answer at a new end; tells how far was read where no record says so.
    ("enable.partition.eof", "true"),
    ("allow.auto.create.topics", "false"),
    ("topic.metadata.refresh.interval.ms", "30000"),
];

impl KafkaSettings {
    /// Creates default settings for the brokers `bootstrap`.
    #[must_use]
    pub fn new(bootstrap: impl Into<String>) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            client_id: "tenure".into(),
            headers: true,
            extra: BTreeMap::new(),
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    ///
    /// The first setting that conflicts with the source's guarantees.
    pub fn validate(&self) -> Result<(), SettingsError> {
        if self.bootstrap.trim().is_empty() {
            return Err(SettingsError::NoBootstrap);
        }
        for key in self.extra.keys() {
            if let Some(reason) = refusal(key) {
                return Err(SettingsError::Refused { key: key.clone(), reason });
            }
        }

        warn_of_conflicts(&self.extra);
        Ok(())
    }

    /// Configuration of the client that reads. It has no group ID, so it needs no ACL on a group.
    pub(crate) fn reader(&self) -> ClientConfig {
        let mut config = self.config(self.client_id.clone());
        if config.get(RESPONSE_MAX).is_none() {
            // librdkafka requires this margin.
            let fetch_max = config.get("fetch.max.bytes").and_then(|text| text.parse().ok());
            let least = fetch_max.unwrap_or(0_i32).saturating_add(512);
            config.set(RESPONSE_MAX, least.max(1 << 30).to_string());
        }
        config
    }

    /// Configuration of another client, whose `purpose` is appended to the client ID.
    pub(crate) fn auxiliary(&self, purpose: &str) -> ClientConfig {
        self.config(format!("{}-{purpose}", self.client_id))
    }

    fn config(&self, client_id: String) -> ClientConfig {
        let mut config = connect::config(&self.bootstrap, &DEFAULTS, &self.extra);
        config.set("client.id", client_id);
        config
    }

    pub(crate) fn tokens(&self) -> Tokens {
        Tokens::from_properties(&self.extra)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KafkaGroup, KafkaMirror, KafkaSource};

    #[test]
    fn settings_that_would_break_ownership_are_refused_by_name() {
        for (key, _) in REFUSED {
            let mut settings = KafkaSettings::new("127.0.0.1:9092");
            settings.extra.insert(key.into(), "x".into());
            let text = settings.validate().unwrap_err().to_string();
            assert!(text.contains(key), "{text}");
        }
        assert_eq!(KafkaSettings::new(" ").validate(), Err(SettingsError::NoBootstrap));
    }

    #[test]
    fn password_is_neither_in_debug_nor_in_the_error_of_a_setting_that_is_refused() {
        const SECRET: &str = "s3cret-that-nobody-sees";
        for key in ["sasl.password", "sasl.pasword", "ssl.key.pem", "sasl.jaas.config"] {
            let mut settings = KafkaSettings::new("127.0.0.1:9092");
            settings.extra.insert(key.into(), SECRET.into());
            let debug = format!("{settings:?}");
            assert!(debug.contains(key) && !debug.contains(SECRET), "{debug}");
            for made in [
                KafkaSource::new(settings.clone()).map(drop).map_err(|e| format!("{e} {e:?}")),
                KafkaGroup::new(&settings, "g").map(drop).map_err(|e| format!("{e} {e:?}")),
                KafkaMirror::new(&settings, "g").map(drop).map_err(|e| format!("{e} {e:?}")),
            ] {
                // Whether the client takes a setting depends on how it was built; the misspelt one it never takes.
                assert!(made.is_err() || key != "sasl.pasword", "{key}");
                let text = made.err().unwrap_or_default();
                assert!(!text.contains(SECRET), "{text}");
            }
        }
    }

    #[test]
    fn every_spelling_of_a_property_has_the_same_effect() {
        for key in ["topic.auto.offset.reset", "topic.auto.commit.enable", "metadata.broker.list"] {
            let mut settings = KafkaSettings::new("127.0.0.1:9092");
            settings.extra.insert(key.into(), "latest".into());
            assert!(settings.validate().unwrap_err().to_string().contains(key));
        }

        let file = "topic.auto.offset.reset=latest\nmax.partition.fetch.bytes=7000\n\
                    topic.metadata.refresh.interval.ms=5000\nacks=1\ntopic.acks=0";
        let config = KafkaSettings::from_properties(file).unwrap().reader();
        // Each map applies its entries in another order.
        for _ in 0..20 {
            let entries = config.config_map().into_iter();
            let shuffled: ClientConfig =
                entries.map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
            let native = shuffled.create_native_config().unwrap();
            for (key, value) in [
                ("auto.offset.reset", "error"),
                ("fetch.message.max.bytes", "7000"),
                ("topic.metadata.refresh.interval.ms", "5000"),
                ("request.required.acks", "1"),
            ] {
                assert_eq!(native.get(key).unwrap(), value, "{key}");
            }
        }
    }

    #[test]
    fn other_settings_win_over_the_defaults() {
        let mut settings = KafkaSettings::new("127.0.0.1:9092");
        settings.extra.insert("fetch.wait.max.ms".into(), "10".into());
        assert_eq!(settings.validate(), Ok(()));
        assert_eq!(settings.reader().get("fetch.wait.max.ms"), Some("10"));
        assert_eq!(settings.reader().get("auto.offset.reset"), Some("error"));
        assert_eq!(settings.reader().get("group.id"), None);
    }
}
