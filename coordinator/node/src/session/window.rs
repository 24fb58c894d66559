//! Reads the window in a heartbeat or a release.

use tenure_core::finished::Finished;
use tenure_model::limits::ERROR_TEXT_BYTES_MAX;
use tenure_proto::convert::{Malformed, at_most, next_offset};
use tenure_proto::v1;

use crate::leader::window::{BlockCause, BlockedRecord, Window};

pub(super) fn window(field: &'static str, wire: &v1::Window) -> Result<Window, Malformed> {
    let offset = next_offset(field, wire.offset)?;
    let end = next_offset(field, wire.finished_end)?.max(offset);
    let count = wire.finished_count.min(end.get() - offset.get());

    let blocked =
        wire.blocked.as_ref().map(|blocked| blocked_record(field, blocked)).transpose()?;
    let is_retried = blocked
        .as_ref()
        .is_some_and(|blocked| blocked.offset == offset && blocked.cause != BlockCause::Slow);

    Ok(Window {
        finished: Finished { offset, count, end, is_retried },
        unfinished_count: wire.unfinished_count,
        is_full: wire.is_full,
        only_waits: wire.only_waits,
        blocked,
    })
}

fn blocked_record(
    field: &'static str,
    wire: &v1::BlockedRecord,
) -> Result<BlockedRecord, Malformed> {
    at_most(field, wire.reason.len(), ERROR_TEXT_BYTES_MAX)?;
    Ok(BlockedRecord {
        offset: next_offset(field, wire.offset)?,
        cause: match wire.cause() {
            v1::BlockCause::Unspecified | v1::BlockCause::Slow => BlockCause::Slow,
            v1::BlockCause::Paused => BlockCause::Paused,
            v1::BlockCause::Failed => BlockCause::Failed,
        },
        reason: wire.reason.clone(),
        age_ms: wire.age_ms,
        waiting_count: wire.waiting_count,
        blocked_count: wire.blocked_count,
    })
}
