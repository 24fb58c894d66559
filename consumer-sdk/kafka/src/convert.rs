//! From librdkafka's errors to those of the source.

use rdkafka::types::RDKafkaErrorCode;
use tenure_model::TopicName;
use tenure_sdk::source::SourceError;

use crate::fault::missing_acl;

/// Sorts an error of a request by whether it may pass.
pub(crate) fn request_error(
    code: RDKafkaErrorCode,
    topic: &TopicName,
    index: u32,
    text: String,
) -> SourceError {
    if is_unknown(code) {
        SourceError::UnknownPartition { topic: topic.clone(), index }
    } else if code == RDKafkaErrorCode::TopicAuthorizationFailed {
        SourceError::Fatal(missing_acl("READ", "topic", topic.as_str()).into())
    } else if is_final(code) {
        SourceError::Fatal(text.into())
    } else {
        SourceError::Transient(text.into())
    }
}

/// Whether the code says that the topic or partition does not exist.
pub(crate) fn is_unknown(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::UnknownTopicOrPartition
            | RDKafkaErrorCode::UnknownTopic
            | RDKafkaErrorCode::UnknownPartition
            | RDKafkaErrorCode::InvalidTopic
    )
}

/// Whether the code does not pass by itself.
pub(crate) fn is_final(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::TopicAuthorizationFailed
            | RDKafkaErrorCode::GroupAuthorizationFailed
            | RDKafkaErrorCode::ClusterAuthorizationFailed
            | RDKafkaErrorCode::BadMessage
            | RDKafkaErrorCode::BadCompression
            | RDKafkaErrorCode::NotImplemented
            | RDKafkaErrorCode::InvalidMessage
            | RDKafkaErrorCode::InvalidMessageSize
            | RDKafkaErrorCode::MessageSizeTooLarge
            | RDKafkaErrorCode::UnsupportedVersion
            | RDKafkaErrorCode::UnsupportedCompressionType
    )
}

/// Names the property whose limit can cause a partition's error; empty if there is none.
pub(crate) fn limit_advice(code: RDKafkaErrorCode, reason: &str) -> &'static str {
    const ZSTD: &str = "codec 0x4";

    if code == RDKafkaErrorCode::BadCompression && reason.contains(ZSTD) {
        "; the batch is damaged, or it expands to more than a third of receive.message.max.bytes: \
         raise that property before you skip any record"
    } else if code == RDKafkaErrorCode::MessageSizeTooLarge {
        "; raise max.partition.fetch.bytes and fetch.max.bytes"
    } else {
        ""
    }
}
