//! Offset resets in words: their targets, and the records that they skip or repeat.

use std::fmt;

use serde_json::{Value, json};
use tenure_model::OffsetTarget;
use tenure_proto::convert::offset_target;
use tenure_proto::v1;

use crate::render::{complain, count, time};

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

/// What a reset does to one partition.
#[derive(Clone, Copy, Default)]
pub(crate) struct Move {
    pub(crate) from: Option<u64>,
    pub(crate) to: Option<u64>,
    /// The records beyond the offset that parallel keys had finished, and that are processed again.
    pub(crate) repeated_count: u64,
}

impl Move {
    /// The skipped and the reprocessed records; `None` if an offset is unknown.
    fn counts(self) -> Option<(u64, u64)> {
        let (from, to) = self.from.zip(self.to)?;
        Some((to.saturating_sub(from), from.saturating_sub(to).saturating_add(self.repeated_count)))
    }

    /// The same as a table cell.
    pub(crate) fn cell(self) -> String {
        match self.counts() {
            None => "?".to_owned(),
            Some((0, 0)) => "-".to_owned(),
            Some((0, reprocessed)) => format!("{reprocessed} reprocessed"),
            Some((skipped, 0)) => format!("{skipped} skipped"),
            Some((skipped, reprocessed)) => format!("{skipped} skipped, {reprocessed} reprocessed"),
        }
    }
}

/// Warns that an export of `partitions` omits their finished records. Returns how many those are.
pub(crate) fn warn_of_finished<'a>(partitions: impl Iterator<Item = &'a v1::PartitionInfo>) -> u64 {
    let finished_count = partitions.map(|info| info.finished_count).fold(0, u64::saturating_add);
    if finished_count > 0 {
        complain(format_args!(
            "warning: parallel keys have finished {} beyond these offsets, which a consumer that starts at them repeats\n\
             next: to avoid that, fix or skip the records of blocked keys, and export after the owners have released their partitions",
            count(finished_count, "record")
        ));
    }
    finished_count
}

/// The records that a reset skips or repeats, counted by their offsets.
#[derive(Default)]
pub(crate) struct Effect {
    skipped: u64,
    reprocessed: u64,
    /// See [`Move::repeated_count`].
    repeated: u64,
    known: usize,
    unknown: usize,
}

impl Effect {
    /// Sums the old and new offsets of partitions.
    pub(crate) fn of(moves: impl Iterator<Item = Move>) -> Self {
        let mut sum = Self::default();
        for one in moves {
            sum.repeated = sum.repeated.saturating_add(one.repeated_count);
            let Some((skipped, reprocessed)) = one.counts() else {
                sum.unknown += 1;
                continue;
            };
            sum.known += 1;
            sum.skipped = sum.skipped.saturating_add(skipped);
            sum.reprocessed = sum.reprocessed.saturating_add(reprocessed);
        }
        sum
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "skipped": (self.known > 0).then_some(self.skipped),
            "reprocessed": (self.known > 0).then_some(self.reprocessed),
            "finished_beyond_offset": self.repeated,
            "unknown_partitions": self.unknown,
        })
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.known == 0 {
            f.write_str("the number of skipped or reprocessed records is unknown")?;
        } else {
            let skipped = count(self.skipped, "record");
            write!(
                f,
                "the reset skips {skipped} and reprocesses {}, counted by offsets",
                self.reprocessed
            )?;
            if self.unknown > 0 {
                write!(f, "; unknown for {}", count(self.unknown, "partition"))?;
            }
        }

        if self.repeated > 0 {
            let repeated = count(self.repeated, "record");
            write!(
                f,
                "; that includes {repeated} which parallel keys had finished beyond the offset"
            )?;
        }
        Ok(())
    }
}
