//! The parts of librdkafka's C interface that the safe wrapper does not reach. All unsafe code of the project.

mod admin;

use std::ffi::{CStr, CString, c_char, c_void};
use std::ops::Deref;
use std::ptr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::client::{Client, ClientContext, OAuthToken};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;

pub(crate) use self::admin::{Described, Operation, describe_group, describe_topics};

type Code = rd::rd_kafka_resp_err_t;

/// Keeps librdkafka's handle of a consumer.
///
/// The end of a handle waits for ever for what was made from it. So everything that is made from one keeps it, and lets go
/// of it last, in whatever order values are dropped.
type Handle = Arc<dyn Send + Sync>;

/// Ends the wait of whoever reads the current fan-in queue.
#[derive(Default)]
pub(crate) struct Waker(Mutex<Option<QueuePointer>>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct QueuePointer(*mut rd::rd_kafka_queue_t);

// SAFETY: librdkafka's queues are locked inside and may be used from any thread.
unsafe impl Send for QueuePointer {}

impl Waker {
    /// Wakes the reader now, or at its next wait. Does nothing while there is no queue.
    pub(crate) fn wake(&self) {
        let slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(QueuePointer(queue)) = *slot {
            // SAFETY: the pointer is in the slot only while its FanIn lives, and the lock keeps it there.
            unsafe { rd::rd_kafka_queue_yield(queue) };
        }
    }
}

/// One queue for the records of all partitions, apart from the client's events.
pub(crate) struct FanIn {
    queue: QueuePointer,
    waker: Arc<Waker>,
    /// Shared with the messages that came out of it, and with nothing else.
    handle: Arc<Handle>,
}

impl FanIn {
    pub(crate) fn new<C>(consumer: &Arc<BaseConsumer<C>>, waker: &Arc<Waker>) -> Self
    where
        C: ConsumerContext + 'static,
    {
        // SAFETY: the client is alive; a new queue is never null.
        let queue = QueuePointer(unsafe { rd::rd_kafka_queue_new(consumer.client().native_ptr()) });
        *waker.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(queue);
        let handle: Handle = Arc::<BaseConsumer<C>>::clone(consumer);
        Self { queue, waker: Arc::clone(waker), handle: Arc::new(handle) }
    }

    /// What the messages that came out of it keep. Nobody has one any more once only the caller and the queue share it.
    pub(crate) const fn lent(&self) -> &Arc<Handle> {
        &self.handle
    }

    /// Takes up to `limit` messages: waits up to `wait` for the first one and not at all for the others, because the batch
    /// call alone waits until the batch is full.
    pub(crate) fn take(&self, wait: Duration, limit: usize) -> Messages {
        let QueuePointer(queue) = self.queue;
        let wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        let mut messages = Messages { taken: Vec::new(), handle: Arc::clone(&self.handle) };
        // SAFETY: the queue lives as long as self; a message that is not null is ours to destroy.
        let first = unsafe { rd::rd_kafka_consume_queue(queue, wait_ms) };
        if first.is_null() {
            return messages;
        }

        let room = limit.saturating_sub(1);
        let mut others = Vec::with_capacity(room);
        // SAFETY: there is room for as many as are named; the call fills the first `count` with messages that are ours
        // to destroy, and nothing else.
        unsafe {
            let count = rd::rd_kafka_consume_batch_queue(queue, 0, others.as_mut_ptr(), room);
            others.set_len(usize::try_from(count).unwrap_or(0));
        }
        messages.taken = std::iter::once(first).chain(others).map(Message::new).collect();
        messages
    }
}

impl Drop for FanIn {
    fn drop(&mut self) {
        let mut slot = self.waker.0.lock().unwrap_or_else(PoisonError::into_inner);
        if *slot == Some(self.queue) {
            *slot = None;
        }
        drop(slot);
        // SAFETY: made by this value, destroyed once, and no longer in the waker.
        unsafe { rd::rd_kafka_queue_destroy(self.queue.0) };
    }
}

/// A partition that is being fetched, until this value is dropped.
///
/// This is librdkafka's simple consumer. `assign` would require a group ID and thus an ACL on that group, and it starts
/// asynchronously, so that a validating seek cannot follow it reliably.
pub(crate) struct Fetch {
    queue: QueuePointer,
    topic: TopicHandle,
    index: i32,
    is_stopped: bool,
}

impl Fetch {
    /// Starts fetching at `offset` into the partition's own queue. The partition must not be fetched already.
    ///
    /// With the leader epoch of the preceding record, nothing is delivered until the leader has confirmed that its log
    /// still contains that record.
    pub(crate) fn start<C>(
        consumer: &Arc<BaseConsumer<C>>,
        name: &str,
        index: i32,
        offset: i64,
        leader_epoch: Option<i32>,
    ) -> KafkaResult<Self>
    where
        C: ConsumerContext + 'static,
    {
        let unavailable = || KafkaError::Subscription(format!("cannot fetch {name}/{index}"));
        let topic = TopicHandle::new(consumer, name).ok_or_else(unavailable)?;
        let mut position = TopicPartitionList::with_capacity(1);
        position.add_partition_offset(name, index, Offset::Offset(offset))?;

        // SAFETY: client and topic are alive; a queue that is not null is ours to destroy.
        let queue = unsafe {
            let name = rd::rd_kafka_topic_name(topic.topic);
            rd::rd_kafka_queue_get_partition(consumer.client().native_ptr(), name, index)
        };
        if queue.is_null() {
            return Err(unavailable());
        }
        let fetch = Self { queue: QueuePointer(queue), topic, index, is_stopped: false };

        // SAFETY: the topic is alive, and `drop` stops the fetch.
        if unsafe { rd::rd_kafka_consume_start(fetch.topic.topic, index, offset) } != 0 {
            return Err(unavailable());
        }

        // Only a seek validates the epoch. It is queued behind the start and discards what was fetched in between.
        if let Some(epoch) = leader_epoch {
            // SAFETY: the list has one element.
            unsafe {
                rd::rd_kafka_topic_partition_set_leader_epoch((*position.ptr()).elems, epoch)
            };
            consumer.seek_partitions(position, Duration::ZERO)?;
        }
        Ok(fetch)
    }

    /// Leads the partition's records into `fan_in`, those that wait in the queue as well, in order.
    pub(crate) fn forward(&self, fan_in: &FanIn) {
        // SAFETY: both queues are alive.
        unsafe { rd::rd_kafka_queue_forward(self.queue.0, fan_in.queue.0) };
    }

    /// Keeps what is fetched from now on in this queue, until it is led again.
    pub(crate) fn pause(&self) {
        // SAFETY: the queue is alive; null ends the forwarding.
        unsafe { rd::rd_kafka_queue_forward(self.queue.0, ptr::null_mut()) };
    }

    /// The number of messages that wait in the queue of a paused partition.
    pub(crate) fn queued_count(&self) -> usize {
        // SAFETY: the queue is alive.
        unsafe { rd::rd_kafka_queue_length(self.queue.0) }
    }

    /// Frees the outdated messages in the queue of a stopped partition. The partition must not have been started again.
    pub(crate) fn discard(&self) {
        loop {
            // SAFETY: the queue is alive; a message that is not null is ours to destroy.
            let message = unsafe { rd::rd_kafka_consume_queue(self.queue.0, 0) };
            if message.is_null() {
                return;
            }
            drop(Message::new(message));
        }
    }

    pub(crate) const fn index(&self) -> i32 {
        self.index
    }

    /// Stops fetching and forwarding.
    ///
    /// The queue must not be forwarded afterwards: if librdkafka destroyed the partition, it would purge the fan-in, with
    /// the records of other partitions.
    pub(crate) fn stop(&mut self) {
        if !std::mem::replace(&mut self.is_stopped, true) {
            // SAFETY: the topic is alive. The call waits for the client's main thread, not for a broker.
            unsafe { rd::rd_kafka_consume_stop(self.topic.topic, self.index) };
        }
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.stop();
        // SAFETY: made by this value and destroyed once.
        unsafe { rd::rd_kafka_queue_destroy(self.queue.0) };
    }
}

/// A topic that the client keeps up to date.
pub(crate) struct TopicHandle {
    topic: *mut rd::rd_kafka_topic_t,
    _handle: Handle,
}

// SAFETY: librdkafka's topics are counted and locked inside and may be let go from any thread.
unsafe impl Send for TopicHandle {}

impl TopicHandle {
    /// Asks for the topic's leaders at once, without waiting for the answer.
    pub(crate) fn new<C>(consumer: &Arc<BaseConsumer<C>>, topic: &str) -> Option<Self>
    where
        C: ConsumerContext + 'static,
    {
        let topic = CString::new(topic).ok()?;
        let client = consumer.client().native_ptr();
        // SAFETY: client and text are alive during the call; without settings it takes those of the client.
        let topic = unsafe { rd::rd_kafka_topic_new(client, topic.as_ptr(), ptr::null_mut()) };
        let _handle: Handle = Arc::<BaseConsumer<C>>::clone(consumer);
        (!topic.is_null()).then_some(Self { topic, _handle })
    }
}

impl Drop for TopicHandle {
    fn drop(&mut self) {
        // SAFETY: made by this value and let go once.
        unsafe { rd::rd_kafka_topic_destroy(self.topic) };
    }
}

/// librdkafka refuses to parse more headers of one record.
pub(crate) const HEADERS_MAX: usize = 100_000;

/// Fetched messages of one client. Nobody has one by itself, so none outlives the handle that it came from.
pub(crate) struct Messages {
    taken: Vec<Message>,
    handle: Arc<Handle>,
}

impl Messages {
    /// Keeps those that `keep` says yes of.
    pub(crate) fn retain(&mut self, keep: impl FnMut(&Message) -> bool) {
        self.taken.retain(keep);
    }

    /// Takes out those from `at` on.
    pub(crate) fn split_off(&mut self, at: usize) -> Self {
        Self { taken: self.taken.split_off(at), handle: Arc::clone(&self.handle) }
    }

    #[cfg(test)]
    pub(crate) fn append(&mut self, mut later: Self) {
        assert!(Arc::ptr_eq(&self.handle, &later.handle), "messages of two clients");
        self.taken.append(&mut later.taken);
    }

    /// Parts them into runs of neighbours that `is_same` says yes of, in order.
    pub(crate) fn into_runs(
        mut self,
        is_same: impl Fn(&Message, &Message) -> bool,
    ) -> impl Iterator<Item = Self> {
        let lengths: Vec<usize> = self.taken.chunk_by(is_same).map(<[Message]>::len).collect();
        let runs = lengths.into_iter().rev();
        let runs: Vec<Self> = runs.map(|length| self.split_off(self.len() - length)).collect();
        runs.into_iter().rev()
    }

    /// Parses the headers, so that the messages' sizes include them.
    pub(crate) fn measure_headers(&mut self) {
        for message in &mut self.taken {
            let mut bytes = 0;
            let parsed = message.headers(|name, value| bytes += Record::header_bytes(name, value));
            message.header_bytes = parsed.ok().map(|()| bytes);
        }
    }

    /// Drops the messages from the first one whose headers could not be measured, and returns its offset.
    pub(crate) fn cut_at_unreadable_headers(&mut self) -> Option<i64> {
        let at = self.taken.iter().position(|message| message.header_bytes.is_none())?;

        let offset = self.taken[at].offset();
        self.taken.truncate(at);
        Some(offset)
    }

    /// Calls `each` with the position of a message and the name and value of a header, for every measured header in order.
    pub(crate) fn headers(&mut self, mut each: impl FnMut(usize, &str, Option<&[u8]>)) {
        for (position, message) in self.taken.iter_mut().enumerate() {
            // librdkafka allocates a buffer for each look at a record without headers.
            if message.header_bytes.is_some_and(|bytes| bytes > 0) {
                let parsed = message.headers(|name, value| each(position, name, value));
                parsed.expect("a message keeps the headers that were measured");
            }
        }
    }
}

impl Deref for Messages {
    type Target = [Message];

    fn deref(&self) -> &[Message] {
        &self.taken
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        // Before the handle, which goes after this.
        self.taken.clear();
    }
}

/// A fetched record, or an error of one partition.
pub(crate) struct Message {
    pointer: *mut rd::rd_kafka_message_t,
    /// 0 until [`Messages::measure_headers`]; `None` if librdkafka cannot parse the headers.
    header_bytes: Option<usize>,
}

// SAFETY: a message is a piece of memory with counts that librdkafka changes atomically. Whoever has it alone may read it
// and let go of it on any thread, while its client lives; `Messages` sees to the latter.
unsafe impl Send for Message {}
// SAFETY: what is read through a shared reference was written before the message was handed out and changes no more.
// Headers are taken apart at the first look, hence `&mut` there.
unsafe impl Sync for Message {}

/// Returns the offset after the last record or transaction marker taken from a partition, and its leader epoch.
pub(crate) fn position<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    index: i32,
) -> (i64, Option<i32>) {
    let mut list = TopicPartitionList::with_capacity(1);
    list.add_partition(topic, index);
    // SAFETY: client and list are alive, and the list has one element.
    let (offset, epoch) = unsafe {
        rd::rd_kafka_position(client.native_ptr(), list.ptr());
        let element = (*list.ptr()).elems;
        ((*element).offset, rd::rd_kafka_topic_partition_get_leader_epoch(element))
    };
    (offset, (epoch >= 0).then_some(epoch))
}

