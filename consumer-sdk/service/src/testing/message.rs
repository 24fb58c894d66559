//! Messages for unit tests.

use std::sync::Arc;

use anyhow::Result;
use tenure_sdk::model::{NextOffset, PartitionIndex};
use tenure_sdk::source::Record;

use super::Input;
use crate::api::message::Message;
use crate::home::placeholder;
use crate::route::delivery::{Delivery, Origin};

/// Builds a [`Message`] with a key, headers or a position, for a test that calls a function directly.
#[derive(Clone, Debug)]
#[must_use = "`build` returns the message"]
pub struct MessageBuilder {
    record: Record,
    origin: Origin,
}

impl<T> Message<T> {
    /// Creates a message for a unit test, at offset 0 of the topic `test`. [`MessageBuilder`] sets its other fields.
    pub fn new(value: T) -> Self {
        MessageBuilder::new("test").build(value)
    }
}

impl MessageBuilder {
    /// Starts a message at offset 0 of partition 0, without a key, a payload or headers.
    ///
    /// # Panics
    ///
    /// If Kafka would refuse the name.
    pub fn new(topic: &str) -> Self {
        let input = Input { topic: topic.to_owned(), key: None, value: None, headers: Vec::new() };
        let record = input.into_record(0).expect("the topic's name must be valid");
        Self { record, origin: Origin::Topic }
    }

    /// Sets the key.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.record.key = Some(key.as_ref().to_vec().into());
        self
    }

    /// Sets the undecoded value, which a decoder reads.
    pub fn payload(mut self, payload: impl AsRef<[u8]>) -> Self {
        self.record.value = Some(payload.as_ref().to_vec().into());
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.record.headers.push((name.to_owned(), Some(value.as_ref().to_vec().into())));
        self
    }

    /// Sets the partition and the offset.
    ///
    /// # Panics
    ///
    /// If either is out of Kafka's range.
    pub fn position(mut self, partition: u32, offset: u64) -> Self {
        self.record.partition.index =
            PartitionIndex::new(partition).expect("the partition must be in range");
        self.record.offset = NextOffset::new(offset).expect("the offset must be in range");
        self
    }

    /// Sets the timestamp, in milliseconds since 1970.
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.record.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Sets [`Message::attempt`], which is at least 1.
    pub fn attempt(self, attempt: u32) -> Self {
        Self { origin: Origin::Deferred(attempt.saturating_sub(1)), ..self }
    }

    /// Creates the message with its decoded value.
    pub fn build<T>(self, value: T) -> Message<T> {
        self.build_with(value, ())
    }

    /// As [`MessageBuilder::build`], with the result of a `before` step.
    pub fn build_with<T, B>(self, value: T, before: B) -> Message<T, B> {
        let mut grant = placeholder();
        grant.topic = self.record.topic.clone();
        grant.partition = self.record.partition;

        let record = Delivery::new(self.record, &Arc::new(grant), self.origin, u32::MAX);
        record.begin_transaction();
        Message { record, value: Arc::new(value), before: Arc::new(before) }
    }
}

/// Runs the callbacks that a function has passed to [`Message::after_commit`] of a test's message, or of a clone.
///
/// # Errors
///
/// The error of the first callback that fails.
pub async fn run_callbacks<T, B>(message: &Message<T, B>) -> Result<()> {
    let callbacks = message.record.take_callbacks().own;
    message.record.begin_transaction();

    for callback in callbacks {
        callback.await?;
    }
    Ok(())
}
