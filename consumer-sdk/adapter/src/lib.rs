//! Transactions from the pool of another PostgreSQL library, for `tenure::adapter` and the sink for sqlx.
//!
//! Only the items that `tenure::adapter` exports are covered by the compatibility promises.

#![warn(missing_docs)]

#[cfg(feature = "diesel-async-0_10")]
mod diesel;
mod error;
mod library;
mod open;
#[cfg(feature = "sea-orm-2")]
mod sea_orm;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx;

#[cfg(feature = "diesel-async-0_10")]
pub use self::diesel::DeadpoolTransaction;
pub use self::error::{class_of, of_begin, of_call, sqlstate};
pub use self::library::{Adapter, ServerError};
pub use self::open::{Bounds, OpenTransaction};
