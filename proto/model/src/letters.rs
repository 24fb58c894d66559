//! What services, nodes and the CLI agree on about stored dead letters.

/// Follows the group's name in the row of a record that an operator has skipped.
///
/// No group's name has a slash, so no release retries such a row with the group's other letters. With the longest name, it
/// still fits MySQL's column.
pub const SKIPPED_SUFFIX: &str = "/skip";
