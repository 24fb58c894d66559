//! The homes that a service can use.

pub(crate) mod combined;
pub(crate) mod coordinator;
#[cfg(feature = "mysql")]
pub mod mysql;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "postgres-sqlx")]
pub mod postgres_sqlx;
#[cfg(feature = "sqlite")]
pub mod sqlite;
