//! Read-only responses, computed from the state and the members' heartbeats. No IO and no clock.

mod crashes;
pub(crate) mod describe;
mod diagnosis;
pub(crate) mod dry_run;
mod findings;
pub(crate) mod heard;
pub(crate) mod history;
pub(crate) mod lag;
pub(crate) mod operations;
pub(crate) mod pages;
pub(crate) mod progress;
pub(crate) mod records;
pub(crate) mod retry;
pub(crate) mod search;
pub(crate) mod verify;
mod wire;
