//! PostgreSQL with shared transactions, on any driver.

mod session;
mod set_up;

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::finished::{Checkpoint, Marker, StoredMarkers};
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{NextOffset, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::rows::Rows;
use tenure_sdk::sink::{FenceStore, FenceWriter, Reconnect, SinkError};
use tenure_sink_postgres::statements::{Statements, Watch};
use tenure_sink_postgres::{
    Combiner, CombinerSettings, Driver, Part, PostgresSettings, PostgresUrl, Ticket, sql,
};

use crate::dialect::Dialect;
use crate::home::Work;
use crate::home::{Holder, Home, Pending, Transaction, apply, placeholder, report_unfenced};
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

/// `DATABASE_URL`, with the service's login.
#[allow(dead_code, reason = "a build may have no PostgreSQL driver")]
pub(crate) fn postgres_url(settings: &Settings) -> Result<PostgresUrl, SinkError> {
    let url = settings.require_database("postgres://USER@HOST/DATABASE")?;
    Ok(url.parse::<PostgresUrl>()?.with_login(settings.database_login.clone()))
}

impl<D: Driver<Transaction = X>, X: Transaction> Home for Combiner<D, Work<X>> {
    type Tx = X;
    type Pool = D;
    type Sink = Self;

    const DIALECT: Option<Dialect> = Some(Dialect::Postgres);

    fn open(mut driver: D, settings: &Settings) -> Result<Self, SinkError> {
        let share = driver.limit_connections(|size| settings.share_of_pool(size));
        let connections_max = share.unwrap_or(settings.connections_max);
        driver.statements().declare_marker_reader();

        let mut limits = CombinerSettings::default();
        limits.parallel_max = connections_max.div_ceil(2);

        let session = driver.statements().session().clone();
        let home = Self::new(driver, limits, move |tx, works| apply(tx, works, session.restore()))?;
        if settings.has_one_topic {
            home.share().declare_one_topic();
        }
        Ok(home)
    }

    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self> {
        builder.home(self.clone())
    }

    fn write<'a>(
        &'a self,
        writer: &'a mut FenceWriter<Self>,
        work: Work<X>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        writer.write(part(work), next)
    }

    fn read_markers<'a>(
        &'a self,
        _writer: &'a mut FenceWriter<Self>,
        grant: &'a Grant,
        is_parallel: bool,
    ) -> Pending<'a, StoredMarkers> {
        Box::pin(Self::read_markers(self, grant, is_parallel))
    }

    fn write_marked(
        &self,
        grant: Grant,
        mut work: Work<X>,
        marker: Marker,
    ) -> Pending<'static, ()> {
        let home = self.clone();
        let last = work.take_shared_statements().join("; ");
        Box::pin(async move { Self::write_marked(&home, &grant, marker, part(work), &last).await })
    }

    fn checkpoint<'a>(
        &'a self,
        writer: &'a mut FenceWriter<Self>,
        grant: &'a Grant,
        checkpoint: &'a Checkpoint,
    ) -> Pending<'a, u64> {
        Box::pin(Self::checkpoint(self, writer, grant, checkpoint))
    }

    fn postgres(&self) -> Option<&Statements> {
        Some(self.driver().statements())
    }

    fn calls_max(&self) -> usize {
        self.share().calls_max()
    }

    fn take_ticket<'a>(
        &'a self,
        topic: &'a TopicName,
        is_shared: bool,
    ) -> BoxFuture<'a, Option<Arc<Ticket>>> {
        Box::pin(async move { Some(Self::take_ticket(self, topic, is_shared).await) })
    }

    fn as_sink(&self) -> Option<&Self> {
        Some(self)
    }

    fn install_fence<'a>(&'a self, grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(async move {
            let migrate = self.driver().statements().settings().fence().migrate_if_writable();
            self.set_up(&migrate).await?;
            self.check_access(grant).await
        })
    }

    fn fence_sql(&self) -> Option<(String, String)> {
        let table = &self.driver().statements().settings().table;
        Some((table.clone(), sql::schema(table)))
    }

    fn select_holder_at_work(&self, holder: Holder<'_>) -> Option<String> {
        Some(self.driver().statements().select_holder_at_work(holder))
    }

    fn end_session(&self, Holder { grant, marker }: Holder<'_>) -> Pending<'static, ()> {
        let home = self.clone();
        let grant = grant.clone();
        Box::pin(async move { Self::end_session(&home, Holder { grant: &grant, marker }).await })
    }

    fn cancel_abandoned<'a>(&'a self, holder: Holder<'a>) -> Pending<'a, ()> {
        Box::pin(async move {
            self.query(&self.driver().statements().cancel_abandoned(holder)).await.map(drop)
        })
    }

    fn is_exhausted(&self) -> bool {
        self.driver().is_exhausted()
    }

    fn reconnect(&self) -> Option<&Reconnect> {
        Some(self.driver().statements().reconnect())
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        // The line break ends a trailing comment.
        Box::pin(async move { self.driver().run(&placeholder(), &format!("{query}\n")).await })
    }

    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.query(&format!("{ONE_AT_A_TIME}; {script}")).await.map(drop) })
    }

    fn set_up<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(
            async move { set_up::run(self.driver(), Some(ONE_AT_A_TIME), script).await.map(drop) },
        )
    }

    fn run_script<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(set_up::run_script(self.driver(), script))
    }

    fn inspect<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        Box::pin(set_up::run(self.driver(), None, query))
    }

    fn watch(transaction: &X) -> Option<&Watch> {
        D::watch(transaction)
    }
}

fn part<X: Transaction>(mut work: Work<X>) -> Part<Work<X>> {
    let record_count = work.entries.len();
    let ticket = work.ticket.take();
    let place = work.place.take();
    let Work { is_own, limits, .. } = work;

    let mut part = Part::new(work, record_count).own(is_own);
    part.call = limits;
    part.has_callbacks = Work::has_callbacks;
    part.on_unfenced = report_unfenced;
    part.following = Work::following;
    part.ticket = ticket;
    part.place = place;
    part
}
