//! Kafka client settings from the command line.

use std::path::Path;

use tenure_kafka::KafkaSettings;

use crate::error::Failure;

/// Settings of a Kafka client: where it is, and what a file says in librdkafka's words.
pub(crate) fn kafka_settings(kafka: &str, file: Option<&Path>) -> Result<KafkaSettings, Failure> {
    let mut settings = KafkaSettings::new(kafka);
    let Some(file) = file else { return Ok(settings) };
    let at = format!("--kafka-config {}", file.display());
    let text =
        std::fs::read_to_string(file).map_err(|error| Failure::usage(format!("{at}: {error}")))?;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // The line itself may hold a password.
        let Some((name, value)) = line.split_once('=') else {
            return Err(Failure::usage(format!(
                "{at}: line {number} is not of the form NAME=VALUE"
            )));
        };
        settings.extra.insert(name.trim().to_owned(), value.trim().to_owned());
    }
    Ok(settings)
}
