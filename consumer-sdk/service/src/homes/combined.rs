//! PostgreSQL with shared transactions, on any driver.

use tenure_sdk::ConsumerBuilder;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{FenceStore, FenceWriter, SinkError};
use tenure_sink_postgres::statements::Rows;
use tenure_sink_postgres::{Combiner, CombinerSettings, Driver, Part, PostgresSettings, sql};

use crate::home::{Database, Home, Pending, Transaction, Work, placeholder};
use crate::letter_table::Dialect;
use crate::settings::Settings;

/// Concurrent `CREATE TABLE IF NOT EXISTS` statements can fail.
const ONE_AT_A_TIME: &str = "SELECT pg_advisory_xact_lock(hashtextextended('tenure_schema', 0))";

/// The home over a driver.
pub type Combined<D> = Combiner<D, Work<<D as Driver>::Transaction>>;

/// The sink's share of a service's settings.
#[must_use]
pub fn postgres_settings(settings: &Settings) -> PostgresSettings {
    PostgresSettings {
        connections_max: settings.connections_max.into(),
        idle_in_transaction_timeout: settings.idle_in_transaction_timeout,
        ..PostgresSettings::default()
    }
}

/// Creates the home.
pub fn combined<D: Driver<Transaction: Transaction>>(
    driver: D,
    settings: &Settings,
) -> Result<Combined<D>, SinkError> {
    let mut limits = CombinerSettings::default();
    limits.records_max = settings.batch.records;
    limits.wait = settings.batch.wait;
    // The other half serves registrations and separate retries.
    limits.parallel_max = settings.connections_max.div_ceil(2);
    if !settings.shared_transactions {
        limits.partitions_max = 1;
    }

    Combiner::new(driver, limits, Work::apply)
}

impl<D: Driver<Transaction = X>, X: Transaction> Home for Combiner<D, Work<X>> {
    type Tx = X;
    type Sink = Self;

    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self> {
        builder.home(self.clone())
    }

    fn database(&self) -> Option<&dyn Database> {
        Some(self)
    }

    fn write<'a>(
        &'a self,
        writer: &'a mut FenceWriter<Self>,
        work: Work<X>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        let (record_count, is_urgent) =
            (work.entries.len() + work.statements.len(), work.is_urgent);
        writer.write(Part::new(work, record_count).urgent(is_urgent), next)
    }
}

impl<D: Driver<Transaction = X>, X: Transaction> Database for Combiner<D, Work<X>> {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn install_fence<'a>(&'a self, grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(async move {
            let migrate = self.driver().statements().settings().fence().migrate();
            self.driver().run(grant, &migrate).await?;
            self.check_access(grant).await
        })
    }

    fn fence_sql(&self) -> (String, String) {
        let table = &self.driver().statements().settings().table;
        (table.clone(), sql::schema(table))
    }

    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.query(&format!("{ONE_AT_A_TIME}; {script}")).await.map(drop) })
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        // The line break ends a trailing comment.
        Box::pin(async move { self.driver().run(&placeholder(), &format!("{query}\n")).await })
    }
}
