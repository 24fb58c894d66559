//! What a service needs from the place that stores its offsets.

mod ending;
mod inspection;

use std::error::Error;
use std::fmt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::finished::{Checkpoint, Marker, StoredMarkers};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::model::{Epoch, NextOffset, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::poll::Place;
use tenure_sdk::sink::rows::Rows;
use tenure_sdk::sink::{
    Activity, BoxError, CallLimits, ErrorClass, FenceStore, FenceWriter, FencedSink, FencedWriter,
    Reconnect, SinkError, Verified,
};
use tenure_sink_postgres::Ticket;
pub(crate) use tenure_sink_postgres::statements::Holder;
use tenure_sink_postgres::statements::{Statements, Watch};
use tenure_stored::{Change, Tables};

pub(crate) use self::inspection::{Ending, report_unfenced};
use crate::abilities::Abilities;
use crate::calls::Calls;
use crate::dialect::Dialect;
use crate::outbox::Outbox;
use crate::route::delivery::Origin;
use crate::route::rejection::Classify;
use crate::route::{Entry, Route};
use crate::run::Run;
use crate::settings::Settings;
use crate::unfenced::{self, UnfencedAttempts};

const NEEDS_OWN: &str = "the handler needs a transaction for each message";

/// The result of a call to a home.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, SinkError>>;

/// The writer of one partition, in a service with transactions of type `X`.
pub(crate) type Writer<X> = <<<X as Transaction>::Home as Home>::Sink as FencedSink>::Writer;

/// What one partition writes in one transaction.
pub struct Work<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    pub(crate) entries: Vec<Entry>,
    /// What becomes of dead letters and deferred records.
    pub(crate) changes: Vec<Change>,
    /// Where those are stored. `None` without a database, where the worker has sent the letters to Kafka instead.
    pub(crate) tables: Option<Arc<Tables>>,
    /// Whether each of its messages is alone in its call and its transaction.
    pub(crate) is_own: bool,
    /// When a call is cancelled, if ever.
    pub(crate) deadline: Option<Duration>,
    /// What the database enforces during a call.
    pub(crate) limits: Option<CallLimits>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) unfenced: Arc<UnfencedAttempts>,
    pub(crate) run: Arc<Run>,
    pub(crate) ticket: Option<Arc<Ticket>>,
    /// Set if other partitions may share the call.
    pub(crate) place: Option<Place>,
    /// The offset after the next write, if that can continue the run.
    pub(crate) following: Option<NextOffset>,
}

impl<X> Work<X> {
    /// Whether the last call of the handler has left callbacks for the commit.
    pub(crate) fn has_callbacks(&self) -> bool {
        self.entries.iter().any(|entry| entry.record.has_callbacks())
    }

    /// The offset after the next write, if that follows at once.
    pub(crate) fn following(&self) -> Option<NextOffset> {
        self.following.filter(|_| self.run.may_continue())
    }

    fn statements(&self) -> Vec<String> {
        let Some(tables) = &self.tables else { return Vec::new() };
        self.changes.iter().flat_map(|change| tables.statements(change)).collect()
    }

    /// Removes the statements that update a row which all calls of the grant share, so that they can follow the handler.
    pub(crate) fn take_shared_statements(&mut self) -> Vec<String> {
        let Some(tables) = &self.tables else { return Vec::new() };
        let shared =
            self.changes.extract_if(.., |change| matches!(change, Change::NoteRetried { .. }));
        shared.flat_map(|change| tables.statements(&change)).collect()
    }

    fn has_stored(&self) -> bool {
        self.entries.iter().any(|entry| entry.record.origin != Origin::Topic)
    }
}

