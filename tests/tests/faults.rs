//! Suites that suspend, kill and disconnect consumers on real Kafka and PostgreSQL.

mod chaos;
mod zombie;
