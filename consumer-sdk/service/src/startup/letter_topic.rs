//! Checks the dead-letter topic.

use anyhow::{Context, Result, ensure};
use tenure_kafka::KafkaSource;
use tenure_sdk::model::TopicName;

use super::retry::{Kind, Problem, retry};
use super::{describe_missing, source_problem};
use crate::abilities::Abilities;
use crate::letter_topic::LetterTopic;
use crate::settings::Settings;

/// Refuses a setting that contradicts the service. `inputs` are the topics that its handlers name.
pub(crate) fn validate(
    settings: &Settings,
    abilities: Abilities,
    inputs: &[TopicName],
) -> Result<()> {
    let Some(topic) = &settings.dead_letter_topic else { return Ok(()) };

    ensure!(
        !abilities.stores_records,
        "a service with a database keeps its dead letters there: remove TENURE_DEAD_LETTER_TOPIC"
    );
    ensure!(
        !inputs.contains(topic),
        "the service would read its own dead letters from {topic}: set TENURE_DEAD_LETTER_TOPIC to another topic"
    );
    ensure!(
        settings.dead_letters_in_a_row > 0,
        "TENURE_DEAD_LETTERS_IN_A_ROW=0 allows no dead letter: raise it, or remove TENURE_DEAD_LETTER_TOPIC"
    );
    ensure!(
        !settings.kafka.bootstrap.is_empty(),
        "TENURE_DEAD_LETTER_TOPIC requires KAFKA_BOOTSTRAP or KAFKA_CONFIG, even if the service has its own source"
    );
    Ok(())
}

/// Checks that the topic exists, may be written and keeps every record. `None` if the service has no such topic.
pub(crate) async fn open(settings: &Settings) -> Result<Option<LetterTopic>> {
    let Some(topic) = &settings.dead_letter_topic else { return Ok(None) };
    let kafka = KafkaSource::new(settings.kafka.clone())?;
    retry("Kafka", settings, || require_writable(&kafka, topic))
        .await
        .context("TENURE_DEAD_LETTER_TOPIC")?;

    let letters = LetterTopic::new(settings, topic)?;
    match retry("Kafka", settings, || async { Ok(letters.limits().await?) }).await? {
        Some(limits) => ensure!(
            !limits.needs_key,
            "topic {topic} is compacted, which would delete dead letters: set its cleanup.policy to delete, \
             or TENURE_DEAD_LETTER_TOPIC to another topic"
        ),
        None => tracing::warn!(
            %topic,
            "cannot check that the dead-letter topic is not compacted; allow DESCRIBE_CONFIGS on it"
        ),
    }
    Ok(Some(letters))
}

async fn require_writable(kafka: &KafkaSource, topic: &TopicName) -> Result<(), Problem> {
    match kafka.check_output(topic).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Problem::new(Kind::MissingOutput, describe_missing(topic))),
        Err(error) => Err(source_problem(&error)),
    }
}
