//! The PostgreSQL sink over sqlx on a real server.

use std::sync::Arc;
use std::time::Duration;

use tenure_harness::figures::tell;
use tenure_harness::proxy::Proxy;
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::conformance::{
    self, Check, Damage, FailingSubject, Outage, Pauses, Row, Rows, Subject, Verdict,
};
use tenure_sdk::sink::{BoxError, ErrorClass, FencedSink, FencedWriter, SinkError, Verified};
use tenure_sink_postgres_sqlx::sqlx::postgres::PgPoolOptions;
use tenure_sink_postgres_sqlx::sqlx::{Connection as _, PgPool, query, raw_sql};
use tenure_sink_postgres_sqlx::{PostgresSettings, SqlxSink, SqlxWriter, classify};

use crate::conformance::failures::{INVALID, VALID, short_timeout};
use crate::conformance::kit::{options, read_back};
use crate::conformance::postgres::Database;

const INSERT: &str = "INSERT INTO bill VALUES ($1, $2, $3)";

async fn sink(database: &Database, port: u16, settings: PostgresSettings) -> SqlxSink {
    let pool: PgPool = PgPoolOptions::new()
        .max_connections(40)
        .acquire_timeout(settings.connect_timeout)
        .connect_lazy(&database.server.url_of(&database.name, port))
        .unwrap();
    let sink = SqlxSink::over(pool, settings).await.unwrap();
    sink.migrate().await.unwrap();
    sink.migrate().await.unwrap();
    sink
}

fn grant(member: &str, epoch: u64) -> Grant {
    conformance::grant(member, 0, Epoch::new(epoch).unwrap())
}

fn at(offset: u64) -> NextOffset {
    NextOffset::new(offset).unwrap()
}

async fn own<S: FencedSink>(sink: &S, grant: &Grant) -> (S::Writer, NextOffset) {
    let mut writer = sink.register(grant).await.unwrap().writer;
    let next = match writer.resume(&Verified::without_coordinator(false)).await.unwrap() {
        Some(next) => next,
        None => writer.initialise(NextOffset::ZERO).await.unwrap(),
    };
    (writer, next)
}

async fn write(writer: &mut SqlxWriter, id: u64) -> Result<(), SinkError> {
    let mut tx = writer.begin().await?;
    let insert = query(INSERT).bind(id.cast_signed()).bind(0_i64).bind(1_i32);
    insert.execute(tx.connection()).await.map_err(classify)?;
    tx.commit(at(id + 1)).await
}

struct Right {
    database: Database,
    settings: PostgresSettings,
}

impl Subject for Right {
    type Sink = SqlxSink;

    async fn connect(&self) -> Result<SqlxSink, SinkError> {
        Ok(sink(&self.database, self.database.server.port(), self.settings.clone()).await)
    }

    async fn write(
        &self,
        writer: &mut SqlxWriter,
        rows: Rows,
        pauses: &Pauses,
    ) -> Result<(), SinkError> {
        let mut tx = writer.begin().await?;
        let part = i32::try_from(rows.partition).expect("the kit's partitions are few") + 1;
        let epoch = rows.epoch.get().cast_signed();
        for offset in rows.offsets() {
            let insert = query(INSERT).bind(offset.signed()).bind(epoch).bind(part);
            tx.execute(insert).await?;
            pauses.here().await;
        }
        tx.commit(rows.next).await
    }

    async fn read_back(&self, partition: u32) -> Result<Vec<Row>, BoxError> {
        read_back(&self.database, partition).await
    }

    fn beside(&self, sink: &SqlxSink, grant: &Grant) -> Option<SqlxWriter> {
        Some(sink.writer(grant))
    }

    async fn applied(&self, writer: &mut SqlxWriter) -> Result<Option<NextOffset>, SinkError> {
        Ok(Some(writer.begin().await?.applied().unwrap_or(NextOffset::ZERO)))
    }

    async fn damage(&self, partition: u32, damage: Damage) -> Result<bool, BoxError> {
        self.database.server.sql(&self.database.name, &damage.sql(partition));
        Ok(true)
    }
}

