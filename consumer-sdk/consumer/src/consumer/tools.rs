//! What one step of a grant leaves for the next.

use futures::future::{BoxFuture, Shared};
use tenure_model::NextOffset;

use super::buffer::Buffer;
use super::home::AnyWriter;
use super::hook::AcquireStep;
use super::prepare::{Early, Loaded, ReadEarly, Task};
use crate::partition::PendingReset;
use crate::sink::Verified;
use crate::source::{Record, RecordStream};

/// The source has closed the partition.
pub(super) type Closed = Shared<BoxFuture<'static, ()>>;

/// What the steps hand on to each other.
#[derive(Default)]
pub(super) struct Tools {
    /// Loaded for the handler before the partition was owned.
    pub(super) state: Option<Task<Result<Loaded, String>>>,
    /// Read before the partition was owned.
    pub(super) ahead: Option<ReadEarly>,
    pub(super) writer: Option<Box<dyn AnyWriter>>,
    pub(super) verified: Option<Verified>,
    /// What an operator wants done with the offset first.
    pub(super) reset: Option<PendingReset>,
    /// The home's offset before that.
    pub(super) offset_read: Option<NextOffset>,
    /// The record that the reset skips, if this owner has fetched it.
    pub(super) skipped: Option<Box<Record>>,
    pub(super) stream: Option<RecordStream>,
    /// Taken from the stream already.
    pub(super) buffer: Buffer,
    /// To be waited for before the partition is opened anew.
    pub(super) closed: Option<Closed>,
    pub(super) hooked: Option<AcquireStep>,
}

impl Tools {
    pub(super) fn of(early: Option<Early>) -> Self {
        let (state, ahead) = early.map(|early| (early.state, early.ahead)).unzip();
        Self { state: state.flatten(), ahead, ..Self::default() }
    }

    pub(super) fn writer(&mut self) -> &mut dyn AnyWriter {
        &mut **self.writer.as_mut().expect("the home is registered at before it is used")
    }
}
