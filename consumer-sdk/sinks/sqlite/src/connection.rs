//! The one connection of a sink, used by one caller at a time and off the async runtime's threads.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use rusqlite::{Connection, InterruptHandle};
use tenure_sdk::grant::Resource;
use tenure_sdk::sink::{FenceRow, SinkError, check_table};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::error::{classify, is_busy, of_fence};
use crate::settings::{SqliteSettings, Synchronous};
use crate::sql;

/// Pause between two looks for the file's lock. SQLite has no queue for it: whoever looks at the right moment gets it, and a
/// writer that has just let go looks first.
pub(crate) const PAUSE_OF_WRITE: Duration = Duration::from_millis(2);

/// The same for a registration, so that it gets in between two writes of an old owner and is not starved.
pub(crate) const PAUSE_OF_REGISTRATION: Duration = Duration::from_micros(100);

/// What a sink and its writers share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: SqliteSettings,
    /// False in a secondary sink, from which no consumer reads them.
    pub(crate) stores_leader_epochs: AtomicBool,
    connection: Arc<Mutex<Connection>>,
}

/// The connection, held by one caller. Rolls an open transaction back when it is given up.
#[derive(Debug)]
pub(crate) struct Held(Option<OwnedMutexGuard<Connection>>);

impl Held {
    fn connection(&self) -> &Connection {
        self.0.as_ref().expect("taken only in drop")
    }

    /// Sets whether a COMMIT turns into a rollback. That of a handler would store rows without their offset.
    pub(crate) fn refuse_commits(&mut self, refuses: bool) {
        let connection = self.0.as_mut().expect("taken only in drop");
        connection.commit_hook(refuses.then_some(|| true)).expect("the sink owns its connection");
    }

    /// Does `work` on a thread that may block.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Connection) -> Result<T, SinkError> + Send + 'static,
    ) -> (Option<Self>, Result<T, SinkError>) {
        let handle = self.connection().get_interrupt_handle();
        let mut task = tokio::task::spawn_blocking(move || {
            let result = work(self.connection());
            (self, result)
        });

        // Dropped before `task`, whose result keeps the connection from its next user.
        let mut interrupt = InterruptOnDrop(Some(handle));
        let done = (&mut task).await;
        interrupt.0 = None;

        match done {
            Ok((held, result)) => (Some(held), result),
            Err(failure) if failure.is_panic() => std::panic::resume_unwind(failure.into_panic()),
            Err(failure) => (None, Err(SinkError::Unknown(Box::new(failure)))),
        }
    }
}

/// Ends a statement that its caller has abandoned, and which would keep the file's write lock.
struct InterruptOnDrop(Option<InterruptHandle>);

impl Drop for InterruptOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(InterruptHandle::interrupt);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.refuse_commits(false);
        let Some(guard) = self.0.take() else { return };
        if guard.is_autocommit() {
            return;
        }
        let roll_back = move || {
            if let Err(error) = guard.execute_batch("ROLLBACK") {
                tracing::warn!(%error, "rollback failed; the next transaction tries again");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(roll_back)),
            Err(_) => roll_back(),
        }
    }
}

impl Shared {
    pub(crate) async fn open(path: &Path, settings: SqliteSettings) -> Result<Self, SinkError> {
        // Case means nothing to SQLite.
        check_table(&settings.table.to_ascii_lowercase(), 1)?;
        let (path, synchronous, busy) =
            (path.to_owned(), settings.synchronous, settings.busy_timeout);
        let opened = tokio::task::spawn_blocking(move || connect(&path, synchronous, busy)).await;
        let connection = opened.map_err(SinkError::transient)?.map_err(classify)?;
        Ok(Self {
            settings,
            stores_leader_epochs: AtomicBool::new(false),
            connection: Arc::new(Mutex::new(connection)),
        })
    }

    /// A statement over the table of the settings.
    pub(crate) fn over(&self, sql: &str) -> String {
        let suffix = if sql.contains("tenure_fence_leader_epoch") { "_leader_epoch" } else { "" };
        sql.replace(&format!("tenure_fence{suffix}"), &format!("`{}{suffix}`", self.settings.table))
    }

    /// Waits for the connection, at most the busy time-out.
    pub(crate) async fn hold(&self) -> Result<Held, SinkError> {
        let wait = Arc::clone(&self.connection).lock_owned();
        match tokio::time::timeout(self.settings.busy_timeout, wait).await {
            Ok(guard) => Ok(Held(Some(guard))),
            Err(elapsed) => Err(SinkError::transient(format!(
                "another transaction of this process is open: {elapsed}"
            ))),
        }
    }
}

fn connect(
    path: &Path,
    synchronous: Synchronous,
    busy_timeout: Duration,
) -> rusqlite::Result<Connection> {
    let connection = Connection::open(path)?;
    connection.busy_timeout(busy_timeout)?;
    // The one statement that does not wait: a new file is just getting its journal from somebody else.
    let started = Instant::now();
    while let Err(error) = connection.pragma_update(None, "journal_mode", "WAL") {
        if !is_busy(&error) || started.elapsed() >= busy_timeout {
            return Err(error);
        }
        std::thread::sleep(PAUSE_OF_REGISTRATION);
    }
    let level = match synchronous {
        Synchronous::Full => "FULL",
        Synchronous::Normal => "NORMAL",
    };
    connection.pragma_update(None, "synchronous", level)?;
    connection.pragma_update(None, "foreign_keys", true)?;
    Ok(connection)
}

/// Opens a transaction that holds the file's write lock, which it looks for after each `pause`.
pub(crate) fn begin(
    connection: &Connection,
    busy_timeout: Duration,
    pause: Duration,
) -> Result<(), SinkError> {
    if !connection.is_autocommit() {
        connection.execute_batch("ROLLBACK").map_err(classify)?;
    }
    let started = Instant::now();
    connection.busy_timeout(Duration::ZERO).map_err(classify)?;
    let result = loop {
        match connection.execute_batch("BEGIN IMMEDIATE") {
            Err(error) if is_busy(&error) && started.elapsed() < busy_timeout => {
                std::thread::sleep(pause);
            }
            result => break result.map_err(classify),
        }
    };
    connection.busy_timeout(busy_timeout).map_err(classify)?;
    result
}

pub(crate) fn read(
    connection: &Connection,
    shared: &Shared,
    resource: &Resource,
) -> Result<Option<FenceRow>, SinkError> {
    let mut statement = connection.prepare_cached(&shared.over(sql::READ)).map_err(of_fence)?;
    let mut rows = statement.query([resource.as_str()]).map_err(classify)?;
    let Some(row) = rows.next().map_err(classify)? else { return Ok(None) };
    let columns = || -> rusqlite::Result<_> {
        Ok(FenceRow::from_columns(row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?, row.get(4)?))
    };
    Ok(Some(columns().map_err(classify)??))
}
