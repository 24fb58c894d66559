//! What keeps a grant from making progress.

use tenure_model::NextOffset;

/// What keeps a grant from making progress. It lasts through retries, until the handler gets past it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// What is at fault.
    pub kind: FaultKind,
    /// The cause, for operators.
    pub message: String,
}

/// What is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultKind {
    /// A sink is unavailable or misconfigured.
    Sink,
    /// The write of one record keeps failing with an error that an outage could cause too.
    SinkAt {
        /// That record.
        record: NextOffset,
    },
    /// The source is unavailable or misconfigured.
    Source,
    /// The handler failed, or a sink rejected its data.
    Handler {
        /// The one record that fails, once all records before it are committed.
        record: Option<NextOffset>,
    },
    /// The log was truncated below the committed offset.
    LogDiverged {
        /// The first offset that differs, or the end of the log.
        at: Option<NextOffset>,
    },
}

impl FaultKind {
    /// A fault of this kind.
    #[must_use]
    pub fn with(self, message: impl Into<String>) -> Fault {
        Fault { kind: self, message: message.into() }
    }
}
