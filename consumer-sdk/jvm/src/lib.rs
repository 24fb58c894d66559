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

use crate::wire::{Reader, Writer};

/// Performs an operation. The numbers are the ordinals of `Native.Operation`, and `id` names a task, a call or a pool.
fn perform(operation: i32, id: i64, request: &mut Reader<'_>, response: &mut Writer) -> Result<()> {
    match operation {
        0 => response.text(env!("CARGO_PKG_VERSION")),
        1 => response.list(&settings::names(), |response, name| response.text(name)),
        2 => response.long(task::add(plan::start(id.cast_unsigned(), request)?)),
        3 => task::take(id, response)?,
        4 => task::stop(id),
        5 => task::release(id),
        6 => task::write_status(id, response),
        7 => call::respond(id, request),
        8 => call::abandon(id),
        9 => response.flag(call::is_imposed(id, request)),
        10 => call::note_callback(id),
        11 => call::classify(request, response),
        12 => response.text(&render_metrics()),
        13 => {
            let group = request.text();
            response.text(&record::read_output(request).to_sql(&group));
        }
        14 => write_json_parts(request.bytes().unwrap_or_default(), response),
        15 => call::note_pending_callbacks(id, request),
        16 => call::note_failed_callback(id),
        17 => response.flag(call::is_outage(request)),
        _ => bail!("unknown operation {operation}"),
    }
    Ok(())
}

/// Writes the reason for a rejection, or else the size of the prefix and the payload of an envelope.
fn write_json_parts(record: &[u8], response: &mut Writer) {
    let parts = json_parts(record);
    response.optional_text(parts.as_ref().err().copied());

    if let Ok((json, payload)) = parts {
        response.count(record.len() - json.len());
        response.optional_text(payload.as_deref());
    }
}
