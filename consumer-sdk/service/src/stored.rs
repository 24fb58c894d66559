//! Dead letters and deferred records, which the service keeps in its database.

pub(crate) mod deferred;
pub(crate) mod deferred_table;
pub(crate) mod letter_table;
pub(crate) mod retried;

/// A row is overdue once it has been due for this long.
pub(crate) const OVERDUE_MS: u32 = 60_000;
