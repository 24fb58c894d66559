//! The tables that a service needs in addition to the fence table. Each script is idempotent.

/// Creates `tenure_dead_letter`.
pub const DEAD_LETTERS: &str = include_str!("tables/dead_letters.sql");

/// Creates `tenure_deferred`, for records that are retried later, and includes [`RETRIED`].
pub const DEFERRED: &str =
    concat!(include_str!("tables/deferred.sql"), "\n", include_str!("tables/retried.sql"));

/// Creates `tenure_retried`, in which a service notes the deferred records that it has handled.
pub const RETRIED: &str = include_str!("tables/retried.sql");

/// Creates `tenure_schema`, in which a service records the scripts that it has applied.
pub const SCHEMA: &str = include_str!("tables/schema.sql");

/// Creates `tenure_outbox` and the functions that publish into it.
pub const OUTBOX: &str =
    concat!(include_str!("tables/outbox.sql"), "\n", include_str!("tables/outbox_functions.sql"));

/// The part of [`OUTBOX`] that upgrades an existing outbox. It does not lock `tenure_outbox`.
#[doc(hidden)]
pub const OUTBOX_UPGRADE: &str = include_str!("tables/outbox_functions.sql");
