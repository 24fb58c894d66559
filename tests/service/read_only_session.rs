//! The read-only default that protects sqlx never reaches another user, and never hides an operator's setting.

use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection, Executor, PgConnection, PgPool};
use tenure::postgres_sqlx::{PostgresSettings, SqlxSink, Tx};
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Pipeline};
use tenure_harness::servers::{PgBouncer, Postgres, require};

use crate::embedded::{BILLS, Embed, RUNTIME, Running, SCHEMA, bills_pipeline, eventually, start};

const POOL_SIZE: u32 = 4;

/// Stores the session's default after a failed nested `begin` as the reason of a letter.
async fn show_default(_: Message<i64>, tx: &mut Tx) -> Result<()> {
    let connection = tx.connection();
    connection.execute("SELECT 1 / 0").await.unwrap_err();
    connection.begin().await.unwrap_err();

    // Since 0.9.1, sqlx first rolls back to the savepoint that it could not create, and the next call returns that error.
    drop(connection.ping().await);

    Err(reject(default_of(connection).await?))
}

async fn bill(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    sqlx::query("INSERT INTO bills VALUES ($1)").bind(*cents).execute(tx.connection()).await?;
    Ok(())
}

async fn default_of(connection: &mut PgConnection) -> Result<String> {
    let rows = connection.fetch_all("SHOW default_transaction_read_only").await?;
    Ok(sqlx::Row::try_get(&rows[0], 0)?)
}

fn start_on(
    pipeline: &Pipeline,
    url: &str,
    add: fn(Service<Tx>, &str) -> Service<Tx>,
) -> (PgPool, Running) {
    let pool =
        RUNTIME.block_on(PgPoolOptions::new().max_connections(POOL_SIZE).connect(url)).unwrap();
    let sink = RUNTIME.block_on(SqlxSink::over(pool.clone(), PostgresSettings::default())).unwrap();
    (pool, start(add(pipeline.service(&[]).sink(sink), &pipeline.name)))
}

#[track_caller]
fn assert_writable(pool: &PgPool) {
    RUNTIME.block_on(async {
        let mut taken = Vec::new();
        for _ in 0..POOL_SIZE {
            let mut connection = pool.acquire().await.unwrap();
            assert_eq!(default_of(&mut connection).await.unwrap(), "off");
            taken.push(connection);
        }
    });
}

#[test]
fn protection_ends_when_the_address_leads_to_a_pooler() {
    const REASONS: &str = "SELECT reason FROM tenure_dead_letter ORDER BY record_offset";
    let Some(pipeline) = bills_pipeline(1) else { return };
    let Some(pooler) =
        require(Postgres::shared().and_then(|server| PgBouncer::start_plain(server.port())))
    else {
        return;
    };
    let (proxy, url) = pipeline.db.proxy();
    let (pool, running) =
        start_on(&pipeline, &url, |service, topic| service.on(topic, show_default));

    pipeline.produce(0, &["1"]);
    pipeline.db.reaches("SELECT to_regclass('tenure_dead_letter') IS NULL", "f");
    pipeline.db.reaches(REASONS, "on");
    assert_writable(&pool);

    proxy.redirect(pooler.port());
    proxy.cut();
    pipeline.produce(0, &["2"]);

    pipeline.db.reaches(REASONS, "on off");
    running.stop();
    assert_writable(&pool);
}

#[test]
fn commit_that_fails_returns_a_writable_session() {
    // Only the `COMMIT` itself evaluates the cursor.
    async fn fail_at_commit(_: Message<i64>, tx: &mut Tx) -> Result<()> {
        tx.connection()
            .execute("DECLARE late CURSOR WITH HOLD FOR SELECT current_setting('at commit')")
            .await?;
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (pool, running) =
        start_on(&pipeline, &pipeline.db.url, |service, topic| service.on(topic, fail_at_commit));

    pipeline.produce(0, &["1"]);
    pipeline.why_shows("42704");
    running.stop();

    assert_writable(&pool);
}

#[test]
fn alter_system_stops_the_writes_of_open_sessions() {
    let Some(server) = require(Postgres::start()) else { return };
    let db = Database::connect(&server.url_of(&server.new_database(), server.port()));
    db.sql(SCHEMA);
    let Some(pipeline) = Pipeline::new(db, 1) else { return };
    let set_default = |value: &str| {
        server
            .sql("postgres", &format!("ALTER SYSTEM SET default_transaction_read_only = {value}"));
        server.sql("postgres", "SELECT pg_reload_conf()");
        eventually(
            || pipeline.db.sql("SHOW default_transaction_read_only"),
            |found| found == value,
        );
    };

    let (_pool, _running) =
        start_on(&pipeline, &pipeline.db.url, |service, topic| service.on(topic, bill));
    pipeline.produce(0, &["1"]);
    pipeline.db.reaches(BILLS, "1");

    set_default("on");
    pipeline.produce(0, &["2"]);
    pipeline.why_shows("read-only");
    assert_eq!(pipeline.db.sql(BILLS), "1");

    set_default("off");
    pipeline.db.reaches(BILLS, "1 2");
}