impl Message {
    const fn new(pointer: *mut rd::rd_kafka_message_t) -> Self {
        Self { pointer, header_bytes: Some(0) }
    }

    fn raw(&self) -> &rd::rd_kafka_message_t {
        // SAFETY: never null (FanIn::take), and alive until drop.
        unsafe { &*self.pointer }
    }

    /// The error, when this is one.
    pub(crate) fn error(&self) -> Option<RDKafkaErrorCode> {
        let code = self.raw().err;
        (code != Code::RD_KAFKA_RESP_ERR_NO_ERROR).then(|| code.into())
    }

    /// Whether this is an error.
    pub(crate) fn is_error(&self) -> bool {
        self.raw().err != Code::RD_KAFKA_RESP_ERR_NO_ERROR
    }

    /// What an error message says in words.
    pub(crate) fn reason(&self) -> String {
        // SAFETY: the text lives as long as the message; null is tested.
        unsafe { text(rd::rd_kafka_message_errstr(self.pointer)) }
    }

    /// Name of the topic; absent in an error of the whole client.
    pub(crate) fn topic(&self) -> Option<&str> {
        let topic = self.raw().rkt;
        if topic.is_null() {
            return None;
        }
        // SAFETY: the message keeps its topic, and the topic its name, alive.
        unsafe { CStr::from_ptr(rd::rd_kafka_topic_name(topic)) }.to_str().ok()
    }

