//! Counts the tasks that are in some state.

use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
pub(crate) struct Gauge {
    current: AtomicUsize,
}

/// Counts until it is dropped.
pub(crate) struct Entered<'a>(&'a Gauge);

impl Gauge {
    pub(crate) fn enter(&self) -> Entered<'_> {
        self.current.fetch_add(1, Ordering::Relaxed);
        Entered(self)
    }

    pub(crate) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.0.current.fetch_sub(1, Ordering::Relaxed);
    }
}
