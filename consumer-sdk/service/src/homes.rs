//! The homes that a service can use.

pub(crate) mod combined;
pub(crate) mod coordinator;
#[cfg(feature = "mysql-own-tls")]
pub mod mysql;
#[cfg(feature = "postgres-own-tls")]
pub mod postgres;
#[cfg(feature = "postgres-sqlx-own-tls")]
pub mod postgres_sqlx;
#[cfg(feature = "sqlite-own-tls")]
pub mod sqlite;