    /// Tells topics apart without reading the name. Valid only among messages that are alive together.
    pub(crate) fn topic_mark(&self) -> usize {
        self.raw().rkt as usize
    }

    pub(crate) fn index(&self) -> i32 {
        self.raw().partition
    }

    pub(crate) fn offset(&self) -> i64 {
        self.raw().offset
    }

    pub(crate) fn key(&self) -> Option<&[u8]> {
        // SAFETY: pointer and length come from the message, which outlives the slice.
        unsafe { slice(self.raw().key, self.raw().key_len) }
    }

    pub(crate) fn value(&self) -> Option<&[u8]> {
        // SAFETY: as above.
        unsafe { slice(self.raw().payload, self.raw().len) }
    }

    /// Whether this error says that the log was cut back. The client has one code for all offsets that it would reset,
    /// and ends the reason with the text of the cause.
    pub(crate) fn is_truncation(&self) -> bool {
        // SAFETY: the client's texts live as long as the process.
        let cause = unsafe { text(rd::rd_kafka_err2str(Code::RD_KAFKA_RESP_ERR__LOG_TRUNCATION)) };
        self.reason().contains(&cause)
    }

    /// Offset at which a truncated log diverges. librdkafka reports it only in the text of the error.
    pub(crate) fn divergence(&self) -> Option<i64> {
        let reason = self.reason();
        let (_, rest) = reason.split_once("broker end offset is ")?;
        rest.split(' ').next()?.parse().ok()
    }

