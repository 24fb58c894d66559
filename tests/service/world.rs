//! Runs services inside the test process, on a pipeline with the table `bills`.

use std::ops::Deref;
use std::sync::LazyLock;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::{self, Pipeline};
pub(crate) use tenure_harness::pipeline::{TIMEOUT, TRACEPARENT, eventually, get};
use tenure_harness::servers::Postgres;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS bills (cents bigint)";
pub(crate) const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Stores an amount, and then rejects a negative one.
pub(crate) async fn bill(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    if *cents < 0 { Err(reject("negative amount")) } else { Ok(()) }
}

pub(crate) struct Database {
    pub(crate) server: &'static Postgres,
    inner: pipeline::Database,
}

impl Database {
    pub(crate) fn new() -> Option<Self> {
        let inner = pipeline::Database::postgres("")?;
        inner.sql(SCHEMA);
        Some(Self { server: Postgres::shared().unwrap(), inner })
    }
}

impl Deref for Database {
    type Target = pipeline::Database;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

pub(crate) struct World(Pipeline);

impl World {
    pub(crate) fn new(partition_count: u16) -> Option<Self> {
        Pipeline::new(Database::new()?.inner, partition_count).map(Self)
    }

    pub(crate) fn of(pipeline: Pipeline) -> Self {
        Self(pipeline)
    }

    pub(crate) fn service<X: tenure::Transaction>(&self, overrides: &[(&str, &str)]) -> Service<X> {
        let lookup = |name: &str| {
            let overrides = overrides.iter().map(|(name, value)| (*name, (*value).to_owned()));
            Some(overrides.chain(self.variables()).find(|(found, _)| *found == name)?.1)
        };
        Service::new(Settings::from_variables(&self.name, lookup).unwrap())
    }
}

impl Deref for World {
    type Target = Pipeline;

    fn deref(&self) -> &Pipeline {
        &self.0
    }
}

/// A service that stops when this is dropped.
pub(crate) struct Running(oneshot::Sender<()>, JoinHandle<Result<()>>);

pub(crate) fn start<X: tenure::Transaction, S: Clone + Send + Sync + 'static>(
    service: Service<X, S>,
) -> Running {
    let (stop, stopped) = oneshot::channel();
    Running(stop, RUNTIME.spawn(service.run_until(async { drop(stopped.await) })))
}

impl Running {
    pub(crate) fn stop(self) {
        drop(self.0);
        RUNTIME.block_on(self.1).unwrap().unwrap();
    }

    /// Cancels the service without a shutdown.
    pub(crate) fn abort(self) {
        self.1.abort();
        assert!(RUNTIME.block_on(self.1).unwrap_err().is_cancelled());
    }

    pub(crate) fn error(self) -> String {
        let ended = RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, self.1).await });
        format!("{:#}", ended.unwrap().unwrap().unwrap_err())
    }
}
