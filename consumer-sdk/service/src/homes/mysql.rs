//! MySQL and MariaDB through sqlx.

use std::sync::Arc;

use futures::future::BoxFuture;
use sqlx::mysql::{MySqlDatabaseError, MySqlRow};
use sqlx::{AssertSqlSafe, Connection, Row};
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::rows::{Columns, Rows};
use tenure_sdk::sink::{Activity, CallLimits, FenceStore, FenceWriter, Reconnect, SinkError};
pub use tenure_sink_mysql::{MysqlSettings, MysqlSink, MysqlTransaction as Tx, sqlx};
use tenure_sink_mysql::{classify, connect_options, sql};

use crate::dialect::Dialect;
use crate::home::Work;
use crate::home::{
    Ending, Holder, Home, LockTimeout, Pending, Transaction, Usage, write_separately,
};
use crate::settings::Settings;

/// Only MariaDB runs the comment.
const SET_UP_LIMITS: &str = "SET @@SESSION.lock_wait_timeout = 1, @@SESSION.innodb_lock_wait_timeout = 1 \
    /*M! , @@SESSION.max_statement_time = 25 */";

const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// Part of sqlx's message for a deadlock, at which the server itself rolls the transaction back.
const DEADLOCK: &str = "1213 (40001)";

/// Describes the oldest transaction in the database. It needs the `PROCESS` privilege.
const SELECT_HOLDER: &str = "SELECT CONCAT('connection ', id, ' (user ', user, ')') \
    FROM information_schema.innodb_trx JOIN information_schema.processlist ON id = trx_mysql_thread_id \
    WHERE db = DATABASE() ORDER BY trx_started LIMIT 1";

impl Transaction for Tx {
    type Sink = MysqlSink;
    type Home = MysqlSink;

    fn connect(settings: &Settings) -> Pending<'_, MysqlSink> {
        let of_sink = MysqlSettings {
            connections_max: settings.connections_max.into(),
            idle_in_transaction_timeout: settings.idle_in_transaction_timeout,
            ..MysqlSettings::default()
        };
        Box::pin(async {
            let url = settings.require_database("mysql://USER@HOST/DATABASE")?;
            MysqlSink::connect_as(connect_options(url)?, settings.database_login.clone(), of_sink)
                .await
        })
    }

    fn activity(&self) -> Option<Arc<dyn Activity>> {
        Some(Self::activity(self))
    }

    fn check_connection(&mut self) -> Pending<'_, ()> {
        Box::pin(Self::check_connection(self))
    }

    fn find_ending<'a>(
        &'a mut self,
        error: &'a str,
        is_connected: bool,
    ) -> BoxFuture<'a, Option<Ending>> {
        Box::pin(async move {
            let has_ended =
                is_connected && !error.contains(DEADLOCK) && self.may_have_committed().await;
            has_ended.then_some(Ending::AnyCall)
        })
    }

    fn usage(&self) -> Usage {
        Usage {
            has_queued: false,
            needs_own_transaction: self.has_refused_connection(),
            is_exposed: self.is_exposed(),
            has_ended: self.has_ended(),
        }
    }

    fn note_sharing(&mut self) {
        self.withhold_connection();
    }

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        let query = sqlx::query(AssertSqlSafe(script)).persistent(false);
        Box::pin(async move { self.execute(query).await.map(drop) })
    }
}

impl Home for MysqlSink {
    type Tx = Tx;
    type Pool = Self;
    type Sink = Self;

    const DIALECT: Option<Dialect> = Some(Dialect::Mysql);

    fn open(sink: Self, settings: &Settings) -> Result<Self, SinkError> {
        let deadline = settings.deadline();
        Ok(sink.limited(CallLimits { deadline, limits_pauses: settings.has_idle_timeout }))
    }

    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self> {
        builder.home(self.clone())
    }

    fn write<'a>(
        &'a self,
        writer: &'a mut FenceWriter<Self>,
        work: Work<Tx>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        write_separately(self, writer, work, next)
    }

    fn as_sink(&self) -> Option<&Self> {
        Some(self)
    }

    fn install_fence<'a>(&'a self, grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(async move {
            self.migrate().await?;
            self.check_access(grant).await
        })
    }

    fn fence_sql(&self) -> Option<(String, String)> {
        let table = &self.settings().table;
        let script = format!("{};\n{};", sql::MIGRATE, sql::MIGRATE_LEADER_EPOCH);
        Some((table.clone(), script.replace("tenure_fence", table)))
    }

    fn select_holder_at_work(&self, holder: Holder<'_>) -> Option<String> {
        Self::select_holder_at_work(self, holder.grant)
    }

    fn end_session(&self, holder: Holder<'_>) -> Pending<'static, ()> {
        let sink = self.clone();
        let grant = holder.grant.clone();
        Box::pin(async move { Self::end_session(&sink, &grant).await })
    }

    fn cancel_abandoned<'a>(&'a self, holder: Holder<'a>) -> Pending<'a, ()> {
        Box::pin(self.cancel_statement(holder.grant))
    }

    fn unscheduled_pool_size(&self) -> Option<usize> {
        self.settings().connections_max.try_into().ok()
    }

    fn reconnect(&self) -> Option<&Reconnect> {
        Some(self.reconnect())
    }

    fn set_up<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            // No handler may inherit the limits.
            let mut connection = self.acquire().await?;
            connection.close_on_drop();

            for text in [SET_UP_LIMITS, script, "COMMIT"] {
                let Err(error) = sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut *connection).await
                else {
                    continue;
                };
                if !is_lock_timeout(&error) {
                    return Err(classify(error));
                }

                drop(connection);
                let rows = self.query(SELECT_HOLDER).await.unwrap_or_default();
                let holder = rows.into_iter().flatten().flatten().next();
                return Err(SinkError::transient(LockTimeout { holder }));
            }
            Ok(())
        })
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        Box::pin(async move {
            let mut connection = self.acquire().await?;
            let mut transaction = connection.begin().await.map_err(classify)?;
            let fetch = sqlx::raw_sql(AssertSqlSafe(query)).fetch_all(&mut *transaction);
            let rows = fetch.await.map_err(classify)?;

            transaction.commit().await.map_err(classify)?;
            rows.iter().map(columns).collect()
        })
    }
}

fn is_lock_timeout(error: &sqlx::Error) -> bool {
    let cause = error.as_database_error().and_then(|cause| cause.try_downcast_ref());
    cause.map(MySqlDatabaseError::number) == Some(LOCK_WAIT_TIMEOUT)
}

fn columns(row: &MySqlRow) -> Result<Columns, SinkError> {
    (0..row.len()).map(|at| row.try_get_unchecked(at).map_err(classify)).collect()
}
