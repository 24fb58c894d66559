//! Checks the source, the database and the coordinator before a service joins its group.

mod advice;
pub(crate) mod exposure;
pub(crate) mod identity;
pub(crate) mod keys;
pub(crate) mod letter_topic;
pub(crate) mod local;
mod missing;
pub(crate) mod outbox;
pub(crate) mod policy;
pub(crate) mod position;
mod properties;
mod retry;
mod schema;
mod stored;

use std::time::Duration;

use anyhow::{Result, ensure};
use tenure_sdk::model::{ErrorCode, TopicName};
use tenure_sdk::session::{CallError, CoordinatorClient};
use tenure_sdk::sink::{ErrorClass, SinkError};
use tenure_sdk::source::{RecordSource, SourceError};
use tenure_sink_postgres::closed::closed;
use tenure_sink_postgres::sql::Fence;
use tenure_sink_postgres::tables;

use self::missing::{FENCE_DEFAULT, Missing};
use self::retry::{Kind, Problem, retry};
use crate::dialect::Dialect;
use crate::home::{Home, Transaction, placeholder};
use crate::outbox::Outbox;
use crate::route::rejection::describe;
use crate::settings::{Settings, Spelling};
use crate::stored::letter_table::{self, LetterTable};

const COORDINATOR_CALL_MAX: Duration = Duration::from_secs(3);

/// Checks the topics that the handlers name. Returns those that do not exist, and that the service may start without.
pub(crate) async fn check_inputs(
    source: &dyn RecordSource,
    topics: &[TopicName],
    settings: &Settings,
) -> Result<Vec<TopicName>> {
    let mut missing = Vec::new();
    for topic in topics {
        if retry("Kafka", settings, || topic_exists(source, topic)).await? {
            continue;
        }
        ensure!(settings.awaits(topic), "cannot use Kafka: {}", describe_missing(topic));

        tracing::warn!("{}; the service starts without it, and waits", describe_missing(topic));
        missing.push(topic.clone());
    }
    Ok(missing)
}

/// Fails for a topic to which access is denied, because that one may exist.
async fn topic_exists(source: &dyn RecordSource, topic: &TopicName) -> Result<bool, Problem> {
    let found = match source.check_access(topic).await {
        Ok(()) => source.topics(std::slice::from_ref(topic)).await,
        Err(error) => Err(error),
    };

    match found {
        Ok(found) => Ok(!found.is_empty()),
        Err(SourceError::UnknownPartition { .. }) => Ok(false),
        Err(error) => Err(source_problem(&error)),
    }
}

fn describe_missing(topic: &TopicName) -> String {
    format!("topic {topic} does not exist: check the name, or create it")
}

/// The topics that the service reads at first, if it has a pattern.
pub(crate) async fn list_matches(
    source: &dyn RecordSource,
    pattern: Option<&(impl Fn(&TopicName) -> bool + Sync)>,
    settings: &Settings,
) -> Result<Option<Vec<TopicName>>> {
    let Some(pattern) = pattern else { return Ok(None) };
    let list = || async { source.topic_names().await.map_err(|error| source_problem(&error)) };
    let mut topics = retry("Kafka", settings, list).await?;
    topics.retain(pattern);

    if topics.is_empty() {
        tracing::warn!(
            "no topic matches the pattern, or none may be described; the service waits for one"
        );
    } else {
        let names = Vec::from_iter(topics.iter().map(TopicName::as_str)).join(", ");
        tracing::info!(topics = names, "subscribing by pattern");
    }
    Ok(Some(topics))
}

fn source_problem(error: &SourceError) -> Problem {
    if let SourceError::Transient(cause) = error {
        return Problem::new(Kind::Unreachable, describe(&**cause));
    }
    if let SourceError::Fatal(cause) = error {
        return Problem::new(Kind::Refused, describe(&**cause));
    }
    Problem::new(Kind::Invalid, describe(error))
}

