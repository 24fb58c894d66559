//! Responses of SQL databases in text format, for every dialect and driver. Not part of the public API.

use tenure_model::{FenceRow, NextOffset};

use super::{SinkError, StoredLeaderEpoch};

/// The values of one row; empty if there is no row.
pub type Columns = Vec<Option<String>>;

/// The rows of all statements in a response.
pub type Rows = Vec<Columns>;

/// Returns a value; `None` for `NULL` or a missing column.
#[must_use]
pub fn text(columns: &Columns, at: usize) -> Option<&str> {
    columns.get(at)?.as_deref()
}

/// Decodes a row of the fence table.
///
/// # Errors
///
/// [`SinkError::Misconfigured`] if a value is invalid.
pub fn fence_row(columns: &Columns) -> Result<Option<FenceRow>, SinkError> {
    if columns.is_empty() {
        return Ok(None);
    }
    Ok(Some(FenceRow::from_texts(std::array::from_fn(|at| text(columns, at)))?))
}

/// Decodes the offset and the epoch of a row of the leader epoch table.
#[must_use]
pub fn leader_epoch(columns: &Columns) -> StoredLeaderEpoch {
    let next_offset = text(columns, 0).and_then(|text| NextOffset::new(text.parse().ok()?).ok());
    let leader_epoch = text(columns, 1).and_then(|text| text.parse().ok());

    match next_offset.zip(leader_epoch) {
        Some((next_offset, leader_epoch)) => StoredLeaderEpoch::At { next_offset, leader_epoch },
        None => StoredLeaderEpoch::Absent,
    }
}
