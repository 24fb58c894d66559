//! Outages, invalid data and mistakes of handlers in the PostgreSQL sink.

use std::time::{Duration, Instant};

use tenure_harness::servers::unique_name;
use tenure_harness::wait::{TIMEOUT, assert_elapsed, eventually, until};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::conformance::{
    FailingSubject, Outage, Pauses, Row, Rows, Subject, run_failures,
};
use tenure_sdk::sink::{BoxError, ErrorClass, FencedSink, SinkError};
use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresWriter, sql};
use tenure_sink_postgres_sqlx::SqlxSink;
use tokio_postgres::NoTls;

use crate::conformance::kit::{Right, read_back};
use crate::conformance::postgres::{Database, at, grant, owner, write};

const FENCE_0_1_0: &str = include_str!("../../compat/releases/28246fe/fences/postgres.txt");
const FENCE_0_1_6: &str = include_str!("../../compat/releases/82da9ea/fences/postgres.txt");

pub(crate) const VALID: &str = "INSERT INTO bill VALUES (0, 0, 1)";
pub(crate) const INVALID: &str = "INSERT INTO bill VALUES (0, 0, -1)";

impl Database {
    pub(crate) fn sql(&self, statements: &str) -> String {
        self.server.sql(&self.name, statements)
    }

    pub(crate) async fn set_outage(
        &self,
        outage: Outage,
        is_active: bool,
    ) -> Result<bool, BoxError> {
        let statement = match (outage, is_active) {
            (Outage::Unavailable, true) => return self.lock_table().await.map(|()| true),
            (Outage::Unavailable, false) => {
                "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                 WHERE datname = current_database() AND query LIKE 'BEGIN; LOCK%'"
            }
            (_, true) => "ALTER TABLE bill RENAME TO renamed",
            (_, false) => "ALTER TABLE renamed RENAME TO bill",
        };
        // A rollback that this statement waits for runs on the runtime's workers.
        tokio::task::block_in_place(|| self.sql(statement));
        Ok(true)
    }

    async fn lock_table(&self) -> Result<(), BoxError> {
        let url = self.server.url_of(&self.name, self.server.port());
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        let connection = tokio::spawn(connection);
        client.batch_execute("BEGIN; LOCK bill").await?;
        tokio::spawn(async move { drop((connection.await, client)) });
        Ok(())
    }
}

pub(crate) fn short_timeout() -> PostgresSettings {
    PostgresSettings { statement_timeout: Duration::from_secs(2), ..Default::default() }
}

impl FailingSubject for Right {
    async fn set_outage(&self, outage: Outage, is_active: bool) -> Result<bool, BoxError> {
        self.database.set_outage(outage, is_active).await
    }

    async fn write_invalid(
        &self,
        writer: &mut PostgresWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        let tx = writer.begin().await.unwrap();
        tx.execute(INVALID, &[]).await.unwrap_err();
        Some(tx.commit(rows.next).await)
    }

    async fn write_ignoring_errors(
        &self,
        writer: &mut PostgresWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        let tx = writer.begin().await.unwrap();
        tx.execute(VALID, &[]).await.unwrap_err();
        Some(tx.commit(rows.next).await)
    }
}

/// Writes with `writer.write`.
struct OneTrip(Database);

impl Subject for OneTrip {
    type Sink = PostgresSink;

    async fn connect(&self) -> Result<PostgresSink, SinkError> {
        Ok(self.0.sink(short_timeout()).await)
    }

    async fn write(
        &self,
        writer: &mut PostgresWriter,
        rows: Rows,
        _: &Pauses,
    ) -> Result<(), SinkError> {
        let (id, epoch, part) =
            (rows.first.signed(), rows.epoch.signed(), rows.partition.cast_signed() + 1);
        writer
            .write(("INSERT INTO bill VALUES ($1, $2, $3)", &[&id, &epoch, &part]), rows.next)
            .await
    }

    async fn read_back(&self, partition: u32) -> Result<Vec<Row>, BoxError> {
        read_back(&self.0, partition).await
    }

    fn beside(&self, _: &PostgresSink, _: &Grant) -> Option<PostgresWriter> {
        None
    }
}

impl FailingSubject for OneTrip {
    async fn set_outage(&self, outage: Outage, is_active: bool) -> Result<bool, BoxError> {
        self.0.set_outage(outage, is_active).await
    }

