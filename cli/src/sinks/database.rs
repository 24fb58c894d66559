//! A connection to any of the databases that commands can fence, or use as a home.

use std::any::Any;

use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::{Enforcement, FenceRow, FenceStore, SinkError, StoredLeaderEpoch, Takeover};
#[cfg(feature = "sink-mysql")]
use tenure_sink_mysql::{MysqlSettings, MysqlSink};
use tenure_sink_postgres::{Driver as _, PostgresSettings, PostgresSink};
#[cfg(feature = "sink-redis")]
use tenure_sink_redis::{RedisSettings, RedisSink};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};

use super::describe;
use super::url::SinkUrl;
use crate::error::Failure;

#[derive(Clone, Debug)]
pub(crate) enum Database {
    Postgres(PostgresSink),
    #[cfg(feature = "sink-mysql")]
    Mysql(MysqlSink),
    Sqlite(SqliteSink),
    #[cfg(feature = "sink-redis")]
    Redis(RedisSink),
}

impl SinkUrl {
    /// Connects, and checks that the fences of `group` can be written. Changes nothing.
    pub(crate) async fn open(
        self,
        name: Option<&str>,
        table: Option<&str>,
        group: &str,
    ) -> Result<Database, Failure> {
        let name = name.unwrap_or(self.kind()).to_owned();
        let table = table.unwrap_or("tenure_fence").to_owned();
        self.check_table(&table)?;
        let resource = Resource::named(&format!("{group}/check")).map_err(Failure::usage)?;

        let database = Box::pin(self.connect(name, table)).await?;
        database.check_access(&Grant::external(resource, Epoch::FIRST)).await.map_err(failed)?;
        Ok(database)
    }

    /// Connects without requiring the privilege to write.
    pub(crate) async fn open_to_read(self, table: &str) -> Result<Database, Failure> {
        self.check_table(table)?;
        let name = self.kind().to_owned();
        Box::pin(self.connect(name, table.to_owned())).await
    }

    async fn connect(self, name: String, table: String) -> Result<Database, Failure> {
        let unsupported = || {
            Failure::usage("this command connects to PostgreSQL, MySQL, SQLite and Redis only")
                .next("for another sink, start a consumer of the group")
        };

        let connected = match self {
            Self::Postgres(url) => {
                let settings = PostgresSettings { name, table, ..Default::default() };
                let connected = PostgresSink::connect_to(url, settings).await;

                // A fence handles no record, and must also stop an owner whose keys run in parallel.
                connected
                    .inspect(|sink| sink.statements().declare_marker_reader())
                    .map(Database::Postgres)
            }
            #[cfg(feature = "sink-mysql")]
            Self::Mysql(options) => {
                let settings = MysqlSettings { name, table, ..Default::default() };
                MysqlSink::connect(*options, settings).await.map(Database::Mysql)
            }
            Self::Sqlite(path) if !path.is_file() => {
                return Err(Failure::failed(format_args!("there is no file {}", path.display()))
                    .next("check the path, or start the group's service once to create it"));
            }
            Self::Sqlite(path) => {
                let settings = SqliteSettings { name, table, ..Default::default() };
                SqliteSink::open(path, settings).await.map(Database::Sqlite)
            }
            #[cfg(feature = "sink-redis")]
            Self::Redis(client) => {
                let settings = RedisSettings { name, fence: table, ..Default::default() };
                RedisSink::connect(client.get_connection_info().clone(), settings)
                    .await
                    .map(Database::Redis)
            }
            Self::Kafka(_) => return Err(unsupported()),
            #[cfg(feature = "sink-object-store")]
            Self::ObjectStore(_) => return Err(unsupported()),
        };
        connected.map_err(failed)
    }
}

impl Database {
    /// Reads a fence without registering.
    pub(crate) async fn fence_row(&self, resource: Resource) -> Result<Option<FenceRow>, Failure> {
        self.read(&Grant::external(resource, Epoch::FIRST)).await.map_err(failed)
    }
}

fn failed(error: SinkError) -> Failure {
    Failure::failed(describe(&error))
}

macro_rules! delegate {
    ($database:expr, $sink:ident => $call:expr) => {
        match $database {
            Database::Postgres($sink) => $call,
            #[cfg(feature = "sink-mysql")]
            Database::Mysql($sink) => $call,
            Database::Sqlite($sink) => $call,
            #[cfg(feature = "sink-redis")]
            Database::Redis($sink) => $call,
        }
    };
}

impl FenceStore for Database {
    /// Commands write no data, so they need none of the transaction's methods.
    type Transaction = Box<dyn Any + Send>;

    fn name(&self) -> &str {
        delegate!(self, sink => sink.name())
    }

    fn takeover(&self) -> Takeover {
        delegate!(self, sink => sink.takeover())
    }

    fn enforcement(&self) -> Enforcement {
        delegate!(self, sink => sink.enforcement())
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        delegate!(self, sink => sink.check_access(grant).await)
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        delegate!(self, sink => sink.stored_leader_epoch(grant).await)
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        delegate!(self, sink => sink.raise(grant).await)
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        delegate!(self, sink => sink.read(grant).await)
    }

    async fn begin(
        &self,
        grant: &Grant,
    ) -> Result<(Self::Transaction, Option<FenceRow>), SinkError> {
        delegate!(self, sink => {
            let (transaction, row) = sink.begin(grant).await?;
            Ok((Box::new(transaction) as Self::Transaction, row))
        })
    }

    async fn commit(
        &self,
        grant: &Grant,
        transaction: Self::Transaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        delegate!(self, sink => {
            let transaction = *transaction.downcast().expect("the same sink began it");
            sink.commit(grant, transaction, row, next).await
        })
    }

    async fn settle(&self, grant: &Grant, sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        delegate!(self, sink => sink.settle(grant, sequence).await)
    }
}
