//! Makes records of librdkafka's messages.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tenure_model::{NextOffset, TopicName};
use tenure_sdk::source::{BufferOwner, Payload, Record};

use super::{Borrow, Origin};
use crate::ffi::{Message, Messages};

/// Keys and values of neighbours share blocks of this size, in bytes: one that is kept keeps its block.
const BLOCK_BYTES: usize = 64 * 1024;

type Headers = Vec<(String, Option<Bytes>)>;

/// Messages that records refer to.
struct SharedMessages {
    messages: Messages,
    _borrow: Borrow,
}

impl SharedMessages {
    const fn place_of_value(position: usize) -> usize {
        position * 2
    }

    const fn place_of_key(position: usize) -> usize {
        position * 2 + 1
    }
}

impl BufferOwner for SharedMessages {
    fn buffer(&self, place: usize) -> &[u8] {
        let Some(message) = self.messages.get(place / 2) else { return &[] };
        let bytes = if place.is_multiple_of(2) { message.value() } else { message.key() };
        bytes.unwrap_or_default()
    }
}

/// Makes records that refer to the messages, which are let go of together, with the last record.
pub(crate) fn lend(origin: &Origin, mut messages: Messages, borrow: Borrow) -> Vec<Record> {
    let headers = headers_of(origin, &mut messages);
    let shared = Arc::new(SharedMessages { messages, _borrow: borrow });
    let payload =
        |place, _: &[u8]| Payload::shared(Arc::clone(&shared) as Arc<dyn BufferOwner>, place);
    records_of(origin, &shared.messages, headers, payload)
}

/// Copies what `messages` hold into records, and lets go of them.
pub(crate) fn copy(origin: &Origin, mut messages: Messages) -> Vec<Record> {
    let headers = headers_of(origin, &mut messages);
    let left_bytes = messages.iter().map(Message::payload_bytes).sum();
    let mut blocks = Blocks { left_bytes, block: BytesMut::new() };
    records_of(origin, &messages, headers, |_, bytes| blocks.copy(bytes).into())
}

/// `payload` gets the place of a key or value, and what is there.
fn records_of(
    origin: &Origin,
    messages: &[Message],
    headers: Vec<Headers>,
    mut payload: impl FnMut(usize, &[u8]) -> Payload,
) -> Vec<Record> {
    // A name of its own for each call: the threads that read let go of them one by one, and must not share the count
    // with each other.
    let topic = TopicName::new(origin.topic.as_str()).unwrap_or_else(|_| origin.topic.clone());
    let mut headers = headers.into_iter();
    let mut records = Vec::with_capacity(messages.len());
    for (position, message) in messages.iter().enumerate() {
        let headers = headers.next().unwrap_or_default();
        let Ok(offset) = NextOffset::from_signed(message.offset()) else { continue };
        records.push(Record {
            partition: origin.partition,
            topic: topic.clone(),
            offset,
            timestamp_ms: message.timestamp_ms(),
            key: message.key().map(|key| payload(SharedMessages::place_of_key(position), key)),
            value: message
                .value()
                .map(|value| payload(SharedMessages::place_of_value(position), value)),
            headers,
        });
    }
    records
}

/// Headers of each message; none at all where they are left out.
fn headers_of(origin: &Origin, messages: &mut Messages) -> Vec<Headers> {
    if !origin.with_headers {
        return Vec::new();
    }
    let mut found = vec![Headers::new(); messages.len()];
    messages.headers(|position, name, value| {
        found[position].push((name.to_owned(), value.map(Bytes::copy_from_slice)));
    });
    found
}

/// Memory for the keys and values of one call.
struct Blocks {
    left_bytes: usize,
    block: BytesMut,
}

impl Blocks {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.block.capacity() < bytes.len() {
            self.block = BytesMut::with_capacity(self.left_bytes.min(BLOCK_BYTES).max(bytes.len()));
        }
        self.left_bytes = self.left_bytes.saturating_sub(bytes.len());
        self.block.extend_from_slice(bytes);
        self.block.split().freeze()
    }
}
