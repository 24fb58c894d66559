//! Checks the output topics and installs the outbox.

use anyhow::{Result, bail, ensure};
use futures::future::try_join_all;
use tenure_sdk::model::TopicName;
use tenure_sdk::sink::{ErrorClass, SinkError};
use tenure_sdk::source::RecordSource;
use tenure_sink_postgres::closed::closed;
use tenure_sink_postgres::tables;

use super::retry::{Kind, Problem, retry};
use super::{describe_missing, needs_administrator, setup_command, topic_exists};
use crate::home::Home;
use crate::outbox::Outbox;
use crate::relay::Output;
use crate::relay::placement::{self, Misplacement};
use crate::relay::table::{CHECK_ACCESS, OutboxTable};
use crate::settings::Settings;

/// Refuses a home that has no outbox.
pub(crate) fn check_home<H: Home>(outbox: &Outbox) -> Result<()> {
    ensure!(
        H::ABILITIES.publishes || outbox.topics().next().is_none(),
        "publishing requires PostgreSQL: remove `publishes`, or let the handlers take a PostgreSQL transaction"
    );
    Ok(())
}

/// Checks that the topics exist and that a relay may use them.
pub(crate) async fn open_outputs(
    source: &dyn RecordSource,
    outbox: &Outbox,
    settings: &Settings,
) -> Result<Vec<Output>> {
    let topics: Vec<_> = outbox.topics().cloned().collect();
    ensure!(
        topics.is_empty() || !settings.kafka.bootstrap.is_empty(),
        "publishing requires KAFKA_BOOTSTRAP or KAFKA_CONFIG, even if the service has its own source"
    );
    for topic in &topics {
        retry("Kafka", settings, || require_topic(source, topic)).await?;
    }

    let open = |topic| {
        retry("Kafka for publishing", settings, move || async move {
            Ok(Output::open(settings, topic).await?)
        })
    };
    try_join_all(topics.iter().map(open)).await
}

async fn require_topic(source: &dyn RecordSource, topic: &TopicName) -> Result<(), Problem> {
    if topic_exists(source, topic).await? {
        return Ok(());
    }
    Err(Problem::new(Kind::MissingOutput, describe_missing(topic)))
}

/// Creates or upgrades the tables if necessary, and declares the topics with their limits.
pub(crate) async fn install(
    database: &impl Home,
    outbox: &Outbox,
    settings: &Settings,
) -> Result<()> {
    let Some((fence, _)) = database.fence_sql() else { return Ok(()) };

    let mut statements = vec![CHECK_ACCESS.to_owned()];
    for topic in outbox.topics() {
        statements.push(
            OutboxTable::new(&fence, &settings.group, topic)?
                .declare(outbox.limits(topic.as_str())),
        );
    }
    if statements.len() > 1 {
        let script = statements.join("; ");
        retry("the database", settings, || prepare(database, outbox, &script)).await?;
    }
    Ok(())
}

/// Refuses the default partitioner for a topic whose keys another has placed, unless the group has already published to it.
pub(crate) async fn check_partitioner(
    database: &impl Home,
    outbox: &Outbox,
    settings: &Settings,
) -> Result<()> {
    if placement::chosen_partitioner(&settings.kafka).is_some() {
        return Ok(());
    }

    for topic in outbox.topics() {
        let table = OutboxTable::new(&database.fence_table(), &settings.group, topic)?;
        let query = table.select_published();
        let select = || async { Ok(database.inspect(&query).await?) };
        if !retry("the database", settings, select).await?.is_empty() {
            continue;
        }

        let found = placement::sample(settings.kafka.clone(), topic).await;
        if let Some(misplacement) = found.filter(Misplacement::has_remedy) {
            bail!(
                "cannot publish to topic {topic}: {misplacement}, or partitioner=murmur2_random to move them"
            );
        }
    }
    Ok(())
}

async fn prepare(database: &impl Home, outbox: &Outbox, script: &str) -> Result<(), Problem> {
    let prepared = async {
        upgrade(database).await?;
        declare(database, script).await
    };
    let cause = match prepared.await {
        Err(SinkError::Misconfigured(cause)) => cause,
        prepared => return Ok(prepared?),
    };

    let role = database.query("SELECT quote_ident(current_user)").await?;
    let role = role.into_iter().flatten().flatten().next().unwrap_or_default();
    Err(needs_administrator(&cause, &setup_script(&role), &setup_command(database, outbox)))
}

/// Adds what the outbox of an earlier release lacks.
async fn upgrade(database: &impl Home) -> Result<(), SinkError> {
    // Returns the schema, unless its functions are current and bound to it.
    const OUTDATED: &str = "\
        SELECT relnamespace::regnamespace FROM pg_class WHERE oid = to_regclass('tenure_outbox') AND NOT EXISTS (\
            SELECT FROM pg_proc, pg_attribute WHERE pronamespace = relnamespace AND proname = 'tenure_publish' \
            AND format('search_path=%s, pg_temp', relnamespace::regnamespace) = ANY (proconfig) \
            AND attrelid = to_regclass('tenure_outbox_topic') AND attname = 'outbox_name' \
            AND EXISTS (SELECT FROM pg_proc WHERE pronamespace = relnamespace AND proname = 'tenure_outbox_rename' \
                AND prosrc LIKE '%epoch + 1%'))";

    let rows = database.query(OUTDATED).await?;
    let Some(schema) = rows.into_iter().flatten().flatten().next() else { return Ok(()) };

    let script = format!("SET LOCAL search_path = {schema}; {}", tables::OUTBOX_UPGRADE);
    match database.set_up(&script).await {
        Err(SinkError::Misconfigured(cause)) => Err(SinkError::Misconfigured(format!(
            "the outbox is outdated, and this role may not upgrade it: {cause}"
        ))),
        upgraded => upgraded,
    }
}

async fn declare(database: &impl Home, script: &str) -> Result<(), SinkError> {
    match database.set_up(script).await {
        Err(error) if error.class() == ErrorClass::Misconfigured => {
            database.set_up(&format!("{};\n{script}", closed(tables::OUTBOX))).await
        }
        declared => declared,
    }
}

/// Creates the outbox, and lets `role` use it.
pub(super) fn setup_script(role: &str) -> String {
    format!(
        "{}\nGRANT SELECT, INSERT, UPDATE, DELETE ON tenure_outbox TO {role};\n\
         GRANT SELECT, INSERT, UPDATE ON tenure_outbox_topic TO {role};\n",
        tables::OUTBOX
    )
}