    /// Epoch of the leader that appended this record, if the broker has leader epochs.
    pub(crate) fn leader_epoch(&self) -> Option<i32> {
        // SAFETY: the message is alive.
        let epoch = unsafe { rd::rd_kafka_message_leader_epoch(self.pointer) };
        (epoch >= 0).then_some(epoch)
    }

    /// Bytes of key and value.
    pub(crate) fn payload_bytes(&self) -> usize {
        let raw = self.raw();
        raw.key_len + raw.len
    }

    /// [`Record::size_bytes`] of its record.
    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Record>() + self.payload_bytes() + self.header_bytes.unwrap_or(0)
    }

    /// Milliseconds since 1970.
    pub(crate) fn timestamp_ms(&self) -> Option<i64> {
        let mut kind = rd::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
        // SAFETY: the message is alive, `kind` is written only.
        let timestamp_ms = unsafe { rd::rd_kafka_message_timestamp(self.pointer, &raw mut kind) };
        (kind != rd::rd_kafka_timestamp_type_t::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE
            && timestamp_ms >= 0)
            .then_some(timestamp_ms)
    }

    /// Returns the headers, which the message keeps, or `None` if it has none.
    fn parse_headers(&mut self) -> Result<Option<*mut rd::rd_kafka_headers_t>, Code> {
        let mut headers = ptr::null_mut();
        // SAFETY: the message is alive and keeps its headers.
        let code = unsafe { rd::rd_kafka_message_headers(self.pointer, &raw mut headers) };
        if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR && code != Code::RD_KAFKA_RESP_ERR__NOENT {
            return Err(code);
        }
        Ok((!headers.is_null()).then_some(headers))
    }

    /// Calls `each` with the name and value of every header, in order.
    fn headers(&mut self, mut each: impl FnMut(&str, Option<&[u8]>)) -> Result<(), Code> {
        let Some(headers) = self.parse_headers()? else { return Ok(()) };
        for position in 0.. {
            let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0_usize);
            // SAFETY: the headers are alive; the call writes all three on success and ends the loop otherwise.
            let code = unsafe {
                rd::rd_kafka_header_get_all(
                    headers,
                    position,
                    &raw mut name,
                    &raw mut value,
                    &raw mut size,
                )
            };
            if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
                break;
            }
            // SAFETY: name and value live as long as the headers.
            let (name, value) = unsafe { (CStr::from_ptr(name), slice(value.cast_mut(), size)) };
            each(&name.to_string_lossy(), value);
        }
        Ok(())
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        // SAFETY: ours (FanIn::take) and destroyed once.
        unsafe { rd::rd_kafka_message_destroy(self.pointer) };
    }
}

