//! The Rust programs with sqlx and rusqlite, which have a transaction for each record.

use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, StreamConsumer};
use tenure::mysql::sqlx::query::Query;
use tenure::mysql::sqlx::{
    self, Connection as _, Database, Encode, Executor, IntoArguments, MySql, PgPool, Postgres, Type,
};
use tenure::sqlite::rusqlite;
use tenure::{Message, Service, adapter, mysql, postgres_sqlx, sqlite};

use super::postgres::{STORE_OFFSET, UPSERT};
use super::{consumer, count};
use crate::BenchError;
use crate::loops::case::{Driver, Program};
use crate::loops::orders::Order;
use crate::loops::worker::Job;

const MYSQL_UPSERT: &str = "INSERT INTO balances VALUES (?, 1, ?, ?) ON DUPLICATE KEY \
    UPDATE orders = orders + 1, cents = cents + VALUES(cents), sent = VALUES(sent)";
const MYSQL_STORE_OFFSET: &str = "UPDATE offsets SET next_offset = ? WHERE partition_index = ?";

/// As durable as the service's connection.
const SQLITE_PRAGMAS: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL";

pub(super) async fn run(job: &'static Job, driver: Driver) -> Result<(), BenchError> {
    let group = &job.group;
    let topic = job.topic.as_str();

    match (driver, job.program) {
        (Driver::Sqlx, Program::Tenure) => {
            Service::from_env(group)?.on(topic, on_sqlx).run().await?
        }
        (Driver::Mysql, Program::Tenure) => {
            Service::from_env(group)?.on(topic, on_mysql).run().await?
        }
        (Driver::Sqlite, Program::Tenure) => {
            Service::from_env(group)?.on(topic, on_sqlite).run().await?
        }
        (Driver::Adapter, Program::Tenure) => {
            let pool = PgPool::connect(&job.database_url).await?;
            Service::from_env(group)?.on(topic, on_adapter).sink(pool).run().await?;
        }
        (Driver::Sqlx | Driver::Adapter, _) => {
            tokio::spawn(sqlx_loop::<Postgres>(job, STORE_OFFSET, UPSERT)).await??;
        }
        (Driver::Mysql, _) => {
            tokio::spawn(sqlx_loop::<MySql>(job, MYSQL_STORE_OFFSET, MYSQL_UPSERT)).await??;
        }
        (Driver::Sqlite, _) => tokio::task::spawn_blocking(|| sqlite_loop(job)).await??,
        _ => return Err("Rust has no such driver".into()),
    }
    Ok(())
}

async fn on_sqlx(order: Message<Order>, tx: &mut postgres_sqlx::Tx) -> tenure::Result<()> {
    bill::<Postgres>(UPSERT, order.value()).execute(tx.as_mut()).await?;
    Ok(())
}

async fn on_adapter(order: Message<Order>, tx: &mut adapter::Tx<PgPool>) -> tenure::Result<()> {
    bill::<Postgres>(UPSERT, order.value()).execute(tx.as_mut()).await?;
    Ok(())
}

async fn on_mysql(order: Message<Order>, tx: &mut mysql::Tx) -> tenure::Result<()> {
    tx.execute(bill::<MySql>(MYSQL_UPSERT, order.value())).await?;
    Ok(())
}

async fn on_sqlite(order: Message<Order>, tx: &mut sqlite::Tx) -> tenure::Result<()> {
    tx.execute(UPSERT, (order.customer, order.cents, order.sent)).await?;
    count(1);
    Ok(())
}

fn bill<D: Database>(upsert: &'static str, order: &Order) -> Query<'static, D, D::Arguments>
where
    i32: for<'q> Encode<'q, D> + Type<D>,
    i64: for<'q> Encode<'q, D> + Type<D>,
{
    count(1);
    sqlx::query(upsert).bind(order.customer).bind(order.cents).bind(order.sent)
}

async fn sqlx_loop<D: Database>(
    job: &Job,
    store_offset: &'static str,
    upsert: &'static str,
) -> Result<(), BenchError>
where
    i32: for<'q> Encode<'q, D> + Type<D>,
    i64: for<'q> Encode<'q, D> + Type<D>,
    D::Arguments: IntoArguments<D>,
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    let consumer: StreamConsumer = consumer(job, 0)?;
    let mut connection = D::Connection::connect(&job.database_url).await?;

    loop {
        let message = consumer.recv().await?;
        let order = serde_json::from_slice(message.payload().unwrap_or_default())?;

        let mut tx = connection.begin().await?;
        let offset = sqlx::query(store_offset).bind(message.offset() + 1).bind(message.partition());
        offset.execute(&mut *tx).await?;
        bill::<D>(upsert, &order).execute(&mut *tx).await?;
        tx.commit().await?;
    }
}

fn sqlite_loop(job: &Job) -> Result<(), BenchError> {
    let consumer: BaseConsumer = consumer(job, 0)?;
    let mut connection =
        rusqlite::Connection::open(job.database_url.trim_start_matches("sqlite:"))?;
    connection.execute_batch(SQLITE_PRAGMAS)?;

    for message in consumer.iter() {
        let message = message?;
        let order: Order = serde_json::from_slice(message.payload().unwrap_or_default())?;

        let tx = connection.transaction()?;
        tx.prepare_cached(STORE_OFFSET)?.execute((message.offset() + 1, message.partition()))?;
        tx.prepare_cached(UPSERT)?.execute((order.customer, order.cents, order.sent))?;
        tx.commit()?;
        count(1);
    }
    Ok(())
}
