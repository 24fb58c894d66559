//! Keeps the dead letters of a service without a database in a Kafka topic.

pub(crate) mod count;
pub(crate) mod letter;
pub(crate) mod log;

use std::collections::HashMap;

use futures::future::join_all;
use parking_lot::Mutex;
use tenure_sdk::HandlerError;
use tenure_sdk::model::{GroupId, Partition, TopicName};
use tenure_sdk::redact::redact_urls;
use tenure_sdk::sink::SinkError;
use tenure_sdk::source::Record;
use tenure_sink_kafka::rdkafka::error::RDKafkaErrorCode;
use tenure_sink_kafka::rdkafka::producer::FutureRecord;
use tenure_sink_kafka::{Refusal, Sender};

use crate::outbox::limits::Limits;
use crate::relay::Output;
use crate::settings::Settings;

const REASON_BYTES_MAX: usize = 1024;

/// The limits of the reason in further attempts at a letter that is too large.
const SHORTER_REASON_BYTES: [usize; 2] = [100, 0];

/// The topic of `TENURE_DEAD_LETTER_TOPIC`, with the one producer of its service.
pub(crate) struct LetterTopic {
    group: GroupId,
    output: Output,
    sender: Sender,
    /// The ID of each partition's last skipped record that Kafka has acknowledged. The topic cannot be queried for it.
    skipped: Mutex<HashMap<Partition, String>>,
}

impl LetterTopic {
    pub(crate) fn new(settings: &Settings, topic: &TopicName) -> Result<Self, SinkError> {
        let output = Output::new(settings, topic);
        let sender = output.sender()?;
        Ok(Self { group: settings.group.clone(), output, sender, skipped: Mutex::default() })
    }

    pub(crate) const fn name(&self) -> &TopicName {
        &self.output.topic
    }

    /// `None` if the service may not read the topic's settings.
    pub(crate) async fn limits(&self) -> Result<Option<Limits>, SinkError> {
        self.output.describe().await
    }

    pub(crate) async fn retention_ms(&self) -> Result<Option<u64>, SinkError> {
        self.output.retention_ms().await
    }

    /// Returns when Kafka has acknowledged a letter for each record and reason. The error is that of the first that failed.
    pub(crate) async fn send(&self, letters: &[(&Record, &str)]) -> Result<(), SinkError> {
        let sends = letters.iter().map(|(record, reason)| self.send_one(record, reason));
        join_all(sends).await.into_iter().collect()
    }

    /// Sends the record that an operator has skipped.
    pub(crate) async fn send_skipped(
        &self,
        record: &Record,
        reason: &str,
    ) -> Result<(), SinkError> {
        self.send_one(record, reason).await?;
        self.skipped.lock().insert(record.partition, record.idempotency_key());
        Ok(())
    }

    pub(crate) fn has_skipped(&self, id: &str) -> bool {
        self.skipped.lock().values().any(|known| known == id)
    }

    async fn send_one(&self, record: &Record, reason: &str) -> Result<(), SinkError> {
        let redacted = redact_urls(reason);
        let mut reason = shorten(&redacted, REASON_BYTES_MAX);
        let mut sent = self.deliver(record, reason).await;
        for bytes_max in SHORTER_REASON_BYTES {
            if reason.len() > bytes_max && sent.as_ref().is_err_and(is_too_large) {
                reason = shorten(reason, bytes_max);
                sent = self.deliver(record, reason).await;
            }
        }

        let rejected =
            |problem: String| SinkError::Rejected(HandlerError::failed_at(record, problem).into());
        match sent {
            Ok(()) => Ok(()),
            Err(error) if is_too_large(&error) => Err(rejected(self.describe_limit().await)),
            Err(SinkError::Rejected(cause)) => {
                Err(rejected(format!("Kafka refuses its dead letter: {cause}")))
            }
            // A skip would continue without its copy after a missing topic or ACL, unless that is an outage too.
            Err(error) => Err(SinkError::transient(format!("cannot send a dead letter: {error}"))),
        }
    }

    async fn deliver(&self, record: &Record, reason: &str) -> Result<(), SinkError> {
        let mut letter = FutureRecord::<[u8], [u8]>::to(self.name().as_str());
        letter.key = record.key.as_deref();
        letter.payload = record.value.as_deref();
        letter.headers = Some(letter::headers(record, &self.group, reason));
        self.sender.send(letter).await
    }

    async fn describe_limit(&self) -> String {
        let limits = self.limits().await.ok().flatten();
        let value = limits.map(|limits| format!("={}", limits.bytes_max)).unwrap_or_default();
        format!(
            "its dead letter exceeds max.message.bytes{value} of topic {}: raise that limit",
            self.name()
        )
    }
}

fn is_too_large(error: &SinkError) -> bool {
    let SinkError::Rejected(cause) = error else { return false };
    cause
        .downcast_ref::<Refusal>()
        .is_some_and(|it| it.code == RDKafkaErrorCode::MessageSizeTooLarge)
}

fn shorten(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