fn settings() -> PostgresSettings {
    PostgresSettings {
        idle_in_transaction_timeout: Duration::from_millis(500),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_over_sqlx_conforms() {
    let Some(database) = Database::new() else { return };
    let subject = Arc::new(Right { database, settings: settings() });
    let report = conformance::run(&subject, options()).await;
    tell(&report);
    assert_eq!(report.failed(), Vec::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn kit_catches_the_damage_over_sqlx_without_fencing() {
    let Some(database) = Database::new() else { return };
    let settings = PostgresSettings { dangerously_without_fencing: true, ..settings() };
    let subject = Arc::new(Right { database, settings });
    for check in [Check::StaleWrite, Check::LateRegistration] {
        let outcome = conformance::run_one(&subject, options(), check).await;
        assert!(matches!(outcome.verdict, Verdict::Failed(_)), "{outcome}");
    }
}

#[tokio::test]
async fn services_on_both_drivers_share_one_fence() {
    let Some(database) = Database::new() else { return };
    let by_sqlx = sink(&database, database.server.port(), settings()).await;
    let by_tokio = database.sink(settings()).await;
    let (mut first, _) = own(&by_sqlx, &grant("ann", 1)).await;
    write(&mut first, 0).await.unwrap();
    let (mut second, resumed) = own(&by_tokio, &grant("bob", 2)).await;
    assert_eq!(resumed, at(1));
    assert!(matches!(write(&mut first, 1).await, Err(SinkError::Fenced { .. })));
    crate::conformance::postgres::write(&mut second, 1).await.unwrap();
    let (_, resumed) = own(&by_sqlx, &grant("cid", 3)).await;
    assert_eq!((resumed, database.bills()), (at(2), vec![0, 1]));
}

#[tokio::test]
async fn begin_inside_the_transaction_is_a_savepoint_and_an_end_inside_moves_no_offset() {
    let Some(database) = Database::new() else { return };
    let sink = sink(&database, database.server.port(), settings()).await;
    let (mut writer, _) = own(&sink, &grant("ann", 1)).await;
    let mut tx = writer.begin().await.unwrap();
    let insert = |id: i64| query(INSERT).bind(id).bind(0_i64).bind(1_i32);
    let mut inner = tx.connection().begin().await.unwrap();
    insert(0).execute(&mut *inner).await.unwrap();
    inner.commit().await.unwrap();
    let mut undone = tx.connection().begin().await.unwrap();
    insert(9).execute(&mut *undone).await.unwrap();
    undone.rollback().await.unwrap();
    assert_eq!(database.bills(), Vec::<u64>::new(), "nothing is in before the commit");
    tx.commit(at(1)).await.unwrap();
    assert_eq!(database.bills(), vec![0]);

    let mut tx = writer.begin().await.unwrap();
    raw_sql("ROLLBACK").execute(tx.connection()).await.unwrap();
    let refused = tx.commit(at(2)).await.unwrap_err();
    assert!(matches!(refused, SinkError::Misconfigured(_)), "{refused}");
}

#[tokio::test]
async fn refused_data_and_a_dropped_transaction_leave_everything_as_it_was() {
    let Some(database) = Database::new() else { return };
    let sink = sink(&database, database.server.port(), settings()).await;
    let (mut writer, _) = own(&sink, &grant("ann", 1)).await;
    let mut tx = writer.begin().await.unwrap();
    let negative = query(INSERT).bind(0_i64).bind(0_i64).bind(-1_i32);
    let refused = negative.execute(tx.connection()).await.map_err(classify).unwrap_err();
    assert!(matches!(refused, SinkError::Rejected(_)), "{refused}");
    tx.commit(at(1)).await.unwrap_err();
    let mut dropped = writer.begin().await.unwrap();
    let insert = query(INSERT).bind(0_i64).bind(0_i64).bind(1_i32);
    insert.execute(dropped.connection()).await.unwrap();
    drop(dropped);
    let mut tx = writer.begin().await.unwrap();
    let missing = query("INSERT INTO nowhere VALUES (0)").execute(tx.connection()).await;
    let refused = missing.map_err(classify).unwrap_err();
    assert!(matches!(refused, SinkError::Misconfigured(_)), "{refused}");
    drop(tx);
    assert_eq!(database.bills(), Vec::<u64>::new());
    write(&mut writer, 0).await.unwrap();
}

#[tokio::test]
async fn lost_answer_to_commit_is_found_out_by_the_commit_over_sqlx() {
    let Some(database) = Database::new() else { return };
    let proxy = Proxy::to_port(database.server.port());
    let settings =
        PostgresSettings { statement_timeout: Duration::from_secs(3), ..Default::default() };
    let sink = sink(&database, proxy.port(), settings).await;
    let (mut writer, _) = own(&sink, &grant("ann", 1)).await;
    proxy.hold_answers_after(b"COMMIT\0");
    write(&mut writer, 0).await.unwrap();
    assert!(proxy.answer_kept(Duration::ZERO), "the answer was held");
    assert_eq!(database.bills(), vec![0]);
    write(&mut writer, 1).await.unwrap();
    assert_eq!(database.bills(), vec![0, 1]);
}

impl FailingSubject for Right {
    async fn set_outage(&self, outage: Outage, is_active: bool) -> Result<bool, BoxError> {
        self.database.set_outage(outage, is_active).await
    }

    async fn write_invalid(
        &self,
        writer: &mut SqlxWriter,
        _: Rows,
    ) -> Option<Result<(), SinkError>> {
        Some(writer.begin().await.unwrap().execute(query(INVALID)).await.map(drop))
    }

    async fn write_ignoring_errors(
        &self,
        writer: &mut SqlxWriter,
        rows: Rows,
    ) -> Option<Result<(), SinkError>> {
        let mut tx = writer.begin().await.unwrap();
        tx.execute(query(VALID)).await.unwrap_err();
        Some(tx.commit(rows.next).await)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conforms_under_failures() {
    let Some(database) = Database::new() else { return };
    let subject = Right { database, settings: short_timeout() };
    let report = conformance::run_failures(&subject).await;
    assert!(report.failed().is_empty() && report.has_passed("leader epoch"), "{report}");
}

#[tokio::test]
async fn invalidated_statement_is_transient_through_anyhow_and_is_prepared_again() {
    let Some(database) = Database::new() else { return };
    let url = database.server.url_of(&database.name, database.server.port());
    let sink =
        SqlxSink::connect_url(&url, PostgresSettings { connections_max: 1, ..Default::default() })
            .await
            .unwrap();
    sink.migrate().await.unwrap();
    let (mut writer, _) = own(&sink, &grant("ann", 1)).await;
    let mut insert = async |next| -> anyhow::Result<()> {
        let mut tx = writer.begin().await?;
        query("INSERT INTO bill VALUES (0) RETURNING *").fetch_one(tx.connection()).await?;
        Ok(tx.commit(at(next)).await?)
    };

    insert(1).await.unwrap();
    database.sql("ALTER TABLE bill ADD note text");
    let error: BoxError = insert(2).await.unwrap_err().into();
    assert_eq!(sink.classify(error.source().unwrap()), Some(ErrorClass::Transient));
    insert(2).await.unwrap();
}
