//! Outages of Kafka and PostgreSQL: no record is lost and work resumes automatically.
