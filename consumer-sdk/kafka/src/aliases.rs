//! The spellings of librdkafka's properties. The client would apply two spellings of one property in random order.

use std::collections::BTreeMap;

/// Each alias with the name that this crate uses.
const ALIASES: [(&str, &str); 12] = [
    ("acks", "request.required.acks"),
    ("auto.commit.enable", "enable.auto.commit"),
    ("compression.type", "compression.codec"),
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("linger.ms", "queue.buffering.max.ms"),
    ("max.in.flight", "max.in.flight.requests.per.connection"),
    ("max.partition.fetch.bytes", "fetch.message.max.bytes"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("retries", "message.send.max.retries"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
];

/// The properties that may have the prefix `topic.`.
const OF_TOPICS: [&str; 18] = [
    "acks",
    "auto.commit.enable",
    "auto.commit.interval.ms",
    "auto.offset.reset",
    "compression.level",
    "compression.type",
    "consume.callback.max.messages",
    "delivery.timeout.ms",
    "enable.auto.commit",
    "message.timeout.ms",
    "offset.store.method",
    "offset.store.path",
    "offset.store.sync.interval.ms",
    "partitioner",
    "produce.offset.report",
    "queuing.strategy",
    "request.required.acks",
    "request.timeout.ms",
];

/// Returns the one name for all spellings of a property.
#[must_use]
pub fn canonical(key: &str) -> &str {
    let key = key.strip_prefix("topic.").filter(|rest| OF_TOPICS.contains(rest)).unwrap_or(key);
    ALIASES.iter().find(|(alias, _)| *alias == key).map_or(key, |(_, name)| name)
}

/// Returns the properties by their canonical names. Of two spellings, the canonical one wins, or else the first.
pub(crate) fn resolve(properties: &BTreeMap<String, String>) -> BTreeMap<&str, &str> {
    let mut resolved = BTreeMap::new();
    for (key, value) in properties {
        let name = canonical(key);
        resolved.entry(name).or_insert(properties.get(name).unwrap_or(value).as_str());
    }
    resolved
}

/// Logs each property that loses to another spelling.
pub fn warn_of_conflicts(properties: &BTreeMap<String, String>) {
    let resolved = resolve(properties);
    for (key, value) in properties {
        if resolved[canonical(key)] != value {
            tracing::warn!(key, "kafka property is ignored: it is also set under another name");
        }
    }
}