    async fn write_invalid(
        &self,
        writer: &mut PostgresWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        Some(writer.write((INVALID, &[]), rows.next).await)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_conform_under_failures() {
    let Some(database) = Database::new() else { return };
    let report = run_failures(&Right { database, settings: short_timeout() }).await;
    assert!(report.failed().is_empty() && report.has_passed("leader epoch"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_in_one_trip_conform_under_failures() {
    let Some(database) = Database::new() else { return };
    let report = run_failures(&OneTrip(database)).await;
    assert!(report.failed().is_empty() && report.has_passed("leader epoch"), "{report}");
}

#[tokio::test]
async fn write_runs_any_statement_with_the_documented_isolation_and_timeout() {
    let Some(database) = Database::new() else { return };
    database.sql(&format!(
        "ALTER DATABASE {} SET default_transaction_isolation = serializable;
         ALTER TABLE bill ADD session text
             DEFAULT current_setting('transaction_isolation') || ' ' || current_setting('statement_timeout');
         CREATE FUNCTION add_bill(bigint) RETURNS void LANGUAGE sql AS 'INSERT INTO bill VALUES ($1)';
         CREATE PROCEDURE put_bill(bigint) LANGUAGE sql AS 'INSERT INTO bill VALUES ($1)'",
        database.name
    ));
    let (mut writer, _) =
        owner(&database.sink(PostgresSettings::default()).await, &grant("ann", 1)).await;

    let statements = [
        "SELECT add_bill($1)",
        "/* INSERT */ SELECT add_bill($1)",
        "WITH added AS (INSERT INTO bill VALUES ($1)) SELECT 1",
        "CALL put_bill($1)",
        "insert into bill VALUES ($1) -- a comment",
        "INSERT INTO bill VALUES ($1);",
    ];
    for (id, statement) in (0_u64..).zip(statements) {
        writer.write((statement, &[&id.cast_signed()]), at(id + 1)).await.unwrap();
    }

    assert_eq!(database.bills(), [0, 1, 2, 3, 4, 5]);
    assert_eq!(database.sql("SELECT DISTINCT session FROM bill"), "read committed 10s");
}

#[tokio::test]
async fn commit_of_a_handler_is_refused_and_writes_nothing() {
    let Some(database) = Database::new() else { return };
    let (mut writer, _) =
        owner(&database.sink(PostgresSettings::default()).await, &grant("ann", 1)).await;

    for commit in ["COMMIT", "END", "COMMIT AND CHAIN"] {
        let tx = writer.begin().await.unwrap();
        tx.execute(VALID, &[]).await.unwrap();
        let error = tx.execute(commit, &[]).await.unwrap_err();
        assert!(error.to_string().contains("must not send COMMIT"), "{error}");
        assert_eq!(tx.commit(at(1)).await.unwrap_err().class(), ErrorClass::Misconfigured);
    }

    write(&mut writer, 0).await.unwrap();
    assert_eq!(database.bills(), [0]);
}

#[tokio::test]
async fn errors_of_the_server_have_the_documented_class() {
    let Some(database) = Database::new() else { return };
    database.sql(
        "CREATE TABLE keyed (key text PRIMARY KEY); CREATE TABLE monthly (month int) PARTITION BY LIST (month);
         CREATE SEQUENCE short MAXVALUE 2",
    );
    let sink = database.sink(PostgresSettings::default()).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;

    for (statement, class) in [
        (
            "INSERT INTO keyed VALUES ('a'), ('a') ON CONFLICT (key) DO UPDATE SET key = 'a'",
            ErrorClass::Data,
        ),
        (
            "INSERT INTO keyed SELECT string_agg(md5(n::text), '') FROM generate_series(1, 999) n",
            ErrorClass::Data,
        ),
        ("DO 'BEGIN ASSERT false; END'", ErrorClass::Data),
        ("INSERT INTO monthly VALUES (1)", ErrorClass::Misconfigured),
        ("SELECT nextval('short') FROM generate_series(1, 3)", ErrorClass::Misconfigured),
        ("INSERT INTO keyed (renamed) VALUES ('a')", ErrorClass::Misconfigured),
        ("INSERT INTO keyed VALUES ($1)", ErrorClass::Misconfigured),
        ("SELECT pg_terminate_backend(pg_backend_pid())", ErrorClass::Transient),
    ] {
        let raw = writer.begin().await.unwrap().client().execute(statement, &[]).await.unwrap_err();
        assert_eq!(sink.classify(&raw), Some(class), "{statement}: {raw:?}");
        assert_eq!(tenure_sink_postgres::classify(raw).class(), class, "{statement}");
    }

    let wrong_type = writer.write(("INSERT INTO keyed VALUES ($1)", &[&1_i32]), at(1)).await;
    assert_eq!(wrong_type.unwrap_err().class(), ErrorClass::Misconfigured);
}

#[tokio::test]
async fn statement_is_prepared_again_after_a_column_is_added() {
    let Some(database) = Database::new() else { return };
    let sink = database.sink(PostgresSettings { connections_max: 1, ..Default::default() }).await;
    let (mut writer, _) = owner(&sink, &grant("ann", 1)).await;
    let mut insert = async |next| {
        let tx = writer.begin().await?;
        tx.query(&tx.prepare("INSERT INTO bill VALUES (0) RETURNING *").await?, &[]).await?;
        tx.commit(at(next)).await
    };

    insert(1).await.unwrap();
    database.sql("ALTER TABLE bill ADD note text");
    assert_eq!(insert(2).await.unwrap_err().class(), ErrorClass::Transient);
    insert(2).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_beyond_the_idle_timeout_names_the_setting() {
    let Some(database) = Database::new() else { return };
    let settings = PostgresSettings {
        idle_in_transaction_timeout: Duration::from_secs(1),
        ..Default::default()
    };
    let (mut writer, _) = owner(&database.sink(settings).await, &grant("ann", 1)).await;

    let tx = writer.begin().await.unwrap();
    until("the idle timeout", || tx.client().is_closed());
    let error = tx.execute(VALID, &[]).await.unwrap_err();
    assert!(error.to_string().contains("idle_in_transaction_timeout"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_write_of_a_dead_owner_does_not_delay_the_next() {
    let Some(database) = Database::new() else { return };
    let settings = PostgresSettings { statement_timeout: 2 * TIMEOUT, ..Default::default() };
    let sink = database.sink(settings).await;
    let (mut dead, _) = owner(&sink, &grant("ann", 2)).await;
    let dying = tokio::spawn(async move {
        dead.write(("INSERT INTO bill SELECT 0 FROM pg_sleep(150)", &[]), at(1)).await
    });
    let blocked = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
    eventually(|| database.sql(blocked), |count| count == "1");
    dying.abort();

    let stale = sink.register(&grant("stale", 1)).await.unwrap_err();
    assert!(matches!(stale, SinkError::Fenced { .. }), "{stale}");
    assert_eq!(database.sql(blocked), "1", "a stale registration ends no connection");

    let started = Instant::now();
    let (_, resumed) = owner(&sink, &grant("bob", 3)).await;
    assert_elapsed("the takeover", started.elapsed(), Duration::from_secs(3));
    assert_eq!((resumed, database.bills()), (at(0), vec![]));
}

#[tokio::test]
async fn role_that_may_not_upgrade_is_refused_until_the_administrator_has() {
    let Some(database) = Database::new() else { return };
    let role = unique_name("service");
    database.sql(&format!(
        "{FENCE_0_1_6}; RESET ALL; CREATE ROLE {role} LOGIN; \
         GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO {role}"
    ));
    let url =
        format!("{}?user={role}", database.server.url_of(&database.name, database.server.port()));
    let sink = PostgresSink::connect_url(&url, PostgresSettings::default()).await.unwrap();
    let over_sqlx = SqlxSink::connect_url(&url, PostgresSettings::default()).await.unwrap();
    let ann = grant("ann", 1);
    let attempts = async || {
        [
            sink.migrate().await,
            sink.check_access(&ann).await,
            over_sqlx.migrate().await,
            over_sqlx.check_access(&ann).await,
        ]
    };

    for result in attempts().await {
        assert_refused(result, &["older than version 6", "`tenure sink sql postgres`"]);
    }

    database.sql(sql::MIGRATE);
    attempts().await.into_iter().for_each(Result::unwrap);
    let (mut writer, _) = owner(&sink, &ann).await;
    write(&mut writer, 0).await.unwrap();

    database.sql(&format!("REVOKE UPDATE ON tenure_fence_leader_epoch FROM {role}"));
    assert_refused(sink.check_access(&ann).await, &["tenure_fence_leader_epoch"]);
}

#[tokio::test]
async fn role_that_does_not_own_the_first_fence_installs_no_function() {
    let Some(database) = Database::new() else { return };
    let role = unique_name("service");
    database.sql(&format!(
        "{FENCE_0_1_0}; RESET ALL; CREATE ROLE {role} LOGIN; GRANT CREATE ON SCHEMA public TO {role}; \
         GRANT SELECT, INSERT, UPDATE ON tenure_fence TO {role}"
    ));
    let url =
        format!("{}?user={role}", database.server.url_of(&database.name, database.server.port()));
    let sink = PostgresSink::connect_url(&url, PostgresSettings::default()).await.unwrap();

    assert_refused(sink.migrate().await, &["must be owner", "`tenure sink sql postgres`"]);
    assert_eq!(database.sql("SELECT count(*) FROM pg_proc WHERE proname LIKE 'tenure%'"), "0");
}

fn assert_refused(result: Result<(), SinkError>, parts: &[&str]) {
    let Err(SinkError::Misconfigured(message)) = result else { panic!("{result:?}") };
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}