/// # Safety
///
/// `start` is null or points to `length` bytes that live for `'a`.
unsafe fn slice<'a>(start: *mut c_void, length: usize) -> Option<&'a [u8]> {
    // SAFETY: by the contract.
    (!start.is_null()).then(|| unsafe { std::slice::from_raw_parts(start.cast::<u8>(), length) })
}

/// # Safety
///
/// `start` is null or points to a text that ends with a zero.
unsafe fn text(start: *const c_char) -> String {
    if start.is_null() {
        return String::new();
    }
    // SAFETY: by the contract.
    unsafe { CStr::from_ptr(start) }.to_string_lossy().into_owned()
}

/// High watermark of a partition as the last fetch answered it; nothing before the first answer. Asks no broker.
pub(crate) fn cached_high<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    index: i32,
) -> Option<i64> {
    let topic = CString::new(topic).ok()?;
    let (mut low, mut high) = (-1_i64, -1_i64);
    // SAFETY: client and text are alive, the two numbers are written only.
    let code = unsafe {
        rd::rd_kafka_get_watermark_offsets(
            client.native_ptr(),
            topic.as_ptr(),
            index,
            &raw mut low,
            &raw mut high,
        )
    };
    (code == Code::RD_KAFKA_RESP_ERR_NO_ERROR && high >= 0).then_some(high)
}