/// The second argument of a handler. Its type selects the database.
pub trait Transaction: Send + Sized + 'static {
    /// What [`Service::sink`](crate::Service::sink) takes instead of `DATABASE_URL`.
    type Sink: Send + Sync + 'static;

    #[doc(hidden)]
    type Home: Home<Tx = Self, Pool: From<Self::Sink>>;

    /// Whether the PostgreSQL library may roll back a handler's transaction when a nested `begin` fails.
    #[doc(hidden)]
    const HAS_UNSAFE_NESTING: bool = false;

    /// Connects to `DATABASE_URL`, for a service without a sink. A language binding always has one.
    #[doc(hidden)]
    fn connect(_settings: &Settings) -> Pending<'_, Self::Sink> {
        Box::pin(async {
            Err(SinkError::Misconfigured("this driver cannot connect to a URL".into()))
        })
    }

    /// Whether a sink also connects to `DATABASE_URL`, and checks that this is its own database.
    #[doc(hidden)]
    const SINK_NEEDS_URL: bool = false;

    /// Does that, before the home is opened.
    #[doc(hidden)]
    fn connect_sink<'a>(
        _pool: &'a <Self::Home as Home>::Pool,
        _settings: &'a Settings,
    ) -> Pending<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Set if each call of a handler must start through it.
    #[doc(hidden)]
    fn run(&self) -> Option<&Arc<Run>> {
        None
    }

    /// What the handlers have done in this transaction so far.
    #[doc(hidden)]
    fn usage(&self) -> Usage {
        Usage::default()
    }

    /// Precedes the calls of a transaction that the messages of `on` handlers share.
    #[doc(hidden)]
    fn note_sharing(&mut self) {}

    /// Runs statements of Tenure, without parameters.
    #[doc(hidden)]
    fn run_script<'a>(&'a mut self, _script: &'a str) -> Pending<'a, ()> {
        no_database()
    }

    /// Reports whether the handler waits for the database. With `None`, it may do so at any time.
    #[doc(hidden)]
    fn activity(&self) -> Option<Arc<dyn Activity>> {
        None
    }

    /// Fails if the connection is lost. Called after a handler's error, so the transaction may be aborted.
    #[doc(hidden)]
    fn check_connection(&mut self) -> Pending<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Finds out whether a handler has ended the transaction, which then rolls back. `error` is the text of its failure.
    #[doc(hidden)]
    fn find_ending<'a>(
        &'a mut self,
        error: &'a str,
        is_connected: bool,
    ) -> BoxFuture<'a, Option<Ending>> {
        Box::pin(ending::find(self, error, is_connected))
    }

    /// Combines the result of the handlers with those of the writes that they have queued.
    #[doc(hidden)]
    fn finish(&mut self, handled: Result<(), BoxError>) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(std::future::ready(handled))
    }
}

/// What the handlers of a transaction have done that concerns the service.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Whether one has queued a write.
    pub has_queued: bool,
    /// Whether the last call has asked for something that a shared transaction does not allow.
    pub needs_own_transaction: bool,
    /// For [`write_separately`]: whether rows may have committed if the commit finds that the transaction has ended.
    pub is_exposed: bool,
    /// For the same: whether a failed statement has already shown that.
    pub has_ended: bool,
}

/// A database or the coordinator. All PostgreSQL drivers share one implementation.
pub trait Home: Send + Sync + Sized + 'static {
    /// What handlers receive.
    type Tx: 'static;
    /// The connections.
    type Pool: Send + Sync;
    /// The consumer's home.
    type Sink: FencedSink;

    /// How its SQL is written. `None` without a database; the methods that take SQL then fail.
    const DIALECT: Option<Dialect>;

    /// What it can do.
    const ABILITIES: Abilities = Abilities::of(Self::DIALECT);

    /// Creates the home.
    fn open(pool: Self::Pool, settings: &Settings) -> Result<Self, SinkError>;

    /// Makes this the home of a consumer.
    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self::Sink>;

    /// Applies `work` and moves the offset. A handler's error is wrapped by [`SinkError::from_handler`].
    fn write<'a>(
        &'a self,
        writer: &'a mut <Self::Sink as FencedSink>::Writer,
        work: Work<Self::Tx>,
        next: NextOffset,
    ) -> Pending<'a, ()>;

    /// Reads what is finished beyond the offset of a registered grant. If the handler `is_parallel`, it will add to that.
    fn read_markers<'a>(
        &'a self,
        _writer: &'a mut <Self::Sink as FencedSink>::Writer,
        _grant: &'a Grant,
        _is_parallel: bool,
    ) -> Pending<'a, StoredMarkers> {
        Box::pin(std::future::ready(Ok(StoredMarkers::default())))
    }

    /// As [`Home::write`], for one record beside those of other keys. It moves no offset.
    fn write_marked(
        &self,
        _grant: Grant,
        _work: Work<Self::Tx>,
        _marker: Marker,
    ) -> Pending<'static, ()> {
        no_parallel_keys()
    }

    /// Moves the offset while such writes run. Returns the new sequence of the fence.
    fn checkpoint<'a>(
        &'a self,
        _writer: &'a mut <Self::Sink as FencedSink>::Writer,
        _grant: &'a Grant,
        _checkpoint: &'a Checkpoint,
    ) -> Pending<'a, u64> {
        no_parallel_keys()
    }

    /// The statements of a PostgreSQL database.
    fn postgres(&self) -> Option<&Statements> {
        None
    }

    /// How many calls of one topic the connections allow at once.
    fn calls_max(&self) -> usize {
        usize::MAX
    }

    /// Waits until a transaction of `topic` may start, in a home that schedules them.
    fn take_ticket<'a>(
        &'a self,
        _topic: &'a TopicName,
        _is_shared: bool,
    ) -> BoxFuture<'a, Option<Arc<Ticket>>> {
        Box::pin(std::future::ready(None))
    }

    /// The home as a sink, at which other resources than partitions can be claimed. `None` without a database.
    fn as_sink(&self) -> Option<&Self::Sink> {
        None
    }

    /// Installs the fence if necessary, and checks the privileges on it. `grant` is a placeholder.
    fn install_fence<'a>(&'a self, _grant: &'a Grant) -> Pending<'a, ()> {
        no_database()
    }

    /// The name of the fence table, and the SQL with which an administrator installs it. `None` without privileges.
    fn fence_sql(&self) -> Option<(String, String)> {
        None
    }

    /// The name of the fence table.
    fn fence_table(&self) -> String {
        self.fence_sql().map_or_else(|| "tenure_fence".to_owned(), |(table, _)| table)
    }

    /// A query that returns a row if the transaction of `holder` runs a statement, or has recently
    /// ended one. `None` if the database cannot find it.
    fn select_holder_at_work(&self, _holder: Holder<'_>) -> Option<String> {
        None
    }

    /// Ends the server's session of a transaction that was given up.
    fn end_session(&self, _holder: Holder<'_>) -> Pending<'static, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Cancels the statement that a handler has abandoned, if the server still runs one.
    fn cancel_abandoned<'a>(&'a self, _holder: Holder<'a>) -> Pending<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The size of the pool, if the service must keep its transactions from exhausting it.
    fn unscheduled_pool_size(&self) -> Option<usize> {
        None
    }

    /// Whether other code has taken all connections of the user's pool.
    fn is_exhausted(&self) -> bool {
        false
    }

    /// What is known about the connections. `None` if they cannot go silent.
    fn reconnect(&self) -> Option<&Reconnect> {
        None
    }

    /// Runs one query without the fence, and returns its values as text.
    fn query<'a>(&'a self, _query: &'a str) -> Pending<'a, Rows> {
        no_database()
    }

    /// Runs statements that are separated by semicolons, without the fence, and commits.
    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.query(script).await.map(drop) })
    }

    /// As [`Home::execute`], for a script of the startup. It waits briefly for a lock, because the application's statements
    /// queue behind it, and it ends on the server when it is given up.
    fn set_up<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        self.execute(script)
    }

    /// As [`Home::set_up`], for a script of the user. Its settings and its role end with it.
    fn run_script<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        self.set_up(script)
    }

    /// As [`Home::set_up`], for one query.
    fn inspect<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        self.query(query)
    }

    /// What the statements of a PostgreSQL transaction report to.
    fn watch(_transaction: &Self::Tx) -> Option<&Watch> {
        None
    }
}

