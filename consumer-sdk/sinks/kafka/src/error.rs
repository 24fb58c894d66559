//! What an error of the Kafka client means.

use std::fmt;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use tenure_kafka::connect::{Context, missing_acl};
use tenure_sdk::sink::SinkError;

/// How long a producer that has failed waits for the state of its topic.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);

/// `CORRUPT_MESSAGE` is not among them: it reports damage in transit.
const REJECTED: [RDKafkaErrorCode; 5] = [
    RDKafkaErrorCode::MessageSizeTooLarge,
    RDKafkaErrorCode::MessageBatchTooLarge,
    RDKafkaErrorCode::InvalidTimestamp,
    // Another record of the same batch is invalid.
    RDKafkaErrorCode::InvalidDifferentRecord,
    RDKafkaErrorCode::InvalidRecord,
];

const MISCONFIGURED: [RDKafkaErrorCode; 18] = [
    RDKafkaErrorCode::InvalidTopic,
    RDKafkaErrorCode::PolicyViolation,
    RDKafkaErrorCode::UnsupportedCompressionType,
    RDKafkaErrorCode::UnsupportedForMessageFormat,
    RDKafkaErrorCode::TransactionalIdAuthorizationFailed,
    RDKafkaErrorCode::GroupAuthorizationFailed,
    RDKafkaErrorCode::TopicAuthorizationFailed,
    RDKafkaErrorCode::ClusterAuthorizationFailed,
    RDKafkaErrorCode::SaslAuthenticationFailed,
    RDKafkaErrorCode::UnsupportedVersion,
    RDKafkaErrorCode::InvalidTransactionTimeout,
    RDKafkaErrorCode::OffsetMetadataTooLarge,
    RDKafkaErrorCode::UnknownTopicOrPartition,
    RDKafkaErrorCode::UnknownTopic,
    RDKafkaErrorCode::UnknownPartition,
    RDKafkaErrorCode::InvalidConfig,
    // A consumer has joined the sink's own group.
    RDKafkaErrorCode::UnknownMemberId,
    RDKafkaErrorCode::IllegalGeneration,
];

/// The cause of a [`SinkError::Rejected`]. Not part of the public API.
#[derive(Debug)]
pub struct Refusal {
    /// Kafka's error.
    pub code: RDKafkaErrorCode,
    text: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Refusal {}

/// Reads an error of a step that certainly changed nothing, or that the next initialisation undoes.
pub(crate) fn classify(error: KafkaError) -> SinkError {
    match (error.rdkafka_error_code(), &error) {
        (Some(RDKafkaErrorCode::UnknownTopic | RDKafkaErrorCode::UnknownTopicOrPartition), _) => {
            SinkError::Misconfigured(format!(
                "the output topic does not exist: create it or correct the name ({error})"
            ))
        }
        (Some(code), _) => classify_code(code, error.to_string()),
        // Without the value, which may be a password under a misspelt name.
        (None, KafkaError::ClientConfig(_, text, key, _value)) => {
            SinkError::Misconfigured(format!("kafka setting {key}: {text}"))
        }
        (None, _) => SinkError::Misconfigured(error.to_string()),
    }
}

/// Like [`classify`], and names the missing ACL on `id` or the reason why the client cannot connect.
pub(crate) fn explain(error: KafkaError, connection: &Context, id: &str) -> SinkError {
    let denied =
        |operation, resource| SinkError::Misconfigured(missing_acl(operation, resource, id));
    match error.rdkafka_error_code() {
        Some(RDKafkaErrorCode::TransactionalIdAuthorizationFailed) => {
            return denied("WRITE", "transactional ID");
        }
        Some(RDKafkaErrorCode::GroupAuthorizationFailed) => return denied("READ", "group"),
        Some(_) | None => {}
    }

    add_fault(classify(error), connection)
}

/// Finds why `producer` has not delivered a record to `topic`. Blocks.
///
/// The record's own `code` often reports only that it was purged or has timed out.
pub(crate) fn explain_record<C: ClientContext>(
    producer: &Client<C>,
    connection: &Context,
    code: RDKafkaErrorCode,
    topic: &str,
) -> SinkError {
    let error = classify_record(code, topic);
    if !matches!(error, SinkError::Transient { .. }) && code != RDKafkaErrorCode::UnknownPartition {
        return error;
    }

    // An idempotent producer without a WRITE ACL gets no producer ID, and purges its queue.
    if let Some((code, reason)) = producer.fatal_error() {
        return if code == RDKafkaErrorCode::ClusterAuthorizationFailed {
            SinkError::Misconfigured(format!("{} ({reason})", missing_acl("WRITE", "topic", topic)))
        } else {
            classify_code(code, format!("a record was not delivered to {topic}: {reason}"))
        };
    }

    // The records of a deleted topic report only that their partition is gone.
    let Ok(metadata) = producer.fetch_metadata(Some(topic), METADATA_TIMEOUT) else {
        return add_fault(error, connection);
    };
    let topic_code = metadata.topics().first().and_then(|found| found.error());
    topic_code.map_or(error, |code| classify_record(code.into(), topic))
}

/// Adds to a transient error why the client cannot connect.
fn add_fault(error: SinkError, connection: &Context) -> SinkError {
    match (error, connection.fault()) {
        (SinkError::Transient { .. }, Some(fault)) if fault.is_permanent => {
            SinkError::Misconfigured(fault.message)
        }
        (SinkError::Transient { source, .. }, Some(fault)) => {
            SinkError::transient(format!("{source}; {fault}"))
        }
        (error, _) => error,
    }
}

/// Classifies the failure to write a record to `topic`.
pub(crate) fn classify_record(code: RDKafkaErrorCode, topic: &str) -> SinkError {
    let text = if code == RDKafkaErrorCode::TopicAuthorizationFailed {
        missing_acl("WRITE", "topic", topic)
    } else if matches!(
        code,
        RDKafkaErrorCode::UnknownTopic | RDKafkaErrorCode::UnknownTopicOrPartition
    ) {
        format!("output topic {topic} does not exist: create it or correct the name")
    } else {
        format!("a record was not delivered to {topic}: {code}")
    };
    classify_code(code, text)
}

fn classify_code(code: RDKafkaErrorCode, text: String) -> SinkError {
    if REJECTED.contains(&code) {
        SinkError::Rejected(Box::new(Refusal { code, text }))
    } else if MISCONFIGURED.contains(&code) {
        SinkError::Misconfigured(text)
    } else {
        // Fenced is among them: any newer initialisation fences, also a stale one. The stamp tells which it was.
        SinkError::transient(text)
    }
}
