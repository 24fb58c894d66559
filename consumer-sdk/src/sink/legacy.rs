//! Deprecated names from release 28246fe.

use tenure_model::{Epoch, FenceRow};

use super::SinkError;

/// Reads an epoch from a database column.
///
/// # Errors
///
/// [`SinkError::Misconfigured`] if the value is not an epoch.
#[deprecated = "use `FenceRow::from_columns`"]
pub fn epoch_from_column(value: i64) -> Result<Epoch, SinkError> {
    Ok(FenceRow::from_columns(value, String::new(), None, 0, None)?.epoch)
}

/// Converts an epoch for a database column.
#[deprecated = "use `Epoch::signed`"]
#[must_use]
pub const fn epoch_to_column(epoch: Epoch) -> i64 {
    epoch.signed()
}
