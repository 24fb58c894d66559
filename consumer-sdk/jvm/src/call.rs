//! The calls that wait for a response from Java, as in `Call.java`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure::backend::{Delivery, Entry, Value};
use tenure::sdk::sink::SinkError;
use tenure_host::{Call, Command, Failure, Reply};

use crate::record;
use crate::task::Released;
use crate::wire::{Reader, Writer};

static PENDING: Mutex<BTreeMap<i64, Pending>> = Mutex::new(BTreeMap::new());
static LAST_ID: AtomicI64 = AtomicI64::new(0);

struct Pending {
    call: Call,
    released: Released,
    /// The records of a handler.
    records: Vec<Weak<Delivery>>,
}

/// Stands for a decoded value or the result of a `before` step, which Java keeps until this is dropped.
struct Object {
    id: i64,
    released: Released,
}

impl Drop for Object {
    fn drop(&mut self) {
        self.released.lock().push(self.id);
    }
}

/// In the order of `Call.Kind`.
enum Kind {
    Run,
    Begin,
    Execute,
    Commit,
    RollBack,
    Close,
    Decode,
    Before,
    Handle,
    IsWaiting,
    Chain,
    RenewPool,
    ProcessId,
}

/// Writes a call, and keeps it for its response.
pub(crate) fn add(call: Call, released: &Released, out: &mut Writer) {
    add_as(LAST_ID.fetch_add(1, Ordering::Relaxed) + 1, call, released, out);
}

fn add_as(id: i64, mut call: Call, released: &Released, out: &mut Writer) {
    let mut prepared = None;
    let (kind, sql, route) = match &call.command {
        Command::Run(sql) => (Kind::Run, sql.as_str(), 0),
        Command::Begin(sql) => (Kind::Begin, sql.as_str(), 0),
        Command::Execute(sql) => (Kind::Execute, sql.as_str(), 0),
        Command::Commit(sql, _) => (Kind::Commit, sql.as_str(), 0),
        Command::Chain(link) => {
            let (sql, _) = prepared.insert((link.with_placeholders("?, ?, ?, ?"), &link.position));
            (Kind::Chain, sql.as_str(), 0)
        }
        Command::RollBack(_) => (Kind::RollBack, "", 0),
        Command::RenewPool => (Kind::RenewPool, "", 0),
        Command::ProcessId => (Kind::ProcessId, "", 0),
        Command::Close => (Kind::Close, "", 0),
        Command::Decode(route, _) => (Kind::Decode, "", *route),
        Command::Before(route, _) => (Kind::Before, "", *route),
        Command::Handle(route, _) => (Kind::Handle, "", *route),
        Command::IsWaiting => (Kind::IsWaiting, "", 0),
        Command::Flush => unreachable!("Java queues no writes"),
    };
    out.long(id);
    out.long(call.lane.cast_signed());
    out.int(kind as i32);
    out.text(sql);
    out.flag(prepared.is_some());
    if let Some((_, position)) = prepared {
        out.text(position.resource.as_str());
        out.long(position.epoch.signed());
        out.long(position.sequence.cast_signed());
        out.long(position.next.signed());
    }
    out.count(route);

    // A stalled handler must not keep the Kafka client's buffers, so the records are taken out of the call.
    let mut records = Vec::new();
    match std::mem::replace(&mut call.command, Command::Close) {
        Command::Decode(_, records) => out.list(records, |out, delivery| {
            record::write_delivery(&delivery, out);
            write_objects([None, None], out);
        }),
        Command::Before(_, entry) => out.list([entry], write_entry),
        Command::Handle(_, entries) => {
            records.extend(entries.iter().map(|entry| Arc::downgrade(&entry.record)));
            out.list(entries, write_entry);
        }
        other @ (Command::Run(_)
        | Command::Begin(_)
        | Command::Execute(_)
        | Command::Commit(..)
        | Command::Chain(_)
        | Command::Flush
        | Command::RollBack(_)
        | Command::RenewPool
        | Command::ProcessId
        | Command::Close
        | Command::IsWaiting) => {
            call.command = other;
            out.count(0);
        }
    }
    PENDING.lock().insert(id, Pending { call, released: Arc::clone(released), records });
}

