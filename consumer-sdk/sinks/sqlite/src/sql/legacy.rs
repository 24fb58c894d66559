//! Statements that release 28246fe exported. They remain valid for the fence table; the sink does not use them.

/// Sets the first offset: resource, epoch, offset.
#[deprecated = "use `MOVE`"]
pub const INITIALISE: &str = "\
UPDATE tenure_fence SET next_offset = ?3
WHERE resource = ?1 AND epoch = ?2 AND next_offset IS NULL";

/// Moves the offset.
#[deprecated = "use `MOVE`"]
pub const COMMIT: &str = super::MOVE;
