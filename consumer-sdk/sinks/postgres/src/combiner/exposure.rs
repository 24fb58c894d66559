//! Reports the transactions that a handler has ended without returning an error.

use tenure_sdk::sink::SinkError;

use super::Part;
use crate::statements::Watch;

/// What is known, before its commit, about writes that may have escaped from a transaction.
#[derive(Clone, Copy)]
pub(super) struct Exposure {
    pub(super) is_protected: bool,
    has_ended: bool,
}

impl Exposure {
    pub(super) fn of(watch: Option<&Watch>) -> Self {
        Self {
            is_protected: watch.is_some_and(|watch| watch.is_protected),
            has_ended: watch.is_some_and(Watch::has_ended),
        }
    }

    pub(super) fn report<T>(self, committed: &Result<(), SinkError>, parts: &[&Part<T>]) {
        let has_ended =
            self.has_ended || committed.as_ref().is_err_and(SinkError::is_ended_by_handler);
        if has_ended && !self.is_protected {
            (parts[0].on_unfenced)(&Vec::from_iter(parts.iter().map(|part| &part.data)));
        }
    }
}