/// Waits until a coordinator responds, and fails if it refuses the credentials.
pub async fn check_coordinator(settings: &Settings) -> Result<()> {
    let client =
        CoordinatorClient::identified(settings.coordinators.clone(), settings.credentials.clone());
    retry("the coordinator", settings, || call_coordinator(&client, settings)).await
}

async fn call_coordinator(client: &CoordinatorClient, settings: &Settings) -> Result<(), Problem> {
    let Spelling { coordinators, local } = settings.spelling;
    let unreachable = |cause: &str| {
        Problem::new(
            Kind::Unreachable,
            format!(
                "{cause}; check {coordinators}, and TENURE_AUTHORITY for TLS; \
             for development, start a coordinator with `tenure serve --dev`, \
             or run a service in the local mode with {local}"
            ),
        )
    };
    // Without a partition, the call would return the whole group.
    let partitions = [placeholder().partition];

    let refused = match client.fetch(&settings.group, &partitions, COORDINATOR_CALL_MAX).await {
        Ok(_) => return Ok(()),
        Err(CallError::Unknown { last, .. }) => return Err(unreachable(&last)),
        Err(CallError::Refused(refused)) => refused,
    };

    if [ErrorCode::Unauthenticated, ErrorCode::PermissionDenied].contains(&refused.code) {
        let fix = "check TENURE_AUTHORITY, the certificate or token, and the access file";
        return Err(Problem::new(Kind::Refused, format!("{}; {fix}", refused.message)));
    }
    // Any other definite response, such as an unknown group, comes from a working cluster.
    if refused.code.is_retryable() { Err(unreachable(&refused.message)) } else { Ok(()) }
}

/// Connects, and installs the fence, the tables of stored records and the user's schema.
pub(crate) async fn open_home<X: Transaction>(
    sink: Option<X::Sink>,
    schema: &[String],
    outbox: &Outbox,
    settings: &Settings,
) -> Result<X::Home> {
    let home = connect_home::<X>(sink, settings).await?;
    let home = prepare_home(home, schema, outbox, settings).await?;
    advice::warn::<X>(&home, settings).await;
    Ok(home)
}

/// The first step of [`open_home`], which writes nothing.
pub(crate) async fn connect_home<X: Transaction>(
    sink: Option<X::Sink>,
    settings: &Settings,
) -> Result<X::Home> {
    let connect = || async { Ok(X::connect(settings).await?.into()) };
    let pool: <X::Home as Home>::Pool = match sink {
        Some(sink) => sink.into(),
        None => retry("the database", settings, connect).await?,
    };
    if X::SINK_NEEDS_URL {
        retry("the database", settings, || async { Ok(X::connect_sink(&pool, settings).await?) })
            .await?;
    }
    Ok(X::Home::open(pool, settings)?)
}

/// The second step of [`open_home`].
pub(crate) async fn prepare_home<H: Home>(
    home: H,
    schema: &[String],
    outbox: &Outbox,
    settings: &Settings,
) -> Result<H> {
    let Some(dialect) = H::DIALECT else {
        ensure!(schema.is_empty(), "a schema is set, but the handlers use no database");
        return Ok(home);
    };
    let database = &home;
    if settings.local {
        local::check_database(database, settings).await?;
    }

    let letters = LetterTable::new(dialect, &settings.group);
    retry("the database", settings, || install(database, &letters, outbox, settings)).await?;
    let install_stored =
        || async { Ok(stored::install(database, dialect, &settings.group).await?) };
    retry("the database", settings, install_stored).await?;
    for script in schema {
        retry("the schema", settings, || schema::apply(database, dialect, script)).await?;
    }
    Ok(home)
}

