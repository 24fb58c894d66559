//! Statements that release 28246fe exported. They remain valid for the fence table; the sink does not use them.

/// Replaces the epoch of a locked fence: displaced epoch, epoch, holder, resource.
#[deprecated = "use `REGISTER`"]
pub const RAISE: &str = "\
UPDATE tenure_fence SET displaced = ?, epoch = ?, holder = ? WHERE resource = ?";

/// Sets the first offset: offset, resource, epoch.
#[deprecated = "use `MOVE`"]
pub const INITIALISE: &str = "\
UPDATE tenure_fence SET next_offset = ? WHERE resource = ? AND epoch = ? AND next_offset IS NULL";
