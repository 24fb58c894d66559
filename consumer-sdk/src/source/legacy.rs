//! Deprecated names from release 28246fe.

#![allow(deprecated, reason = "these items refer to each other")]

use std::sync::Arc;

use super::payload::{BufferOwner, Payload};

/// Owns the buffers that payloads refer to.
#[deprecated = "implement `BufferOwner`"]
pub trait Lender: Send + Sync + 'static {
    /// Returns the buffer at `place`.
    fn lend(&self, place: usize) -> &[u8];
}

struct Lent(Arc<dyn Lender>);

impl BufferOwner for Lent {
    fn buffer(&self, place: usize) -> &[u8] {
        self.0.lend(place)
    }
}

impl Payload {
    /// Refers to a buffer of `lender`.
    #[deprecated = "use `shared`"]
    #[must_use]
    pub fn lent(lender: Arc<dyn Lender>, place: usize) -> Self {
        Self::shared(Arc::new(Lent(lender)), place)
    }

    /// Whether the payload refers to a shared buffer.
    #[deprecated = "use `is_shared`"]
    #[must_use]
    pub fn is_lent(&self) -> bool {
        self.is_shared()
    }
}