/// The cause of a transient error of [`Home::set_up`] that has waited for a lock.
#[derive(Debug)]
pub(crate) struct LockTimeout {
    /// Describes the session that most likely holds it.
    pub(crate) holder: Option<String>,
}

impl LockTimeout {
    pub(crate) fn is_cause_of(error: &SinkError) -> bool {
        matches!(error, SinkError::Transient { source, .. } if source.is::<Self>())
    }
}

impl fmt::Display for LockTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a statement needs a lock that another transaction holds")?;
        self.holder.iter().try_for_each(|holder| write!(f, ", probably {holder}"))
    }
}

impl Error for LockTimeout {}

/// The cause of a transient error of [`Home::set_up`] that the server has cancelled.
#[derive(Debug)]
pub(crate) struct StatementTimeout;

impl fmt::Display for StatementTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a statement has timed out, or was cancelled")
    }
}

impl Error for StatementTimeout {}

impl<H: Home> Classify for H {
    fn classify_link(&self, link: &(dyn Error + 'static)) -> Option<ErrorClass> {
        FencedSink::classify(self.as_sink()?, link)
    }
}

fn no_parallel_keys<'a, T>() -> Pending<'a, T> {
    Box::pin(async { Err(SinkError::Misconfigured("this database has no parallel keys".into())) })
}

fn no_database<'a, T>() -> Pending<'a, T> {
    Box::pin(async { Err(SinkError::Misconfigured("the service has no database".into())) })
}

/// [`Home::write`] for a database whose transactions each belong to one partition.
pub fn write_separately<'a, S: FenceStore<Transaction: Transaction>>(
    store: &'a S,
    writer: &'a mut FenceWriter<S>,
    work: Work<S::Transaction>,
    next: NextOffset,
) -> Pending<'a, ()> {
    Box::pin(async move {
        let mut transaction = writer.begin().await?;
        if let Err(error) = apply(&mut *transaction, &[&work], None).await {
            return Err(SinkError::from_handler(error, |link| FenceStore::classify(store, link)));
        }

        // After a caught outage, the commit may be refused before the database could report an earlier one.
        let Usage { is_exposed, has_ended, .. } = transaction.usage();
        let committed = transaction.commit(next).await;
        if has_ended || is_exposed && committed.as_ref().is_err_and(SinkError::is_ended_by_handler)
        {
            report_unfenced(&[&work]);
        }
        committed
    })
}

