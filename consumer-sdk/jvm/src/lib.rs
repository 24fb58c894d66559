//! The native method of `tenure.Native`, which converts between `tenure-host` and Java.
//!
//! Requests and responses are byte arrays in the format of [`wire`]. Rust never calls Java, and none of its threads
//! attaches to the JVM.

mod call;
mod jni;
mod plan;
mod record;
mod settings;
mod task;
mod wire;

use anyhow::{Result, bail};
use tenure::backend::{json_parts, render_metrics};
use tenure::sdk::repeats;
use tenure_host::script::{self, Effect};

use crate::wire::{Reader, Writer};

/// The ordinals of `Native.Operation`.
mod operation {
    pub(super) const VERSION: i32 = 0;
    pub(super) const SETTING_NAMES: i32 = 1;
    pub(super) const START: i32 = 2;
    pub(super) const TAKE: i32 = 3;
    pub(super) const STOP: i32 = 4;
    pub(super) const RELEASE: i32 = 5;
    pub(super) const STATUS: i32 = 6;
    pub(super) const RESPOND: i32 = 7;
    pub(super) const ABANDON: i32 = 8;
    pub(super) const IS_IMPOSED: i32 = 9;
    pub(super) const NOTE_CALLBACK: i32 = 10;
    pub(super) const CLASSIFY: i32 = 11;
    pub(super) const METRICS: i32 = 12;
    pub(super) const PUBLISH_SQL: i32 = 13;
    pub(super) const JSON_PARTS: i32 = 14;
    pub(super) const NOTE_PENDING_CALLBACKS: i32 = 15;
    pub(super) const NOTE_FAILED_CALLBACK: i32 = 16;
    pub(super) const IS_OUTAGE: i32 = 17;
    pub(super) const SCAN_SCRIPT: i32 = 18;
    pub(super) const IS_NEW_FAILURE: i32 = 19;
    pub(super) const IS_NEW_TRACEBACK: i32 = 20;
    pub(super) const NOTE_UNFENCED: i32 = 21;
    pub(super) const NOTE_ABSORBED: i32 = 22;
    pub(super) const START_CALL: i32 = 23;
}

/// Performs an operation on the task, call or pool `id`.
fn perform(operation: i32, id: i64, request: &mut Reader<'_>, response: &mut Writer) -> Result<()> {
    match operation {
        operation::VERSION => response.text(env!("CARGO_PKG_VERSION")),
        operation::SETTING_NAMES => {
            response.list(&settings::names(), |response, name| response.text(name))
        }
        operation::START => response.long(task::add(plan::start(id.cast_unsigned(), request)?)),
        operation::TAKE => task::take(id, response)?,
        operation::STOP => task::stop(id),
        operation::RELEASE => task::release(id),
        operation::STATUS => task::write_status(id, response),
        operation::RESPOND => call::respond(id, request, response),
        operation::ABANDON => call::abandon(id),
        operation::START_CALL => call::start_call(id, response),
        operation::IS_IMPOSED => response.flag(call::is_imposed(id, request)),
        operation::NOTE_CALLBACK => call::note_callback(id),
        operation::CLASSIFY => call::classify(request, response),
        operation::METRICS => response.text(&render_metrics()),
        operation::PUBLISH_SQL => {
            let group = request.text();
            response.text(&record::read_output(request).to_sql(&group));
        }
        operation::JSON_PARTS => write_json_parts(request.bytes().unwrap_or_default(), response),
        operation::NOTE_PENDING_CALLBACKS => call::note_pending_callbacks(id, request),
        operation::NOTE_FAILED_CALLBACK => call::note_failed_callback(id),
        operation::NOTE_UNFENCED => call::note_unfenced(id, request),
        operation::NOTE_ABSORBED => call::note_absorbed(id, request),
        operation::IS_OUTAGE => response.flag(call::is_outage(request)),
        operation::SCAN_SCRIPT => scan_script(&request.text(), response),
        operation::IS_NEW_FAILURE => {
            let (group, message) = request.pair();
            response.flag(repeats::is_new(&group, &message, &request.text()));
        }
        operation::IS_NEW_TRACEBACK => {
            let (group, frames) = request.pair();
            response.flag(repeats::is_new_traceback(&group, &frames));
        }
        _ => bail!("unknown operation {operation}"),
    }
    Ok(())
}

/// Writes why a lock of a handler's script is refused. Unless the script keeps its transaction, adds whether it ends with a
/// plain rollback.
fn scan_script(sql: &str, response: &mut Writer) {
    response.optional_text(tenure_host::check_locks(sql).err());

    match script::effect(sql) {
        Effect::Keeps => {}
        Effect::RollsBack => response.flag(true),
        Effect::RollsBackAndContinues | Effect::Commits => response.flag(false),
    }
}

/// Writes the reason for a rejection, or else the size of the prefix and the payload and times of an envelope.
fn write_json_parts(record: &[u8], response: &mut Writer) {
    let parts = json_parts(record);
    response.optional_text(parts.as_ref().err().copied());

    if let Ok((json, payload)) = parts {
        response.count(record.len() - json.len());
        response.optional_text(payload.as_ref().map(|payload| payload.json.as_str()));

        let times = payload.map(|payload| payload.times).unwrap_or_default();
        response.list(times.values(), |response, time| {
            response.text(&time.pointer);
            response.text(&time.literal);
            response.optional_text(time.civil.as_deref());
            response.optional_text(time.absolute.as_deref());
        });
    }
}
