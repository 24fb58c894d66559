//! Competition for the processors.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{hint, thread};

/// One spinning thread for each processor. They end when this is dropped.
#[derive(Debug)]
pub struct BusyLoops {
    is_stopped: Arc<AtomicBool>,
    count: usize,
}

impl BusyLoops {
    /// Starts the threads.
    #[must_use]
    pub fn start() -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let count = thread::available_parallelism().map_or(1, NonZeroUsize::get);

        for _ in 0..count {
            let is_stopped = Arc::clone(&is_stopped);
            thread::spawn(move || {
                while !is_stopped.load(Ordering::Relaxed) {
                    hint::spin_loop();
                }
            });
        }
        Self { is_stopped, count }
    }

    /// The number of threads.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }
}

impl Drop for BusyLoops {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}
