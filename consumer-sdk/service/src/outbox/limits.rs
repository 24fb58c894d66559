//! Which records a topic refuses.

use tenure_sink_kafka::rdkafka::error::RDKafkaErrorCode;

use super::record::OutputRecord;

/// The largest value of librdkafka's `message.max.bytes`.
const CLIENT_BYTES_MAX: u32 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The topic's `max.message.bytes`.
    pub(crate) bytes_max: u32,
    /// Whether the topic is compacted.
    pub(crate) needs_key: bool,
    /// Whether these are the topic's settings.
    pub(crate) is_described: bool,
}

impl Limits {
    /// For a topic whose settings are unreadable.
    pub(crate) const UNKNOWN: Self =
        Self { bytes_max: 1_000_000, needs_key: false, is_described: false };

    pub(crate) fn parse(bytes_max: Option<&str>, cleanup_policy: Option<&str>) -> Option<Self> {
        let bytes_max = bytes_max?.parse::<u32>().ok()?.min(CLIENT_BYTES_MAX);
        let needs_key = cleanup_policy.is_some_and(|policy| policy.contains("compact"));
        Some(Self { bytes_max, needs_key, is_described: cleanup_policy.is_some() })
    }

    /// Why the topic refuses `record`, if that is evident.
    pub(crate) fn fault(self, record: &OutputRecord) -> Option<String> {
        if size_bytes(record) > self.bytes_max as usize {
            Some(format!(
                "the record is too large: the topic takes at most {} bytes",
                self.bytes_max
            ))
        } else if self.needs_key && record.key.is_none() {
            Some("the record has no key, and the topic is compacted".to_owned())
        } else {
            None
        }
    }

    /// Infers the limits of an unreadable topic from a record that it has refused.
    pub(crate) fn infer(self, record: &OutputRecord, code: RDKafkaErrorCode) -> Self {
        let smaller = u32::try_from(size_bytes(record).saturating_sub(1)).unwrap_or(u32::MAX);
        if self.is_described {
            self
        } else if code == RDKafkaErrorCode::MessageSizeTooLarge {
            Self { bytes_max: self.bytes_max.min(smaller), ..self }
        } else {
            let lacks_key = code == RDKafkaErrorCode::InvalidRecord && record.key.is_none();
            Self { needs_key: self.needs_key || lacks_key, ..self }
        }
    }
}

/// Without Kafka's framing, so that a record is never blamed too early.
fn size_bytes(record: &OutputRecord) -> usize {
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers = record.headers.iter().map(|(name, value)| name.len() + length(value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
