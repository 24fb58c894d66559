//! Runs services inside the test process, on a pipeline with the table `bills`.

use std::sync::LazyLock;

use tenure::Transaction;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::sdk::model::LeaseSettings;
use tenure_harness::pipeline::{Database, LONG_PAUSES, Pipeline};
pub(crate) use tenure_harness::pipeline::{TIMEOUT, TRACEPARENT, eventually, get};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS bills (cents bigint)";
pub(crate) const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";

/// No test outlasts it. Unlike with `TENURE_LEASE_TTL`, the heartbeats stay frequent, and so do the service's reports.
const LEASE: LeaseSettings =
    LeaseSettings { ttl_ms: 600_000, heartbeat_interval_ms: 1_000, clock_drift_max_ms: 500 };

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Stores an amount, and then rejects a negative one.
pub(crate) async fn bill(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    if *cents < 0 { Err(reject("negative amount")) } else { Ok(()) }
}

/// A PostgreSQL database with the table `bills`. `None` if the test is skipped.
pub(crate) fn bills_database() -> Option<Database> {
    let db = Database::postgres("")?;
    db.sql(SCHEMA);
    Some(db)
}

/// A pipeline on a [`bills_database`]. `None` if the test is skipped.
pub(crate) fn bills_pipeline(partition_count: u16) -> Option<Pipeline> {
    Pipeline::new(bills_database()?, partition_count)
}

/// Creates services that use the servers of a pipeline.
pub(crate) trait Embed {
    /// The settings of a member of `group`, with a long lease. `overrides` adds or replaces variables.
    fn settings(&self, group: &str, overrides: &[(&str, &str)]) -> Settings;

    /// A member of the pipeline's own group.
    fn service<X: Transaction>(&self, overrides: &[(&str, &str)]) -> Service<X>;
}

impl Embed for Pipeline {
    fn settings(&self, group: &str, overrides: &[(&str, &str)]) -> Settings {
        let lookup = |name: &str| {
            let given = overrides.iter().chain([&LONG_PAUSES]);
            let given = given.map(|(name, value)| (*name, (*value).to_owned()));
            Some(given.chain(self.variables()).find(|(found, _)| *found == name)?.1)
        };

        let mut settings = Settings::from_variables(group, lookup).unwrap();
        settings.lease = LEASE;
        settings
    }

    fn service<X: Transaction>(&self, overrides: &[(&str, &str)]) -> Service<X> {
        Service::new(self.settings(&self.name, overrides))
    }
}

/// A service that stops when this is dropped.
pub(crate) struct Running(oneshot::Sender<()>, JoinHandle<Result<()>>);

pub(crate) fn start<X: Transaction, S: Clone + Send + Sync + 'static>(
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
