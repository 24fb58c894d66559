//! How each library meets a fault.

use std::time::Duration;

use tenure::mysql::sqlx::pool::PoolOptions;
use tenure::mysql::sqlx::{self, AssertSqlSafe, Connection, MySqlConnection, PgConnection};
use tenure::postgres::tokio_postgres::Client;
use tenure::postgres::{PostgresSettings, PostgresSink};
use tenure::sqlite::rusqlite;
use tenure::{Result, Transaction, mysql, postgres, postgres_sqlx, sqlite};
use tenure_harness::pipeline::Dialect;

use super::cases::{Case, Fault};

pub(super) trait Driver: Transaction {
    const DIALECT: Dialect;

    fn write(&mut self, sql: String) -> impl Future<Output = Result<()>> + Send;

    /// Meets the fault in the handler's transaction.
    fn fail(&mut self, case: Case) -> impl Future<Output = Result<()>> + Send;

    /// Meets the fault on another connection.
    fn fail_outside(url: &str, case: Case) -> impl Future<Output = Result<()>> + Send;
}

impl Driver for postgres::Tx {
    const DIALECT: Dialect = Dialect::Postgres;

    async fn write(&mut self, sql: String) -> Result<()> {
        Ok(self.execute(&sql, &[]).await.map(drop)?)
    }

    async fn fail(&mut self, case: Case) -> Result<()> {
        fail_tokio_postgres(self.client(), case).await
    }

    async fn fail_outside(url: &str, case: Case) -> Result<()> {
        let settings = PostgresSettings { connections_max: 1, ..Default::default() };
        let sink = PostgresSink::connect_url(url, settings).await?;
        let client = sink.pool().get().await?;
        if case.fault != Fault::Busy {
            return fail_tokio_postgres(&client, case).await;
        }

        let mut timeouts = sink.pool().timeouts();
        timeouts.wait = Some(Duration::ZERO);
        case.wrap(sink.pool().timeout_get(&timeouts).await)
    }
}

impl Driver for postgres_sqlx::Tx {
    const DIALECT: Dialect = Dialect::Postgres;

    async fn write(&mut self, sql: String) -> Result<()> {
        Ok(sqlx::query(AssertSqlSafe(sql)).execute(self.connection()).await.map(drop)?)
    }

    async fn fail(&mut self, case: Case) -> Result<()> {
        fail_sqlx(self.connection(), case).await
    }

    async fn fail_outside(url: &str, case: Case) -> Result<()> {
        if case.fault == Fault::Busy {
            return case.wrap(exhaust_pool::<sqlx::Postgres>(url).await);
        }
        fail_sqlx(&mut PgConnection::connect(url).await?, case).await
    }
}

impl Driver for mysql::Tx {
    const DIALECT: Dialect = Dialect::Mysql;

    async fn write(&mut self, sql: String) -> Result<()> {
        Ok(self.execute(sqlx::query(AssertSqlSafe(sql))).await.map(drop)?)
    }

    async fn fail(&mut self, case: Case) -> Result<()> {
        fail_mysql(self.connection()?, case).await
    }

    async fn fail_outside(url: &str, case: Case) -> Result<()> {
        if case.fault == Fault::Busy {
            return case.wrap(exhaust_pool::<sqlx::MySql>(url).await);
        }
        fail_mysql(&mut MySqlConnection::connect(url).await?, case).await
    }
}

impl Driver for sqlite::Tx {
    const DIALECT: Dialect = Dialect::Sqlite;

    async fn write(&mut self, sql: String) -> Result<()> {
        Ok(self.execute(sql, []).await.map(drop)?)
    }

    async fn fail(&mut self, case: Case) -> Result<()> {
        self.run(move |connection| Ok(fail_sqlite(connection, case))).await?
    }

    async fn fail_outside(url: &str, case: Case) -> Result<()> {
        let connection = rusqlite::Connection::open(url.trim_start_matches("sqlite:"))?;
        connection.busy_timeout(Duration::ZERO)?;
        fail_sqlite(&connection, case)
    }
}

async fn fail_tokio_postgres(client: &Client, case: Case) -> Result<()> {
    let sql = statement(Dialect::Postgres, case.fault);
    if case.fault == Fault::Lost {
        client.batch_execute(sql).await.unwrap_err();
    }
    case.wrap(client.batch_execute(sql).await)
}

async fn fail_sqlx(connection: &mut PgConnection, case: Case) -> Result<()> {
    let sql = statement(Dialect::Postgres, case.fault);
    if case.fault == Fault::Lost {
        sqlx::raw_sql(sql).execute(&mut *connection).await.unwrap_err();
    }
    case.wrap(sqlx::raw_sql(sql).execute(connection).await)
}

async fn fail_mysql(connection: &mut MySqlConnection, case: Case) -> Result<()> {
    let sql = statement(Dialect::Mysql, case.fault);
    if case.fault == Fault::Lost {
        sqlx::raw_sql(sql).execute(&mut *connection).await.unwrap_err();
    }
    case.wrap(sqlx::raw_sql(sql).execute(connection).await)
}

fn fail_sqlite(connection: &rusqlite::Connection, case: Case) -> Result<()> {
    let result = connection.execute_batch(statement(Dialect::Sqlite, case.fault));
    connection.execute_batch("PRAGMA query_only = off")?;
    case.wrap(result)
}

async fn exhaust_pool<D: sqlx::Database>(url: &str) -> sqlx::Result<()> {
    let options = PoolOptions::<D>::new().max_connections(1);
    let pool = options.acquire_timeout(Duration::from_millis(50)).connect_lazy(url)?;

    let _held = pool.acquire().await?;
    pool.acquire().await.map(drop)
}

fn statement(dialect: Dialect, fault: Fault) -> &'static str {
    match (dialect, fault) {
        (_, Fault::Constraint) => "INSERT INTO bills VALUES (NULL)",
        (Dialect::Postgres, Fault::Lost | Fault::Shutdown) => {
            "SELECT pg_terminate_backend(pg_backend_pid())"
        }
        (Dialect::Postgres, Fault::Deadlock) => "DO 'BEGIN RAISE deadlock_detected; END'",
        (Dialect::Postgres, Fault::ReadOnly) => "SET TRANSACTION READ ONLY; DELETE FROM bills",
        (Dialect::Mysql, Fault::Lost | Fault::Shutdown) => "KILL CONNECTION_ID()",
        (Dialect::Mysql, Fault::Deadlock) => "SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213",
        (Dialect::Mysql, Fault::ReadOnly) => "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1290",
        (Dialect::Sqlite, Fault::Busy) => "BEGIN IMMEDIATE",
        (Dialect::Sqlite, Fault::ReadOnly) => "PRAGMA query_only = on; DELETE FROM bills",
        (Dialect::Sqlite, Fault::MalformedJson) => "SELECT json('{')",
        _ => panic!("no statement causes {fault:?} on {dialect:?}"),
    }
}
