//! What a session derives from the window of a partition whose records finish out of order.

use tenure_model::NextOffset;
use tenure_proto::v1;

use crate::report::{BlockCause, BlockedRecord, WindowState};
use crate::session::wire;

/// Where the offset would be if the records had finished in order.
pub(super) const fn progress(window: &WindowState) -> u64 {
    window.offset.get().saturating_add(window.finished_count)
}

/// Whether it shows nothing that the offsets of a heartbeat do not.
pub(super) const fn is_empty(window: &WindowState) -> bool {
    window.finished_count == 0 && window.unfinished_count == 0
}

/// Whether it has room, and its records are paused or wait behind a paused one.
pub(super) fn only_waits(window: &WindowState) -> bool {
    let Some(blocked) = &window.blocked else { return false };
    if window.is_full || !matches!(blocked.cause, BlockCause::Paused(_)) {
        return false;
    }

    // Only the queue of the oldest blocked key is known. The rest is taken to wait behind the other blocked keys, unless
    // no record has overtaken: `before` steps without parallel keys commit in order, so one pause stalls them all.
    let known_count = blocked.blocked_count.saturating_add(blocked.waiting_count);
    window.unfinished_count <= known_count
        || (blocked.blocked_count > 1 && window.finished_count > 0)
}

/// What remains of it after its run has ended: the finished records beyond `committed`.
pub(super) fn remainder(
    window: &WindowState,
    committed: Option<NextOffset>,
) -> Option<WindowState> {
    (window.finished_count > 0 && committed == Some(window.offset)).then_some(WindowState {
        unfinished_count: 0,
        is_full: false,
        blocked: None,
        ..*window
    })
}

pub(super) fn to_wire(window: &WindowState) -> v1::Window {
    v1::Window {
        offset: window.offset.get(),
        finished_count: window.finished_count,
        finished_end: window.finished_end.get(),
        unfinished_count: window.unfinished_count,
        is_full: window.is_full,
        only_waits: only_waits(window),
        blocked: window.blocked.as_ref().map(blocked_to_wire),
    }
}

fn blocked_to_wire(blocked: &BlockedRecord) -> v1::BlockedRecord {
    let (cause, reason) = match &blocked.cause {
        BlockCause::Slow => (v1::BlockCause::Slow, ""),
        BlockCause::Paused(reason) => (v1::BlockCause::Paused, reason.as_str()),
        BlockCause::Failed(error) => (v1::BlockCause::Failed, error.as_str()),
    };
    v1::BlockedRecord {
        offset: blocked.offset.get(),
        cause: cause.into(),
        reason: wire::error_text(reason.to_owned()),
        age_ms: u64::try_from(blocked.age.as_millis()).unwrap_or(u64::MAX),
        waiting_count: blocked.waiting_count,
        blocked_count: blocked.blocked_count,
    }
}