/// Reads a failure, or else the fields of a [`Reply`]. Writes the lane's next call if that follows at once.
pub(crate) fn respond(id: i64, input: &mut Reader<'_>, out: &mut Writer) {
    let Some(Pending { call, released, .. }) = PENDING.lock().remove(&id) else { return };
    if input.flag() {
        return call.respond(Err(read_failure(input)));
    }

    let object = |input: &mut Reader<'_>| -> Value {
        Arc::new(Object { id: input.long(), released: Arc::clone(&released) })
    };
    let mut reply = Reply::default();
    reply.can_chain = input.flag();
    reply.rows = input.list(|input| input.list(Reader::optional_text));
    reply.value = input.flag().then(|| object(input));
    reply.decoded =
        input.list(|input| if input.flag() { Err(read_failure(input)) } else { Ok(object(input)) });

    // If the heap is full, Java cannot read the next call and fails the one that it knows. So both have one number.
    if let Some(next) = call.respond_and_continue(reply) {
        add_as(id, next, &released, out);
    }
}

/// Fails a call that has no response yet.
pub(crate) fn abandon(id: i64) {
    PENDING.lock().remove(&id);
}

/// Fails the calls of the task that `released` belongs to.
pub(crate) fn abandon_all(released: &Released) {
    PENDING.lock().retain(|_, pending| !Arc::ptr_eq(&pending.released, released));
}

/// Writes nothing if the call for the next message may start, so that Java allocates nothing.
pub(crate) fn start_call(id: i64, out: &mut Writer) {
    if !PENDING.lock().get(&id).is_some_and(|pending| pending.call.start_call()) {
        out.flag(false);
    }
}

pub(crate) fn is_imposed(id: i64, input: &mut Reader<'_>) -> bool {
    let sqlstate = input.text();
    PENDING.lock().get(&id).is_some_and(|pending| pending.call.is_imposed(&sqlstate))
}

pub(crate) fn note_callback(id: i64) {
    if let Some(Pending { call, .. }) = PENDING.lock().get(&id) {
        call.note_callback();
    }
}

pub(crate) fn note_pending_callbacks(id: i64, input: &mut Reader<'_>) {
    if let Some(Pending { call, .. }) = PENDING.lock().get(&id) {
        call.note_pending_callbacks(input.optional().unwrap_or(0));
    }
}

pub(crate) fn note_failed_callback(id: i64) {
    if let Some(Pending { call, .. }) = PENDING.lock().get(&id) {
        call.note_failed_callback();
    }
}

/// Reads the index of the first entry, and the number of entries.
pub(crate) fn note_unfenced(id: i64, input: &mut Reader<'_>) {
    let first: u32 = input.optional().unwrap_or(0);
    let count: u32 = input.optional().unwrap_or(0);
    if let Some(Pending { call, .. }) = PENDING.lock().get_mut(&id) {
        call.note_unfenced(first..first + count);
    }
}

/// Reads the idempotency key of a record, and its error.
pub(crate) fn note_absorbed(id: i64, input: &mut Reader<'_>) {
    let (key, error) = input.pair();
    let records = PENDING.lock().get(&id).map(|pending| pending.records.clone());

    let mut records = records.iter().flatten().filter_map(Weak::upgrade);
    if let Some(record) = records.find(|record| record.idempotency_key() == key) {
        record.note_absorbed(error);
    }
}

/// Reads the database errors behind an exception. Writes the index of the decisive one, and whether it is transient.
pub(crate) fn classify(input: &mut Reader<'_>, out: &mut Writer) {
    let causes = input.list(read_failure);
    let index = Failure::decisive(&causes);
    out.count(index);
    out.flag(causes[index].is_transient());
}

/// Whether a database error is not the fault of the data.
pub(crate) fn is_outage(input: &mut Reader<'_>) -> bool {
    SinkError::from(read_failure(input)).class().is_outage()
}

fn write_entry(out: &mut Writer, entry: Entry) {
    record::write_delivery(&entry.record, out);
    write_objects([Some(&entry.value), entry.before.as_ref()], out);
}

/// Java's numbers start at 1.
fn write_objects(values: [Option<&Value>; 2], out: &mut Writer) {
    for value in values {
        let object = value.and_then(|value| value.downcast_ref::<Object>());
        out.long(object.map_or(0, |object| object.id));
    }
}

fn read_failure(input: &mut Reader<'_>) -> Failure {
    let mut failure = Failure::default();
    failure.message = input.text();

    let decision = input.text();
    let delay = Duration::from_millis(input.long().unsigned_abs());
    failure.decide(&decision, delay);

    failure.code = input.optional_text();
    failure.detail = input.optional_text().map(Into::into);
    failure.routine = input.optional_text().map(Into::into);
    failure.is_pool_timeout = input.flag();
    failure
}
