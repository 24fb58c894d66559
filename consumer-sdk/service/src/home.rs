//! What a service needs from the place that stores its offsets.

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::model::{Epoch, NextOffset};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{
    BoxError, FenceStore, FenceWriter, FencedSink, FencedWriter, SinkError, Verified,
};
use tenure_sink_postgres::statements::Rows;

use crate::letter_table::Dialect;
use crate::route::{Entry, Route};
use crate::settings::Settings;

pub(crate) type Pending<'a, T> = BoxFuture<'a, Result<T, SinkError>>;

/// The writer of one partition, in a service with transactions of type `X`.
pub(crate) type Writer<X> = <<<X as Transaction>::Home as Home>::Sink as FencedSink>::Writer;

/// The second argument of a handler. Its type selects the database.
pub trait Transaction: Send + Sized + 'static {
    /// What [`Service::sink`](crate::Service::sink) takes instead of `DATABASE_URL`.
    type Sink: Send + Sync + 'static;

    #[doc(hidden)]
    type Home: Home<Tx = Self>;

    #[doc(hidden)]
    fn connect(settings: &Settings) -> Pending<'_, Self::Sink>;

    #[doc(hidden)]
    fn home(sink: Self::Sink, settings: &Settings) -> Result<Self::Home, SinkError>;

    /// Runs one statement without parameters.
    #[doc(hidden)]
    fn execute_text<'a>(&'a mut self, statement: &'a str) -> Pending<'a, ()>;
}

/// A [`Database`] or the coordinator.
pub trait Home: Send + Sync + 'static {
    /// What handlers receive.
    type Tx;
    /// The consumer's home.
    type Sink: FencedSink;

    /// Makes this the home of a consumer.
    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self::Sink>;

    /// `None` if there are no transactions and no tables.
    fn database(&self) -> Option<&dyn Database>;

    /// Applies `work` and moves the offset. A handler's error is wrapped by [`SinkError::from_handler`].
    fn write<'a>(
        &'a self,
        writer: &'a mut <Self::Sink as FencedSink>::Writer,
        work: Work<Self::Tx>,
        next: NextOffset,
    ) -> Pending<'a, ()>;
}

/// Unfenced access to a database, for setup and for reading.
pub trait Database: Send + Sync {
    /// The SQL that it understands.
    fn dialect(&self) -> Dialect;

    /// Installs the fence if necessary, and checks the privileges on it. `grant` is a placeholder.
    fn install_fence<'a>(&'a self, grant: &'a Grant) -> Pending<'a, ()>;

    /// The name of the fence table, and the SQL with which an administrator installs it.
    fn fence_sql(&self) -> (String, String);

    /// Runs statements that are separated by semicolons, and commits.
    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()>;

    /// Runs one query and returns its values as text.
    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows>;
}

/// What one partition writes in one transaction.
pub struct Work<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    pub(crate) entries: Vec<Entry>,
    /// Changes to the dead-letter table.
    pub(crate) statements: Vec<String>,
    pub(crate) is_urgent: bool,
}

impl<X: Transaction> Work<X> {
    /// Applies the work of one or more partitions, with one call per topic.
    pub fn apply<'a>(
        transaction: &'a mut X,
        works: &'a [&'a Self],
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        let mut calls = Vec::new();
        for of_topic in works.chunk_by(|one, other| Arc::ptr_eq(&one.route, &other.route)) {
            let entries: Vec<_> = of_topic.iter().flat_map(|work| &work.entries).cloned().collect();
            if !entries.is_empty() {
                calls.push((of_topic[0], entries));
            }
        }

        Box::pin(async move {
            for work in works {
                for statement in &work.statements {
                    transaction.execute_text(statement).await?;
                }
            }

            for (work, entries) in calls {
                work.route.handle(transaction, entries).await?;
            }
            Ok(())
        })
    }
}

/// A database whose transactions each belong to one partition.
pub trait SeparateTransactions: FenceStore<Transaction: Transaction> + Database {}

impl<S: SeparateTransactions> Home for S {
    type Tx = S::Transaction;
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
        work: Work<Self::Tx>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let mut transaction = writer.begin().await?;
            if let Err(error) = Work::apply(&mut *transaction, &[&work]).await {
                return Err(SinkError::from_handler(error, |link| {
                    FenceStore::classify(self, link)
                }));
            }
            transaction.commit(next).await
        })
    }
}

/// A grant for calls that concern no partition.
pub(crate) fn placeholder() -> Grant {
    Grant::external(Resource::named("access/check").expect("the constant is valid"), Epoch::FIRST)
}

/// The owner of a resource that no coordinator assigns.
pub(crate) struct Claim<S> {
    pub(crate) grant: Grant,
    pub(crate) writer: FenceWriter<S>,
    pub(crate) resume: NextOffset,
}

/// Takes `resource` under its next epoch, which fences the previous owner.
pub(crate) async fn claim<S: FenceStore>(store: &S, resource: &str) -> anyhow::Result<Claim<S>> {
    let mut grant = Grant::external(Resource::named(resource)?, Epoch::FIRST);
    if let Some(row) = store.read(&grant).await? {
        grant.epoch = Epoch::new(row.epoch.get() + 1)?;
    }

    let mut writer = store.register(&grant).await?.writer;
    let resume = match writer.resume(&Verified::without_coordinator(false)).await? {
        Some(resume) => resume,
        None => writer.initialise(NextOffset::ZERO).await?,
    };
    Ok(Claim { grant, writer, resume })
}