/// The properties that [`set_fetch_limit`] can change in a running client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FetchLimit {
    WaitMs,
    Bytes,
}

impl FetchLimit {
    pub(crate) const fn property(self) -> &'static str {
        match self {
            Self::WaitMs => "fetch.wait.max.ms",
            Self::Bytes => "fetch.max.bytes",
        }
    }
}

/// Changes a limit for the fetch requests that the client sends from now on.
///
/// librdkafka has no call for this, and documents a client's configuration as read-only. The alternative is a new client,
/// which loses the connections and the responses in flight. Check `rdkafka_fetcher.c` before admitting another version.
pub(crate) fn set_fetch_limit<C: ClientContext>(
    client: &Client<C>,
    limit: FetchLimit,
    value: usize,
) {
    let texts = [limit.property().to_owned(), value.to_string()];
    let [name, value] = texts.map(|text| CString::new(text).expect("the text has no zero"));
    let mut message: [c_char; 256] = [0; 256];

    // SAFETY: client and texts are alive. For these properties, the call stores one aligned `int` and allocates nothing.
    // The brokers' threads only copy that `int` into each request and its timeout, so either value is valid for them.
    let result = unsafe {
        let config = rd::rd_kafka_conf(client.native_ptr()).cast_mut();
        rd::rd_kafka_conf_set(
            config,
            name.as_ptr(),
            value.as_ptr(),
            message.as_mut_ptr(),
            message.len(),
        )
    };
    assert_eq!(result, rd::rd_kafka_conf_res_t::RD_KAFKA_CONF_OK, "{name:?} can be {value:?}");
}

/// Whether a consumer without a group has events to serve.
pub(crate) fn has_events<C: ClientContext>(client: &Client<C>) -> bool {
    // SAFETY: the client is alive.
    unsafe { rd::rd_kafka_outq_len(client.native_ptr()) > 0 }
}

/// Gives an OAuth token to a client whose refresh events are not served.
pub(crate) fn set_token<C: ClientContext>(
    client: &Client<C>,
    token: OAuthToken,
) -> Result<(), BoxError> {
    let (value, principal) = (CString::new(token.token)?, CString::new(token.principal_name)?);
    let mut message: [c_char; 256] = [0; 256];
    // SAFETY: client and strings are alive during the call, which copies them and terminates `message` with a zero.
    unsafe {
        let code = rd::rd_kafka_oauthbearer_set_token(
            client.native_ptr(),
            value.as_ptr(),
            token.lifetime_ms,
            principal.as_ptr(),
            ptr::null_mut(),
            0,
            message.as_mut_ptr(),
            message.len(),
        );
        if code == Code::RD_KAFKA_RESP_ERR_NO_ERROR {
            Ok(())
        } else {
            Err(text(message.as_ptr()).into())
        }
    }
}

/// A mock cluster that may be used from any thread.
pub(crate) struct SharedMock(pub(crate) MockCluster<'static, DefaultProducerContext>);

// SAFETY: each call on a mock cluster is handed to the cluster's own thread or takes its lock; the list of brokers is
// fixed when it is made; it may be destroyed from any thread.
unsafe impl Send for SharedMock {}
// SAFETY: as above.
unsafe impl Sync for SharedMock {}

/// Makes the client fail for good, as a broker's fatal answer would.
#[cfg(test)]
pub(crate) fn break_client<C: ClientContext>(client: &Client<C>) {
    // SAFETY: client and text are alive during the call.
    unsafe {
        rd::rd_kafka_test_fatal_error(
            client.native_ptr(),
            Code::RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID,
            c"injected".as_ptr(),
        )
    };
}
