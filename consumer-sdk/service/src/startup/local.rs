//! Prepares the local mode, in which a service owns all partitions without a coordinator.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use tenure_kafka::KafkaSettings;
use tenure_kafka::connect::{self, Tokens};
use tenure_sdk::consumer::local::{Fences, check_no_cluster, claim_resource};
use tenure_sdk::model::{GroupId, TopicName};
use tenure_sdk::sink::rows::{fence_row, text};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sink_postgres::sql::identifier;

use super::retry::{Kind, Problem, retry};
use crate::dialect::Dialect;
use crate::home::Home;
use crate::outbox::Outbox;
use crate::settings::Settings;

/// How long a broker may take to create a topic. One that refuses to gives the same response.
const CREATION_MAX: Duration = Duration::from_secs(10);
const CREATION_POLL: Duration = Duration::from_millis(100);

/// Differs in each copy of a database, and after the tables have been created again.
const OUTBOX_NAME: &str = "SELECT 'local-' || to_hex(hashtextextended(\
    concat_ws('/', system_identifier, oid, 'tenure_outbox'::regclass::oid), 0)) \
    FROM pg_control_system(), pg_database WHERE datname = current_database()";

/// Warns of the mode.
pub(crate) fn announce<H: Home>(settings: &Settings) {
    let limit = if H::ABILITIES.stores_records {
        "a second one stops it"
    } else {
        "its offsets end with it"
    };

    tracing::warn!(
        group = %settings.group,
        "the local mode is not for production: this process owns all partitions, {limit}, and \
         succession and mirroring are off"
    );
}

/// Refuses a database in which a cluster has the group. Writes nothing.
pub(super) async fn check_database(database: &impl Home, settings: &Settings) -> Result<()> {
    let check = || async {
        match read_fences(database, &settings.group).await {
            Ok(fences) => check_no_cluster(&settings.group, &fences)
                .map_err(|cause| Problem::new(Kind::Invalid, cause)),
            // A new database has no fence table. The installation reports a missing privilege.
            Err(SinkError::Misconfigured(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    };
    retry("the database", settings, check).await
}

/// Returns at least the fences of the group's partitions, and its claim.
pub(crate) async fn read_fences(
    database: &impl Home,
    group: &GroupId,
) -> Result<Fences, SinkError> {
    let table = database.fence_table();
    // A group's name needs no escaping.
    let query = format!(
        "SELECT epoch, holder, next_offset, sequence, displaced, resource FROM {table} \
         WHERE resource LIKE '{group}/%' OR resource = '{}'",
        claim_resource(group)
    );

    let mut fences = Fences::new();
    for row in database.query(&query).await? {
        fences.extend(text(&row, 5).map(str::to_owned).zip(fence_row(&row)?));
    }
    Ok(fences)
}

/// Gives the relays a transactional ID that no other database has, so that they cannot fence those of a real group.
///
/// The name is stored. A cluster that takes over the database therefore learns from Kafka what was sent.
pub(crate) async fn name_outbox(
    database: &impl Home,
    outbox: &Outbox,
    settings: &Settings,
) -> Result<()> {
    let Some((table, _)) = database.fence_sql() else { return Ok(()) };
    let fence = identifier(&table);
    let fence_literal = Dialect::Postgres.text(&fence);
    let group = &settings.group;

    for topic in outbox.topics() {
        let outdated = format!(
            "group_name = '{group}' AND topic = '{topic}' AND outbox_name IS DISTINCT FROM ({OUTBOX_NAME})"
        );
        // A rename refuses pending rows, which an earlier relay may have sent. Without one, there is no such doubt.
        let script = format!(
            "UPDATE tenure_outbox_topic SET outbox_name = ({OUTBOX_NAME}) WHERE {outdated} \
                 AND NOT EXISTS (SELECT FROM {fence} WHERE resource = 'outbox/{group}/{topic}'); \
             SELECT tenure_outbox_rename(group_name, topic, ({OUTBOX_NAME}), {fence_literal}) \
                 FROM tenure_outbox_topic WHERE {outdated}"
        );
        retry("the outbox", settings, || async { Ok(database.set_up(&script).await?) }).await?;
    }
    Ok(())
}

/// Lets a broker with `auto.create.topics.enable` create the missing topics, as it would for the plain clients of a test.
pub(crate) async fn request_topics(topics: Vec<TopicName>, settings: &Settings) {
    let kafka = settings.kafka.clone();
    if kafka.bootstrap.is_empty() {
        return;
    }

    // The startup checks report a topic that is still missing.
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || await_topics(&topics, &kafka)).await
    {
        tracing::debug!(%error, "cannot request the topics");
    }
}

fn await_topics(topics: &[TopicName], kafka: &KafkaSettings) -> Result<(), BoxError> {
    let mut config = connect::config(&kafka.bootstrap, &[], &kafka.extra);
    config.set("allow.auto.create.topics", "true");
    let client = connect::admin(&config, &Tokens::from_properties(&kafka.extra))?;

    for topic in topics {
        let started = Instant::now();
        loop {
            let metadata = client.inner().fetch_metadata(Some(topic.as_str()), CREATION_MAX)?;
            if metadata.topics().iter().any(|found| !found.partitions().is_empty()) {
                break;
            }
            if started.elapsed() > CREATION_MAX {
                return Err(format!("the broker has not created topic {topic}").into());
            }
            sleep(CREATION_POLL);
        }
    }
    Ok(())
}
