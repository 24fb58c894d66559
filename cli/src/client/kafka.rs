//! Kafka client settings from the command line.

use std::path::{Path, PathBuf};

use clap::Args;
use tenure_kafka::KafkaSettings;

use crate::error::Failure;

#[derive(Debug, Args)]
pub(crate) struct KafkaArgs {
    /// Brokers, HOST:PORT, comma-separated. Default: bootstrap.servers in --kafka-config.
    #[arg(long, value_name = "BROKERS", required_unless_present = "kafka_config")]
    kafka: Option<String>,
    /// Kafka client properties for TLS and SASL, in the format of librdkafka or the Java client.
    #[arg(long, value_name = "FILE")]
    kafka_config: Option<PathBuf>,
}

impl KafkaArgs {
    pub(crate) fn settings(&self) -> Result<KafkaSettings, Failure> {
        kafka_settings(self.kafka.as_deref().unwrap_or_default(), self.kafka_config.as_deref())
    }
}

/// Reads `file`. Unless `brokers` is empty, it overrides the `bootstrap.servers`.
pub(crate) fn kafka_settings(brokers: &str, file: Option<&Path>) -> Result<KafkaSettings, Failure> {
    let mut settings = match file {
        Some(file) => KafkaSettings::from_file(file)
            .map_err(|error| Failure::usage(format!("--kafka-config {error}")))?,
        None => KafkaSettings::new(""),
    };
    if !brokers.is_empty() {
        brokers.clone_into(&mut settings.bootstrap);
    }

    if settings.bootstrap.trim().is_empty() {
        return Err(Failure::usage("no Kafka broker is given")
            .next("pass --kafka HOST:PORT, or set bootstrap.servers in --kafka-config"));
    }
    Ok(settings)
}