async fn install(
    database: &impl Home,
    letters: &LetterTable,
    outbox: &Outbox,
    settings: &Settings,
) -> Result<(), Problem> {
    let missing = Missing::find(database, &settings.group).await;
    let mut installed = database.install_fence(&placeholder()).await;
    if installed.is_ok() && settings.dead_letters_in_a_row > 0 {
        installed = install_letters(database, letters).await;
    }

    let Err(SinkError::Misconfigured(cause)) = installed else {
        installed?;
        missing.report(database).await;
        return Ok(());
    };
    if let Some(problem) = missing.dropped_fence(database, &settings.group).await {
        return Err(Problem::new(Kind::Refused, problem));
    }

    let Some(mut script) = setup_script(database, letters, outbox).await else {
        return Err(Problem::new(Kind::Refused, cause));
    };

    let mut command = setup_command(database, outbox);
    if settings.has_parallel_keys {
        script += &format!("\n{}", keys::setup_script(database).await?);
        command += " --parallel-keys";
    }
    Err(needs_administrator(&cause, &script, &command))
}

fn needs_administrator(cause: &str, script: &str, command: &str) -> Problem {
    // The sink's own advice covers only the fence.
    let cause = cause.split("; ").next().unwrap_or_default();
    Problem::new(
        Kind::Refused,
        format!(
            "{cause}\nHave an administrator run this SQL:\n\n{script}\
         -- For an upgrade, the output of `{command}` suffices if the role has these privileges.\n\
         -- The service cannot start until an administrator has run the SQL above."
        ),
    )
}

/// The command that prints the service's tables and functions.
fn setup_command<H: Home>(database: &H, outbox: &Outbox) -> String {
    let dialect = if H::DIALECT == Some(Dialect::Mysql) { "mysql" } else { "postgres" };
    let mut command = format!("tenure sink sql {dialect}");

    let table = database.fence_table();
    if table != FENCE_DEFAULT {
        command += &format!(" --table {table}");
    }
    if outbox.topics().next().is_some() {
        command += " --outbox";
    }
    command
}

async fn install_letters(database: &impl Home, letters: &LetterTable) -> Result<(), SinkError> {
    // `IF NOT EXISTS` requires the privilege to create tables even if the table exists.
    match database.set_up(&LetterTable::check_access()).await {
        Err(error) if error.class() == ErrorClass::Misconfigured => {
            create_tables(database, &letters.create()).await?;
            database.set_up(&LetterTable::check_access()).await
        }
        checked => checked,
    }
}

/// Runs a script that creates tables of Tenure. On PostgreSQL, they take no default grants to other roles.
async fn create_tables<H: Home>(database: &H, script: &str) -> Result<(), SinkError> {
    if H::DIALECT == Some(Dialect::Postgres) {
        database.set_up(&closed(script)).await
    } else {
        database.set_up(script).await
    }
}

/// Everything that the current role needs; `None` where privileges are not the problem.
async fn setup_script<H: Home>(
    database: &H,
    letters: &LetterTable,
    outbox: &Outbox,
) -> Option<String> {
    let role = match H::DIALECT? {
        Dialect::Sqlite => return None,
        Dialect::Postgres => "SELECT quote_ident(current_user)",
        Dialect::Mysql => {
            "SELECT CONCAT(QUOTE(REGEXP_REPLACE(CURRENT_USER(), '@[^@]*$', '')), '@', \
             QUOTE(SUBSTRING_INDEX(CURRENT_USER(), '@', -1)))"
        }
    };
    let role = database.query(role).await.ok()?.pop()?.pop()??;

    let (fence, create_fence) = database.fence_sql()?;
    let mut script = format!(
        "{create_fence}\n{};\n\n\
         GRANT SELECT, INSERT, UPDATE ON {fence} TO {role};\n\
         GRANT SELECT, INSERT, UPDATE ON {fence}_leader_epoch TO {role};\n\
         GRANT SELECT, INSERT, DELETE ON {} TO {role};\n",
        letters.create(),
        letter_table::TABLE
    );

    if H::DIALECT == Some(Dialect::Postgres) {
        script += &format!("{};\n\n{}", Fence::new(&fence).grant_routines(&role), tables::DEFERRED);
    }
    if outbox.topics().next().is_some() {
        script += &format!("\n{}", outbox::setup_script(&role));
    }
    Some(script)
}
