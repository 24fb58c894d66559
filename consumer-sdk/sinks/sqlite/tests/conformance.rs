//! The conformance kit against a real file.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "clippy exempts only test functions, and the report is for the reader of a failure"
)]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::conformance::{
    self, Check, Damage, FailingSubject, Options, Outage, Pauses, Row, Rows, Subject,
};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sink_sqlite::rusqlite::Connection;
use tenure_sink_sqlite::{SqliteSettings, SqliteSink, SqliteWriter};

#[derive(Debug)]
struct File {
    path: PathBuf,
    settings: SqliteSettings,
}

impl Subject for File {
    type Sink = SqliteSink;

    async fn connect(&self) -> Result<SqliteSink, SinkError> {
        let sink = SqliteSink::open(&self.path, self.settings.clone()).await?;
        sink.migrate().await?;
        sink.with_connection(|connection| {
            connection.execute_batch(
                "CREATE TABLE IF NOT EXISTS effect (part INTEGER, id INTEGER NOT NULL, epoch INTEGER)",
            )
        })
        .await?;
        Ok(sink)
    }

    async fn write(
        &self,
        writer: &mut SqliteWriter,
        rows: Rows,
        pauses: &Pauses,
    ) -> Result<(), SinkError> {
        let mut tx = writer.begin().await?;
        for offset in rows.offsets() {
            let parameters = (rows.partition, offset.signed(), rows.epoch.get().cast_signed());
            tx.execute("INSERT INTO effect VALUES (?1, ?2, ?3)", parameters).await?;
            pauses.here().await;
        }
        tx.commit(rows.next).await
    }

    async fn read_back(&self, partition: u32) -> Result<Vec<Row>, BoxError> {
        let connection = Connection::open(&self.path)?;
        let mut statement = connection
            .prepare("SELECT id, epoch FROM effect WHERE part = ?1 ORDER BY id, rowid")?;
        let found = statement.query_map([partition], |row| Ok((row.get(0)?, row.get(1)?)))?;
        let mut rows = Vec::new();
        for pair in found {
            let (id, epoch): (i64, i64) = pair?;
            let offset = NextOffset::from_signed(id)?;
            rows.push(Row { offset, epoch: Epoch::new(epoch.cast_unsigned())? });
        }
        Ok(rows)
    }

    fn beside(&self, sink: &SqliteSink, grant: &Grant) -> Option<SqliteWriter> {
        Some(sink.writer(grant))
    }

    async fn applied(&self, writer: &mut SqliteWriter) -> Result<Option<NextOffset>, SinkError> {
        Ok(Some(writer.begin().await?.applied().unwrap_or(NextOffset::ZERO)))
    }

    async fn damage(&self, partition: u32, damage: Damage) -> Result<bool, BoxError> {
        Connection::open(&self.path)?.execute_batch(&damage.sql(partition))?;
        Ok(true)
    }
}

fn handovers() -> u32 {
    if std::env::var("TENURE_TEST_TIER").is_ok_and(|tier| tier == "full") { 1000 } else { 100 }
}

async fn failed_of(settings: SqliteSettings, options: Options) -> Vec<Check> {
    let folder = tempfile::tempdir().unwrap();
    let settings = SqliteSettings { busy_timeout: Duration::from_secs(2), ..settings };
    let subject = Arc::new(File { path: folder.path().join("data.db"), settings });
    let report = conformance::run(&subject, options).await;
    println!("{report}");
    report.failed()
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_conforms() {
    let seed =
        std::env::var("TENURE_SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    let options = Options { handovers: handovers(), ..Options::with_seed(seed) };
    assert_eq!(failed_of(SqliteSettings::default(), options).await, Vec::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn kit_catches_the_damage_without_fencing() {
    for check in [Check::StaleWrite, Check::LateRegistration, Check::Retire, Check::Restart] {
        let folder = tempfile::tempdir().unwrap();
        let settings = SqliteSettings { dangerously_without_fencing: true, ..Default::default() };
        let subject = Arc::new(File { path: folder.path().join("data.db"), settings });
        let outcome = conformance::run_one(&subject, Options::with_seed(1), check).await;
        println!("{outcome}");
        assert!(matches!(outcome.verdict, conformance::Verdict::Failed(_)), "{outcome}");
    }
}

impl FailingSubject for File {
    async fn set_outage(&self, outage: Outage, is_active: bool) -> Result<bool, BoxError> {
        let statement = match (outage, is_active) {
            (Outage::Misconfigured, true) => "ALTER TABLE effect RENAME TO renamed",
            (Outage::Misconfigured, false) => "ALTER TABLE renamed RENAME TO effect",
            _ => return Ok(false),
        };
        Connection::open(&self.path)?.execute_batch(statement)?;
        Ok(true)
    }

    async fn write_invalid(
        &self,
        writer: &mut SqliteWriter,
        _: Rows,
    ) -> Option<Result<(), SinkError>> {
        Some(
            writer
                .begin()
                .await
                .unwrap()
                .execute("INSERT INTO effect VALUES (0, NULL, 1)", [])
                .await
                .map(drop),
        )
    }

    async fn write_ignoring_errors(
        &self,
        writer: &mut SqliteWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        let mut tx = writer.begin().await.unwrap();
        tx.execute("INSERT INTO effect VALUES (0, 0, 1)", []).await.unwrap_err();
        Some(tx.commit(rows.next).await)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conforms_under_failures() {
    let directory = tempfile::tempdir().unwrap();
    let subject =
        File { path: directory.path().join("data.db"), settings: SqliteSettings::default() };
    let report = conformance::run_failures(&subject).await;
    assert!(report.failed().is_empty() && report.has_passed("leader epoch"), "{report}");
}
