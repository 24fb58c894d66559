//! A PostgreSQL database as a sink.

mod look;
mod table;

use std::time::{Duration, Instant};

use tenure_sdk::sink::SinkError;
use tenure_sink_postgres::statements::INSPECT;
use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresUrl, classify, exposure, sql};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::report::Report;
use super::{describe, trial};

/// Bound that the check asks the server to keep.
const IDLE: Duration = Duration::from_millis(200);

/// How long it waits to see the bound kept.
const IDLE_SEEN: Duration = Duration::from_secs(3);

pub(super) async fn check(report: &mut Report, url: &PostgresUrl, table: &str) {
    let client = match url.connect().await {
        Ok(client) => client,
        Err(error) => {
            let next = "check that the server runs, and the address, credentials and TLS options of the URL";
            report.fail("connection", describe(&error), next);
            return;
        }
    };
    if let Err(error) = look::server(report, &client).await {
        report.fail("server", words(&error), "use a role that can connect to the database");
        return;
    }
    pooler(report, &client).await;
    bounds(report, &client).await;
    idle_transaction(report, url).await;
    match table::look(&client, table).await {
        Ok(found) => found.add_to(report, table),
        Err(error) => {
            report.fail("fence table", words(&error), "connect as a user who can read it")
        }
    }
    functions(report, &client, table).await;
    other_roles(report, &client, table).await;
    report.leader_epochs(
        holds(&client, &sql::Fence::new(table).has_leader_epochs(), &[]).await,
        table,
    );
    if report.has_failed() {
        report.skip("trial", "fix the failed checks first");
    } else {
        try_out(report, url, &client, table).await;
    }
}

/// The server's own words: the driver's text is only `db error`.
pub(crate) fn words(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(cause) => format!("{} ({})", cause.message(), cause.code().code()),
        None => describe(error),
    }
}

/// Asks without a named statement, which a pooler could lose.
async fn ask(
    client: &Client,
    sql: &str,
    texts: &[&str],
) -> Result<Option<Row>, tokio_postgres::Error> {
    let parameters: Vec<(&(dyn ToSql + Sync), Type)> =
        texts.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT)).collect();
    Ok(client.query_typed(sql, &parameters).await?.into_iter().next())
}

/// Whether a query succeeds and returns true.
async fn holds(client: &Client, sql: &str, texts: &[&str]) -> bool {
    matches!(ask(client, sql, texts).await, Ok(Some(row)) if row.try_get(0).unwrap_or(false))
}

/// Detects a pooler as the sink does.
async fn pooler(report: &mut Report, client: &Client) {
    match ask(client, INSPECT, &[]).await {
        Ok(Some(row)) if row.try_get(1).unwrap_or(false) => {
            report.ok("pooler", "detected; the sink prepares statements once per transaction");
        }
        Ok(_) => report.ok("pooler", "none detected"),
        Err(error) => report.skip("pooler", words(&error)),
    }
}

/// Sees the bounds of a transaction taken.
async fn bounds(report: &mut Report, client: &Client) {
    const NEXT: &str = "let the role set statement_timeout and idle_in_transaction_session_timeout";
    const SQL: &str = "\
SELECT set_config('statement_timeout', $1, true) = current_setting('statement_timeout')
   AND set_config('idle_in_transaction_session_timeout', $1, true)
     = current_setting('idle_in_transaction_session_timeout')";
    match ask(client, SQL, &["1234ms"]).await {
        Ok(row) => {
            let taken = row.and_then(|row| row.try_get(0).ok()).unwrap_or(false);
            report.hold("bounds", taken, "each transaction sets its own time-outs", NEXT);
        }
        Err(error) => report.fail("bounds", words(&error), NEXT),
    }
}

/// Sees an idle transaction ended by the server: this is what bounds a paused owner.
async fn idle_transaction(report: &mut Report, url: &PostgresUrl) {
    const NEXT: &str =
        "a suspended owner would block the next: have the server end its transactions";
    let wait = async {
        let client = url.connect().await?;
        let text =
            format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = {}", IDLE.as_millis());
        client.batch_execute(&text).await.map_err(classify)?;
        let started = Instant::now();
        while started.elapsed() < IDLE_SEEN && !client.is_closed() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok::<_, SinkError>(client.is_closed().then(|| started.elapsed()))
    };
    match wait.await {
        Ok(Some(after)) => {
            let found = format!("ended after {} ms of {}", after.as_millis(), IDLE.as_millis());
            report.ok("idle transaction", found);
        }
        Ok(None) => report.fail("idle transaction", "was not ended by the server", NEXT),
        Err(error) => report.fail("idle transaction", describe(&error), NEXT),
    }
}

