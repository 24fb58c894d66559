//! Decides whether a failed transaction is the fault of its records. Performs no I/O.

/// What is known about a transaction that has rolled back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    /// The database, or another sink, was unavailable or misconfigured.
    pub(super) is_outage: bool,
    pub(super) progress: Progress,
    /// Its records come from a table instead of the topic.
    pub(super) is_stored: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// None of its records needs a handler.
    NoHandler,
    BeforeFence,
    /// The fence was locked, so a handler may have run.
    AfterFence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// The error decides the fate of one of the records, if it is one that gives a fate.
    Record,
    /// The records are retried in small transactions, because one of them may have caused the outage.
    Suspects,
    /// An operator has changed the stored records since they were read.
    Operator,
    /// The partition restarts.
    Environment,
}

/// | Progress | Outage | Stored | Blame | Example |
/// |---|---|---|---|---|
/// | No handler | No | Yes | Operator | A letter was discarded during its retry |
/// | No handler | Otherwise | | Environment | A dead letter cannot be inserted |
/// | Before the fence | Yes | | Environment | The pool has no connection |
/// | After the fence | Yes | No | Suspects | A statement has timed out |
/// | After the fence | Yes | Yes | Record | The same; its partition must not wait for it |
/// | Otherwise | No | | Record | The handler has rejected it |
pub(super) const fn blame(facts: Facts) -> Blame {
    match (facts.progress, facts.is_outage, facts.is_stored) {
        (Progress::NoHandler, false, true) => Blame::Operator,
        (Progress::NoHandler, ..) | (Progress::BeforeFence, true, _) => Blame::Environment,
        (Progress::AfterFence, true, false) => Blame::Suspects,
        (Progress::AfterFence, true, true) | (_, false, _) => Blame::Record,
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{AfterFence, BeforeFence, NoHandler};
    use super::*;

    #[test]
    fn outage_counts_against_a_record_only_after_the_fence_was_locked() {
        for (progress, is_outage, is_stored, expected) in [
            (NoHandler, false, true, Blame::Operator),
            (NoHandler, false, false, Blame::Environment),
            (NoHandler, true, true, Blame::Environment),
            (BeforeFence, true, true, Blame::Environment),
            (BeforeFence, true, false, Blame::Environment),
            (AfterFence, true, false, Blame::Suspects),
            (AfterFence, true, true, Blame::Record),
            (AfterFence, false, false, Blame::Record),
        ] {
            let facts = Facts { is_outage, progress, is_stored };
            assert_eq!(blame(facts), expected, "{facts:?}");
        }
    }
}
