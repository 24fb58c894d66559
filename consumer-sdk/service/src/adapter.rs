//! Gives handlers the transactions of any PostgreSQL library, from the application's pool.
//!
//! A handler takes `&mut Tx<Pool>`, and [`Service::sink`](crate::Service::sink) takes the pool. Tenure runs its other
//! statements on two connections of its own to `DATABASE_URL`, which must have the pool's database and schema.
//!
//! | Feature | Pool | [`Tx`] dereferences to |
//! |---|---|---|
//! | `sqlx-0_8`, `sqlx-0_9` | `PgPool` | `PgTransaction` |
//! | `sea-orm-2` | `DatabaseConnection` | `DatabaseTransaction` |
//! | `diesel-async-0_10` | deadpool's or bb8's `Pool<AsyncPgConnection>` | `AsyncPgConnection` |
//!
//! # Errors of a handler's statements
//!
//! Tenure sees only the error that a handler returns. So return a deadlock or a serialization failure, even from a nested
//! transaction. Also return the error of a nested `begin`, after which sqlx and SeaORM have left the fenced transaction.
//!
//! `anyhow` and transparent wrappers hide the SQLSTATE of Diesel's errors. Tenure still recognizes violated constraints,
//! and invalid values by their English messages. It retries all others, unless [`reject`](crate::reject) gets Diesel's
//! error itself.
//!
//! # Another library
//!
//! Implement [`Adapter`] for a struct around its pool, and test it with [`AdapterCheck`](crate::testing::AdapterCheck):
//!
//! ```no_run
#![doc = include_str!("adapter/example.rs")]
//! ```

mod driver;
mod transaction;

#[cfg(feature = "diesel-async-0_10")]
#[doc(inline)]
pub use tenure_adapter::DeadpoolTransaction;
#[doc(inline)]
pub use tenure_adapter::{Adapter, ServerError};
pub use tenure_sdk::sink::{BoxError, ErrorClass};

pub(crate) use self::driver::PoolDriver;
pub use self::transaction::Tx;
