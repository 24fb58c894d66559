//! Offset resets in words: their targets, and the records that they skip or repeat.

use std::fmt;

use serde_json::{Value, json};
use tenure_model::OffsetTarget;
use tenure_proto::convert::offset_target;
use tenure_proto::v1;

use crate::render::{count, time};

/// A target with its time in ISO form. The `Display` text of [`OffsetTarget`] is replicated state and cannot change.
pub(crate) fn target_text(to: OffsetTarget) -> String {
    match to {
        OffsetTarget::Since(since) => time(since.0),
        OffsetTarget::Past(record) => format!("the record after {record}"),
        OffsetTarget::At(offset) | OffsetTarget::BackTo(offset) => offset.to_string(),
        OffsetTarget::Earliest | OffsetTarget::Latest => to.to_string(),
    }
}

/// `120 to 80`, or the target of a pending reset.
pub(crate) fn reset_state(reset: &v1::OffsetReset) -> String {
    if let Some(shift) = reset.shift.filter(|_| !reset.done) {
        return format!("pending: by {shift:+}");
    }

    match reset.found.filter(|_| reset.done) {
        Some(v1::OffsetMove { from: Some(from), to }) => format!("{from} to {to}"),
        Some(v1::OffsetMove { from: None, to }) => format!("none to {to}"),
        None => match offset_target("to", &reset.to.unwrap_or_default()) {
            Ok(to) => format!("pending: to {}", target_text(to)),
            Err(_) => "pending".to_owned(),
        },
    }
}

/// The records that one partition skips or repeats, as a table cell.
pub(crate) fn effect_cell(from: Option<u64>, to: Option<u64>) -> String {
    match from.zip(to) {
        None => "?".to_owned(),
        Some((from, to)) if to < from => format!("{} reprocessed", from - to),
        Some((from, to)) if to > from => format!("{} skipped", to - from),
        Some(_) => "-".to_owned(),
    }
}

/// The records that a reset skips or repeats, counted by their offsets.
#[derive(Default)]
pub(crate) struct Effect {
    skipped: u64,
    reprocessed: u64,
    known: usize,
    unknown: usize,
}

impl Effect {
    /// Sums the old and new offsets of partitions.
    pub(crate) fn of(moves: impl Iterator<Item = (Option<u64>, Option<u64>)>) -> Self {
        let mut sum = Self::default();
        for offsets in moves {
            let (Some(from), Some(to)) = offsets else {
                sum.unknown += 1;
                continue;
            };
            sum.known += 1;
            sum.skipped = sum.skipped.saturating_add(to.saturating_sub(from));
            sum.reprocessed = sum.reprocessed.saturating_add(from.saturating_sub(to));
        }
        sum
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "skipped": (self.known > 0).then_some(self.skipped),
            "reprocessed": (self.known > 0).then_some(self.reprocessed),
            "unknown_partitions": self.unknown,
        })
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.known == 0 {
            return f.write_str("the number of skipped or reprocessed records is unknown");
        }

        write!(
            f,
            "the reset skips {} and reprocesses {}",
            count(self.skipped, "record"),
            self.reprocessed
        )?;
        if self.unknown > 0 {
            write!(f, "; unknown for {}", count(self.unknown, "partition"))?;
        }
        Ok(())
    }
}