/// Applies the work of one or more partitions of a topic. In a shared transaction, `restore` runs after each call of the
/// handler.
pub(crate) fn apply<'a, X: Transaction>(
    transaction: &'a mut X,
    works: &'a [&'a Work<X>],
    restore: Option<&'static str>,
) -> BoxFuture<'a, Result<(), BoxError>> {
    Box::pin(works[0].outbox.scope(async move {
        // A combiner repeats a transaction that met a conflict without asking the partition.
        if works.iter().any(|work| work.calls.is_unfenced()) {
            return Err(unfenced::PROBLEM.into());
        }

        let activity = transaction.activity();
        let record_count = works.iter().map(|work| work.entries.len()).sum();
        let calls = works.iter().map(|work| work.calls.start(activity.clone(), record_count));
        let calls = Vec::from_iter(calls);

        let called = AssertUnwindSafe(call_handlers(transaction, works, restore));
        let handled = match called.catch_unwind().await {
            // The handler may have ignored the refusal, rejected its record because of it, or unwrapped it.
            _ if transaction.usage().needs_own_transaction => {
                inspection::end_sharing(works);
                Err(inspection::inspect(transaction, works, NEEDS_OWN.into()).await)
            }
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(inspection::inspect(transaction, works, error).await),
            Err(panic) => {
                let error =
                    inspection::inspect(transaction, works, "the handler panicked".into()).await;

                // A panic restarts the partition, which must not wait for a stored record, nor repeat an unfenced attempt.
                if !works.iter().any(|work| work.has_stored() || work.calls.is_unfenced()) {
                    resume_unwind(panic);
                }
                Err(error)
            }
        };

        let has_callbacks = works.iter().any(|work| work.has_callbacks());
        for call in calls {
            call.finish(handled.is_ok(), has_callbacks);
        }
        handled
    }))
}

async fn call_handlers<X: Transaction>(
    transaction: &mut X,
    works: &[&Work<X>],
    restore: Option<&'static str>,
) -> Result<(), BoxError> {
    let mut entries: Vec<_> = works.iter().flat_map(|work| &work.entries).cloned().collect();
    entries.iter().for_each(|entry| entry.record.begin_transaction());

    for work in works {
        for statement in work.statements() {
            transaction.run_script(&statement).await?;
        }
    }

    let route = &works[0].route;
    let own = works[0].entries.first().filter(|_| works[0].is_own);
    let restore = restore.filter(|_| own.is_none());
    let is_singly = restore.is_some() && !route.options().takes_batches;

    if own.is_none() && !entries.iter().any(|entry| route.sharing(entry).takes_batches()) {
        transaction.note_sharing();
    }

    while !entries.is_empty() {
        let call = entries.drain(..if is_singly { 1 } else { entries.len() }).collect();
        let handled = route.handle(transaction, call).await;
        if let Some(entry) = own.filter(|_| transaction.usage().has_queued) {
            route.sharing(entry).note_queue(&entry.record.topic);
        }
        transaction.finish(handled).await?;
        // Some errors fail the attempt even if the handler has ignored them.
        X::Home::watch(transaction).map_or(Ok(()), Watch::check)?;

        if let Some(restore) = restore {
            transaction.run_script(restore).await?;
        }
    }

    // The last call may have undone earlier ones.
    if X::Home::watch(transaction).is_some_and(Watch::has_mark) {
        ensure_open(transaction).await?;
    }
    Ok(())
}

/// Precedes each call of a handler. After the `ROLLBACK` of an earlier message in a shared transaction, the call's writes
/// would commit without the fence, and again at each retry.
pub(crate) async fn ensure_open<X: Transaction>(transaction: &mut X) -> Result<(), SinkError> {
    if transaction.usage().needs_own_transaction {
        return Err(SinkError::transient(NEEDS_OWN));
    }

    match X::Home::watch(transaction).and_then(Watch::take_open_check) {
        Some(check) => transaction.run_script(check).await,
        None => Ok(()),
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

    let (writer, resume) = take_over(store, &grant).await?;
    Ok(Claim { grant, writer, resume })
}

/// Registers a grant that no coordinator has given, and returns its writer and its offset.
pub(crate) async fn take_over<S: FencedSink>(
    sink: &S,
    grant: &Grant,
) -> Result<(S::Writer, NextOffset), SinkError> {
    let mut writer = sink.register(grant).await?.writer;
    let resume = match writer.resume(&Verified::without_coordinator(false)).await? {
        Some(resume) => resume,
        None => writer.initialise(NextOffset::ZERO).await?,
    };
    Ok((writer, resume))
}
