//! Kafka and databases with TLS, authentication and least privilege.

mod databases;
mod kafka;
