//! The hook that runs before each step of an acquire.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::grant::Grant;
use crate::partition::Step;

/// Step of an acquire, before which the hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AcquireStep {
    /// Before the epoch is registered at the first sink.
    Register,
    /// Registered at every sink; before the grant is verified.
    Verify,
    /// Verified; before the resume point is read.
    Resume,
    /// Before the first record is read.
    Open,
}

impl AcquireStep {
    /// The one that begins with a step of the partition's machine.
    pub(super) const fn of(step: &Step) -> Option<Self> {
        match step {
            Step::Register { .. } => Some(Self::Register),
            Step::Verify => Some(Self::Verify),
            Step::ReadOffset => Some(Self::Resume),
            Step::Open { .. } => Some(Self::Open),
            Step::FindStart
            | Step::SetOffset { .. }
            | Step::FindReset { .. }
            | Step::NoteReset { .. }
            | Step::FinishReset { .. }
            | Step::Resolve { .. }
            | Step::Run(_)
            | Step::Settle
            | Step::DeadLetter(_) => None,
        }
    }
}

/// Runs before each step of each acquire. The acquire waits for it, within its deadline.
pub(crate) type AcquireHook =
    Arc<dyn Fn(AcquireStep, Grant) -> BoxFuture<'static, ()> + Send + Sync>;
