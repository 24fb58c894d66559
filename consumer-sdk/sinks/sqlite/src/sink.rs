//! The sink: opens the file and keeps the fences in it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rusqlite::{Connection, OptionalExtension};
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    ErrorClass, FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, Recorder, Role,
    SinkError, StoredLeaderEpoch, Takeover,
};

use crate::connection::{Held, PAUSE_OF_REGISTRATION, PAUSE_OF_WRITE, Shared, begin, read};
use crate::error::{class_of, classify, of_fence};
use crate::settings::SqliteSettings;
use crate::sql;
use crate::transaction::{SqliteTransaction, mark, unmark};

/// Writer of one grant.
pub type SqliteWriter = FenceWriter<SqliteSink>;

/// Open transaction of one grant, with the methods of [`SqliteTransaction`].
pub type SqliteTx<'w> = FenceTransaction<'w, SqliteSink>;

/// Sink over one SQLite file. Cheap to clone; clones share one connection, whose transactions run one after the other.
#[derive(Clone, Debug)]
pub struct SqliteSink {
    shared: Arc<Shared>,
}

impl SqliteSink {
    /// Opens or creates the file, in WAL mode. Call [`SqliteSink::migrate`] before the first grant.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a file that cannot be a database or a bad setting; [`SinkError::Transient`].
    pub async fn open(path: impl AsRef<Path>, settings: SqliteSettings) -> Result<Self, SinkError> {
        Ok(Self { shared: Arc::new(Shared::open(path.as_ref(), settings).await?) })
    }

    /// Creates the fence table where there is none. May run any number of times.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`].
    pub async fn migrate(&self) -> Result<(), SinkError> {
        let sql =
            [sql::MIGRATE, sql::MIGRATE_LEADER_EPOCH].map(|sql| self.shared.over(sql)).join(";");
        self.with_connection(move |connection| connection.execute_batch(&sql)).await
    }

    /// Runs `work` on the sink's connection without a grant, for reads and for the application's other tables.
    ///
    /// It is not fenced, so write a partition's data in a [`SqliteTx`].
    ///
    /// # Errors
    ///
    /// Any [`SinkError`].
    pub async fn with_connection<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, SinkError> {
        self.run(move |connection, _| work(connection).map_err(classify)).await.1
    }

    /// The settings with which it was opened.
    #[must_use]
    pub fn settings(&self) -> &SqliteSettings {
        &self.shared.settings
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> SqliteWriter {
        FenceWriter::beside(self, grant)
    }

    async fn read_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        let resource = grant.resource.clone();
        let read = move |connection: &Connection, shared: &Shared| {
            let sql = shared.over(sql::READ_LEADER_EPOCH);
            connection
                .query_row(&sql, [resource.as_str()], leader_epoch)
                .optional()
                .map_err(of_fence)
        };
        Ok(self.run(read).await.1?.unwrap_or(StoredLeaderEpoch::Absent))
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection, &Shared) -> Result<T, SinkError> + Send + 'static,
    ) -> (Option<Held>, Result<T, SinkError>) {
        let shared = Arc::clone(&self.shared);
        match self.shared.hold().await {
            Ok(held) => held.run(move |connection| work(connection, &shared)).await,
            Err(error) => (None, Err(error)),
        }
    }
}

impl FenceStore for SqliteSink {
    type Transaction = SqliteTransaction;

    fn name(&self) -> &str {
        &self.shared.settings.name
    }

    fn takeover(&self) -> Takeover {
        Takeover::Unbounded
    }

    fn fencing(&self) -> Fencing {
        self.shared.settings.fencing()
    }

    fn classify(&self, error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
        class_of(error)
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        self.read(grant).await?;
        self.read_leader_epoch(grant).await.map(drop)
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        let stored = self.read_leader_epoch(grant).await?;
        self.shared.stores_leader_epochs.store(true, Ordering::Relaxed);
        Ok(stored)
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let (resource, epoch) = (grant.resource.clone(), grant.epoch.signed());
        let holder = grant.member.to_string();
        let work = move |connection: &Connection, shared: &Shared| {
            begin(connection, shared.settings.busy_timeout, PAUSE_OF_REGISTRATION)?;
            let parameters = (resource.as_str(), epoch, &holder);
            connection.execute(&shared.over(sql::REGISTER), parameters).map_err(of_fence)?;
            let row = read(connection, shared, &resource)?;
            connection.execute_batch("COMMIT").map_err(classify)?;
            row.ok_or_else(|| SinkError::Misconfigured("the fence row was not written".into()))
        };
        self.run(work).await.1
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        let resource = grant.resource.clone();
        self.run(move |connection, shared| read(connection, shared, &resource)).await.1
    }

    async fn begin(
        &self,
        grant: &Grant,
    ) -> Result<(SqliteTransaction, Option<FenceRow>), SinkError> {
        let resource = grant.resource.clone();
        let work = move |connection: &Connection, shared: &Shared| {
            begin(connection, shared.settings.busy_timeout, PAUSE_OF_WRITE)?;
            mark(connection)?;
            read(connection, shared, &resource)
        };
        let (held, row) = self.run(work).await;
        Ok((SqliteTransaction::new(held, Recorder::new(grant, Role::Also)), row?))
    }

    async fn commit(
        &self,
        grant: &Grant,
        mut transaction: SqliteTransaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        transaction.allow_commit()?;

        let (sql, resource) = (self.shared.over(sql::MOVE), grant.resource.clone());
        let (epoch, sequence) = (row.epoch.signed(), row.sequence.cast_signed());
        let stores = self.shared.stores_leader_epochs.load(Ordering::Relaxed);
        let store =
            stores.then(|| (self.shared.over(sql::STORE_LEADER_EPOCH), grant.leader_epoch(next)));
        let work = move |connection: &Connection| {
            unmark(connection)?;
            if let Some((sql, leader_epoch)) = store {
                let mut store = connection.prepare_cached(&sql).map_err(classify)?;
                store
                    .execute((resource.as_str(), next.signed(), leader_epoch))
                    .map_err(classify)?;
            }

            let parameters = (resource.as_str(), epoch, sequence, next.signed());
            let moving = connection.prepare_cached(&sql).map_err(classify)?.execute(parameters);
            match moving.map_err(classify)? {
                1 => connection.execute_batch("COMMIT").map_err(|error| classify(error).in_doubt()),
                rows => Err(SinkError::Misconfigured(format!(
                    "the offset's update touched {rows} rows under the lock: a trigger?"
                ))),
            }
        };
        transaction.run_checked(work).await
    }
}

fn leader_epoch(row: &rusqlite::Row<'_>) -> rusqlite::Result<StoredLeaderEpoch> {
    Ok(match NextOffset::from_signed(row.get(0)?) {
        Ok(next_offset) => StoredLeaderEpoch::At { next_offset, leader_epoch: row.get(1)? },
        Err(_) => StoredLeaderEpoch::Absent,
    })
}
