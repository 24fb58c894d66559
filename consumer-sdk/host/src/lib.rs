//! Runs a Tenure service whose handlers and database driver are in another language.
//!
//! Rust never calls that language. It queues each [`Call`] and makes a socket readable. The language takes the call, runs
//! it on its *lane* and responds. A lane is one thread or task with at most one database connection.

#![warn(missing_docs)]

mod call;
mod class;
mod host;
mod lanes;
mod lock;
pub mod log;
mod login;
mod mailbox;
mod pool;
mod postgres;
mod route;
mod service;
mod sqlite;
mod stall;

pub use call::{Call, Command, Failure, Reply};
pub use host::{Host, Outcome};
pub use lock::Lock;
pub use login::read_login;
pub use mailbox::Inbox;
pub use pool::share_of_pool;
pub use service::{Plan, Store, Task};
pub use tenure_sink_postgres::statements::check_locks;
pub use tenure_sink_postgres::{PostgresUrl, closed, script, tables};
