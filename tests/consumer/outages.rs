//! Outages of Kafka and PostgreSQL: no record is lost and work resumes automatically.

#![allow(clippy::unwrap_used, reason = "the lint knows test functions, not their helpers")]

mod faults;
mod pipeline;
mod workers;
