//! A MySQL or MariaDB database as a sink.

mod look;
mod table;

use std::time::{Duration, Instant};

use look::Server;
use tenure_model::Epoch;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FenceStore, StoredLeaderEpoch};
use tenure_sink_mysql::sqlx::mysql::{MySqlConnectOptions, MySqlRow};
use tenure_sink_mysql::sqlx::{
    self, AssertSqlSafe, ConnectOptions as _, Connection as _, MySqlConnection, Row as _,
};
use tenure_sink_mysql::{MysqlSettings, MysqlSink};

use super::report::Report;
use super::trial;

/// How long it waits to see the bound of one second kept.
const IDLE_SEEN: Duration = Duration::from_secs(5);

pub(super) async fn check(report: &mut Report, options: MySqlConnectOptions, table: &str) {
    // Statements are in errors already.
    let options = options.disable_statement_logging();
    let mut connection = match MySqlConnection::connect_with(&options).await {
        Ok(connection) => connection,
        Err(error) => {
            let next = "check that the server runs, and the address, credentials and TLS options of the URL";
            report.fail("connection", words(&error), next);
            return;
        }
    };
    let server = match Server::look(&mut connection).await {
        Ok(server) => server,
        Err(error) => {
            report.fail(
                "server",
                words(&error),
                "connect as a user who can read the server's variables",
            );
            return;
        }
    };
    server.add_to(report);
    look::replication(report, &mut connection).await;
    pooler(report, &options, &mut connection).await;
    idle_transaction(report, &options, &mut connection, &server).await;
    match table::look(&mut connection, table).await {
        Ok(found) => found.add_to(report, table),
        Err(error) => {
            report.fail("fence table", words(&error), "connect as a user who can read it")
        }
    }
    if report.has_failed() {
        report.skip("trial", "fix the failed checks first");
    } else {
        try_out(report, options, &mut connection, table).await;
    }
}

/// The server's own words and number, without the driver's around them.
fn words(error: &sqlx::Error) -> String {
    match error.as_database_error() {
        Some(cause) => format!("{} ({})", cause.message(), cause.code().unwrap_or_default()),
        None => error.to_string(),
    }
}

/// Asks in text, as the sink does: a proxy may not keep prepared statements.
async fn ask(connection: &mut MySqlConnection, sql: String) -> Result<Vec<MySqlRow>, sqlx::Error> {
    // Of this module's texts, table names that were let through, and hexadecimal literals.
    sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(connection).await
}

async fn tell(connection: &mut MySqlConnection, sql: &str) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(connection).await.map(drop)
}

/// A text as a literal that needs no escaping.
fn literal(text: &str) -> String {
    format!("X'{}'", hex::encode(text))
}

async fn connection_id(connection: &mut MySqlConnection) -> Result<String, sqlx::Error> {
    let rows = ask(connection, "SELECT CAST(connection_id() AS CHAR)".into()).await?;
    rows.first().map_or(Ok(String::new()), |row| row.try_get(0))
}

/// Sees one server thread behind two connections, if a proxy shares it out by transaction.
async fn pooler(
    report: &mut Report,
    options: &MySqlConnectOptions,
    connection: &mut MySqlConnection,
) {
    let compare = async {
        let mut other = MySqlConnection::connect_with(options).await?;
        let alone = connection_id(connection).await?;
        tell(&mut other, "START TRANSACTION").await?;
        let shared = connection_id(&mut other).await? == alone;
        let moved = connection_id(connection).await? != alone;
        tell(&mut other, "ROLLBACK").await?;
        Ok::<bool, sqlx::Error>(shared || moved)
    };
    match compare.await {
        Ok(false) => report.ok("pooler", "none that shares server threads was seen"),
        Ok(true) => report.fail(
            "pooler",
            "server threads are shared out by transaction",
            "the sink sets `autocommit` and its bounds on the session: connect without the proxy",
        ),
        Err(error) => report.fail("pooler", words(&error), "let the user have two connections"),
    }
}

/// Sees an idle transaction ended by the server: this is what bounds a paused owner.
async fn idle_transaction(
    report: &mut Report,
    options: &MySqlConnectOptions,
    observer: &mut MySqlConnection,
    server: &Server,
) {
    const CHECK: &str = "idle transaction";
    const NEXT: &str = "a suspended owner would block the next: allow the user to set the timeout, and set the sink's \
                        `flavour` if a proxy reports another server";
    let bound = server.idle_bound();
    let wait = async {
        let mut idle = MySqlConnection::connect_with(options).await?;
        tell(&mut idle, &format!("SET SESSION {bound} = 1; START TRANSACTION; SELECT 1")).await?;
        let id = connection_id(&mut idle).await?;
        let is_there = format!("SELECT id FROM information_schema.processlist WHERE id = {id}");
        let started = Instant::now();
        while started.elapsed() < IDLE_SEEN {
            if ask(observer, is_there.clone()).await?.is_empty() {
                return Ok(Some(started.elapsed()));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok::<_, sqlx::Error>(None)
    };
    match wait.await {
        Ok(Some(after)) => {
            report.ok(CHECK, format!("ended after {} ms by {bound} of 1 s", after.as_millis()));
        }
        Ok(None) => report.fail(CHECK, format!("not ended by {bound} of 1 s"), NEXT),
        Err(error) => report.fail(CHECK, words(&error), NEXT),
    }
}

async fn try_out(
    report: &mut Report,
    options: MySqlConnectOptions,
    connection: &mut MySqlConnection,
    table: &str,
) {
    let settings =
        MysqlSettings { table: table.to_owned(), connections_max: 2, ..Default::default() };
    let sink = match MysqlSink::connect(options, settings).await {
        Ok(sink) => sink,
        Err(error) => return report.fail("trial", error.to_string(), "see the message"),
    };
    let may_delete = tell(connection, &format!("DELETE FROM `{table}` WHERE FALSE")).await.is_ok();
    let resource = if may_delete { trial::resource() } else { trial::reused_resource() };
    trial::run_on_store(report, &sink, &resource).await;
    let stored = sink.stored_leader_epoch(&Grant::external(resource.clone(), Epoch::FIRST)).await;
    report.leader_epochs(matches!(stored, Ok(StoredLeaderEpoch::Absent)), table);
    if !may_delete {
        return report.ok("clean-up", trial::KEPT);
    }

    let delete = format!("DELETE FROM `{table}` WHERE resource = {}", literal(resource.as_str()));
    match tell(connection, &delete).await {
        Ok(()) => report.ok("clean-up", "the trial's row is gone"),
        Err(error) => report.warn(
            "clean-up",
            words(&error),
            format!("have someone delete the row {resource} from {table}"),
        ),
    }
}
