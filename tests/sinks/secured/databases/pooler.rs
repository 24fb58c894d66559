//! All write paths behind a busy PgBouncer in transaction mode.

use std::time::Duration;

use tenure_harness::servers::{PASSWORD, PgBouncer, SERVICE, require};
use tenure_model::Epoch;
use tenure_sink_http::{Answer, Fences, PostgresFences};
use tenure_sink_postgres::{PostgresSettings, PostgresSink, PostgresUrl};
use tenure_sink_postgres_sqlx::{SqlxSink, sqlx};
use tokio::task::JoinSet;
use tokio_postgres::IsolationLevel;

use super::postgres::{new_database, shared};
use super::{acquire, assert_check_passes, assert_named, at, grant};

const INSERT: &str = "INSERT INTO bill VALUES ($1, $2)";
const BATCHES: u64 = 24;

/// Starts clients that occupy server connections and leave statements behind, under names that the drivers use too.
pub(super) fn compete(url: &str) -> JoinSet<()> {
    const LITTER: &str = "DO $$ BEGIN
        PREPARE sqlx_s_1 (int, bigint) AS SELECT 1; PREPARE s0 AS SELECT 1; PREPARE s1 AS SELECT 1;
        EXCEPTION WHEN duplicate_prepared_statement THEN NULL; END $$; SELECT pg_sleep(0.02)";

    let client = async |url: PostgresUrl| loop {
        if let Ok(client) = url.connect().await {
            while client.batch_execute(LITTER).await.is_ok() {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    let mut clients = JoinSet::new();
    for _ in 0..4 {
        clients.spawn(client(url.parse().unwrap()));
    }
    clients
}

async fn write_with_tokio_postgres(url: &str, part: i32) {
    let sink = PostgresSink::connect_url(url, PostgresSettings::default()).await.unwrap();
    sink.migrate().await.unwrap();
    let mut writer = acquire(&sink, &grant(part.cast_unsigned(), 1)).await;

    for next in 1..=BATCHES {
        let id = next.cast_signed();
        if next % 3 == 0 {
            writer.write((INSERT, &[&part, &id]), at(next)).await.unwrap();
            continue;
        }

        let tx = writer.begin().await.unwrap();
        let prepared = tx.prepare(INSERT).await.unwrap();
        if next % 3 == 1 {
            tx.execute(&prepared, &[&part, &id]).await.unwrap();
        } else {
            tx.execute(INSERT, &[&part, &id]).await.unwrap();
        }
        tx.commit(at(next)).await.unwrap();
    }
}

async fn write_with_sqlx(url: &str, part: i32) {
    let sink = SqlxSink::connect_url(url, PostgresSettings::default()).await.unwrap();
    sink.migrate().await.unwrap();
    let mut writer = acquire(&sink, &grant(part.cast_unsigned(), 1)).await;

    for next in 1..=BATCHES {
        let mut tx = writer.begin().await.unwrap();
        sqlx::query(INSERT)
            .bind(part)
            .bind(next.cast_signed())
            .execute(tx.connection())
            .await
            .unwrap();
        tx.commit(at(next)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_drivers_write_every_batch_without_an_error() {
    let Some(server) = shared() else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    let database = new_database(server);
    let url = server.secured_url(&database, pooler.port());
    let _competitors = compete(&url);

    tokio::join!(
        write_with_tokio_postgres(&url, 0),
        write_with_tokio_postgres(&url, 1),
        write_with_sqlx(&url, 2),
        write_with_sqlx(&url, 3),
    );

    let audit = "SELECT count(*), count(DISTINCT (part, id)), session FROM bill GROUP BY session";
    assert_eq!(server.sql(&database, audit), format!("{0}|{0}|read committed 10s", 4 * BATCHES));
    assert_check_passes(&url);
    let wrong = url.replace(PASSWORD, "wrong");
    assert_named(
        PostgresSink::connect_url(&wrong, PostgresSettings::default()).await,
        "the password",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn store_of_an_http_service_works_without_owning_its_tables() {
    let Some(server) = shared() else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    let pool =
        |url: &str| url.parse::<PostgresUrl>().unwrap().pool(&PostgresSettings::default()).unwrap();
    let database = new_database(server);
    PostgresFences::new(pool(&server.url_of(&database, server.port()))).migrate().await.unwrap();
    let grants = format!(
        "GRANT SELECT, INSERT, UPDATE ON tenure_http_fence, tenure_http_answer TO {SERVICE};
         GRANT DELETE ON tenure_http_answer TO {SERVICE}"
    );
    server.sql(&database, &grants);

    let url = server.secured_url(&database, pooler.port());
    let (_competitors, pool) = (compete(&url), pool(&url));
    let fences = PostgresFences::new(pool.clone());
    fences.migrate().await.unwrap();

    for next in 1..=BATCHES {
        let mut client = pool.get().await.unwrap();
        let builder = client.build_transaction().isolation_level(IsolationLevel::ReadCommitted);
        let mut tx = builder.start().await.unwrap();
        fences.register(&mut tx, "orders/0", Epoch::FIRST, "owner").await.unwrap();
        fences.begin(&mut tx, "orders/0", Epoch::FIRST).await.unwrap();
        fences
            .keep(&mut tx, "orders/0", "key", &Answer { status: 201, body: "done".into() })
            .await
            .unwrap();
        assert_eq!(fences.recall(&mut tx, "orders/0", "key").await.unwrap().unwrap().status, 201);
        fences.end(&mut tx, "orders/0", Some(at(next))).await.unwrap();
        tx.commit().await.unwrap();

        assert_eq!(fences.forget_answers(Duration::ZERO).await.unwrap(), 1);
    }
}