/// Sees the functions of the fence, and that they are as new as this program.
async fn functions(report: &mut Report, client: &Client, table: &str) {
    const CHECK: &str = "functions";
    let next = format!(
        "start the service once, or have an administrator run what `tenure sink sql postgres --table {table}` prints"
    );
    let query = format!(
        "SELECT {table}_version(), EXISTS (SELECT FROM pg_trigger \
         WHERE tgrelid = to_regclass($1) AND tgname = 'tenure_commit_guard' AND tgenabled IN ('O', 'A'))"
    );
    match ask(client, &query, &[&sql::identifier(table)]).await {
        Ok(row) => {
            let has_trigger = row.as_ref().is_some_and(|row| row.try_get(1).unwrap_or(false));
            let version: i32 = row.and_then(|row| row.try_get(0).ok()).unwrap_or(0);
            if let Err(error) = client.batch_execute(&sql::Fence::new(table).check()).await {
                let refusal = words(&error);
                let (found, advice) = refusal.split_once("; ").unwrap_or((&refusal, &next));
                report.fail(CHECK, found, advice);
            } else if has_trigger {
                report.ok(CHECK, format!("version {version}"));
            } else {
                let found = format!(
                    "version {version}, without an enabled trigger tenure_commit_guard: a slow handler delays CREATE INDEX CONCURRENTLY"
                );
                report.warn(CHECK, found, format!("while no handler runs, {next}"));
            }
        }
        Err(error) => report.fail(CHECK, words(&error), next),
    }
}

/// Names the roles that can write Tenure's tables without a deliberate grant.
async fn other_roles(report: &mut Report, client: &Client, table: &str) {
    const CHECK: &str = "other roles";
    let lists = |row: Row| Ok::<(String, String), _>((row.try_get(0)?, row.try_get(1)?));

    let found = ask(client, &exposure::query(table), &[]).await;
    match found.and_then(|row| row.map(lists).transpose()) {
        Ok(None) => report.ok(CHECK, "none can write by default"),
        Ok(Some((roles, tables))) => {
            let next = exposure::next_step(&roles, &tables);
            report.warn(CHECK, format!("{roles} can write Tenure's tables"), next);
        }
        Err(error) => report.skip(CHECK, words(&error)),
    }
}

async fn try_out(report: &mut Report, url: &PostgresUrl, client: &Client, table: &str) {
    let settings =
        PostgresSettings { table: table.to_owned(), connections_max: 2, ..Default::default() };
    let sink = match PostgresSink::connect_to(url.clone(), settings).await {
        Ok(sink) => sink,
        Err(error) => return report.fail("trial", error.to_string(), "see the message"),
    };
    let may_delete = holds(client, "SELECT has_table_privilege($1, 'DELETE')", &[table]).await;
    let resource = if may_delete { trial::resource() } else { trial::reused_resource() };
    trial::run_on_store(report, &sink, &resource).await;
    if !may_delete {
        return report.ok("clean-up", trial::KEPT);
    }

    match clean_up(client, table, resource.as_str()).await {
        Ok(()) => report.ok("clean-up", "the trial's row is gone"),
        Err(error) => report.warn(
            "clean-up",
            words(&error),
            format!("have someone delete the row {resource} from {table}"),
        ),
    }
}

async fn clean_up(
    client: &Client,
    table: &str,
    resource: &str,
) -> Result<(), tokio_postgres::Error> {
    // The role's default may be read-only.
    client.batch_execute("BEGIN READ WRITE").await?;
    let delete = format!("DELETE FROM {} WHERE resource = $1", sql::identifier(table));
    let deleted = ask(client, &delete, &[resource]).await;
    client.batch_execute("COMMIT").await?;
    deleted.map(drop)
}
