//! PostgreSQL through the other language's driver.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use tenure::backend::{CALLBACK_MAX, Combined, postgres_settings};
use tenure::sdk::grant::Grant;
use tenure::sdk::sink::{Activity, BoxError, ErrorClass, Reconnect, SinkError};
use tenure::{Settings, Transaction};
use tenure_sink_postgres::statements::{
    HAS_DEFAULTS, HONOR_READ_ONLY, Rows, Statements, Watch, refused_login,
};
use tenure_sink_postgres::{Driver, PostgresUrl, handler_connections, is_stale_session, refusal};
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use crate::admission::{Admission, Gate, Terms};
use crate::call::{Command, Failure, Open, Reply};
use crate::host::Context;
use crate::lanes::{Lane, Lanes};
use crate::route::user_error;

/// Overrides the defaults of the user's pool. Fails on a standby.
const MODE: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED READ WRITE";

/// How many partitions open connections ahead of their grant.
const WARMING_MAX: usize = 4;

/// Parts of the errors with which psycopg, SQLAlchemy and HikariCP stop waiting for a free connection.
const POOL_TIMEOUTS: [&str; 3] = ["PoolTimeout", "QueuePool limit", "Connection is not available"];

const IDLE_FIX: &str = "; if the handler pauses between statements, move that work to a `before` step, raise \
     TENURE_IDLE_IN_TRANSACTION_TIMEOUT, or let it not share transactions";

pub(crate) struct Postgres {
    statements: Arc<Statements>,
    /// Never runs user code, so that epochs are registered while all handlers are stalled.
    reserved: Arc<Lanes>,
    handlers: Arc<Lanes>,
    /// `None` if nothing but the lanes limits the handlers.
    gate: Option<Gate>,
    /// The time that a lane may need for its connection.
    connect_timeout: Duration,
    is_pool: bool,
    /// Whether it is known if the connections start with their default role and `search_path`.
    is_inspected: AtomicBool,
    /// Bounds [`Driver::warm_up`], which all partitions of a rebalance call at once.
    warming: Semaphore,
}

impl Postgres {
    pub(crate) fn new(
        context: &Context,
        settings: &Settings,
        is_pool: bool,
        terms: Option<&Terms>,
    ) -> Result<Self, SinkError> {
        // A second lane would connect on demand, when handlers may have emptied the pool.
        let handler_count = handler_connections(settings.connections_max.into());
        let handler_count = u16::try_from(handler_count).unwrap_or(u16::MAX);
        let reserved_count = if is_pool { 1 } else { settings.connections_max - handler_count };
        let statements = Statements::new(postgres_settings(settings), &PostgresUrl::default())?;
        let reconnect = statements.reconnect();

        let gate = terms.map(|terms| Gate::new(terms, handler_count.into()));
        let reserved = match &gate {
            Some(gate) => Lanes::limited(context, settings, gate.reserved(), 1, reconnect),
            None => Lanes::connected(context, settings, reserved_count, reconnect),
        };
        Ok(Self {
            reserved,
            handlers: Lanes::connected(context, settings, handler_count, reconnect),
            gate,
            connect_timeout: statements.settings().connect_timeout
                + settings.database_login.timeout(),
            statements,
            is_pool,
            // Other code may change a connection of its pool at any time.
            is_inspected: AtomicBool::new(is_pool),
            warming: Semaphore::new(WARMING_MAX),
        })
    }

    async fn open(
        &self,
        lanes: &Arc<Lanes>,
        admission: Option<Admission>,
        grant: &Grant,
        command: Command,
    ) -> Result<(Tx, Rows), SinkError> {
        let settings = self.statements.settings();
        let mut lane = lanes.acquire_within(settings.connect_timeout).await?;
        lane.keep(admission);

        // After a silence, each idle connection of the application's pool would cost another timeout.
        if self.is_pool {
            self.statements.reconnect().renew_if_due(self.renew_pool(&mut lane)).await?;
        }

        let mut tx = Tx {
            lane,
            reconnect: Arc::clone(self.statements.reconnect()),
            grant: grant.clone(),
            response_timeout: settings.answer_timeout(&grant.lease),
            opened_at: Instant::now(),
            open: Arc::default(),
            needs_flush: false,
            can_chain: false,
        };

        // A silent connection should not cost the time of a login too.
        let limit = if self.is_pool || tx.lane.is_new() {
            self.connect_timeout + tx.response_timeout
        } else {
            self.connect_timeout.max(tx.response_timeout)
        };
        let borrows = self.is_pool && matches!(command, Command::Begin(_));
        match tx.sql_within(command, limit).await {
            // The pool's own timeout is shorter than ours.
            Some(Err(error))
                if borrows
                    && is_pool_timeout(&error)
                    && Box::pin(self.waits_for_pool(&tx)).await =>
            {
                Err(tx.reconnect.note_exhaustion())
            }
            Some(rows) => Ok((tx, rows?)),
            None if borrows && Box::pin(self.waits_for_pool(&tx)).await => {
                Err(tx.reconnect.note_exhaustion())
            }
            None => Err(tx.note_silence(limit)),
        }
    }

    async fn renew_pool(&self, lane: &mut Lane) -> Result<(), SinkError> {
        let call = Box::pin(lane.call(Command::RenewPool));
        let response = self.statements.reconnect().timeout(self.connect_timeout, call).await;
        let response = response.unwrap_or_else(|_| Err(Failure::new("no response")));

        response.map(drop).map_err(|failure| {
            SinkError::transient(format!("cannot replace the connections of the pool: {failure}"))
        })
    }

    /// Whether a lane that has not begun its transaction has no connection, although the database responds.
    async fn waits_for_pool(&self, tx: &Tx) -> bool {
        if tx.lane.activity().is_waiting().await {
            return false;
        }

        let probe =
            async { self.reserved.acquire().await.call(Command::Run("SELECT 1".into())).await };
        matches!(tx.reconnect.timeout(self.connect_timeout, pin!(probe)).await, Ok(Ok(_)))
    }
}

fn is_pool_timeout(error: &SinkError) -> bool {
    let text = tenure::sdk::sink::describe(error);
    error.class() == ErrorClass::Transient && POOL_TIMEOUTS.iter().any(|part| text.contains(part))
}

impl Driver for Postgres {
    type Transaction = Tx;

    fn statements(&self) -> &Statements {
        &self.statements
    }

    /// A transaction that waits for the limit of its topics has no connection, and must not count as having one.
    fn connections_max(&self) -> usize {
        if self.gate.as_ref().is_some_and(Gate::limits_calls) {
            u16::MAX.into()
        } else {
            self.statements.settings().connections_max
        }
    }

    /// Rust's drivers connect at startup, but handlers here have lanes of their own. A user's pool is left alone.
    async fn warm_up(&self, text: &str) {
        let Some(_turn) = self.warming.try_acquire().ok().filter(|_| !self.is_pool) else { return };

        let lanes = [&self.reserved, &self.handlers]
            .map(|lanes| async move { lanes.acquire().await.call(own_transaction(text)).await });
        drop(timeout(self.connect_timeout, join_all(lanes)).await);
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        let run = |text| self.open(&self.reserved, None, grant, own_transaction(text));

        // A library or a pooler that sets them does so for every connection.
        if !self.is_inspected.load(Ordering::Relaxed) {
            if !run(HAS_DEFAULTS).await?.1.is_empty() {
                self.statements.own_sessions();
            }
            self.is_inspected.store(true, Ordering::Relaxed);
        }

        // A query on the pool's one reserved lane would delay the recovery from a silence until its own timeout.
        let call = Box::pin(run(text));
        let reconnect = self.statements.reconnect();
        let opened = if self.is_pool { reconnect.unless_silent(call).await } else { call.await };
        Ok(opened?.1)
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx, SinkError> {
        let text = format!("SET TRANSACTION READ WRITE; {text}");

        // The calls that it waits for end by their deadline, so this has no timeout.
        let admission = match &self.gate {
            Some(gate) => Some(Box::pin(gate.admit(&grant.topic)).await),
            None => None,
        };
        Ok(self.open(&self.handlers, admission, grant, Command::Begin(text)).await?.0)
    }

    fn watch(tx: &Tx) -> Option<&Watch> {
        Some(&tx.open.watch)
    }

    async fn execute_in(tx: &mut Tx, text: &str) -> Result<(), SinkError> {
        tx.sql(Command::Execute(text.into())).await
    }

    async fn commit_with(&self, _grant: &Grant, mut tx: Tx, text: &str) -> Result<(), SinkError> {
        tx.commit(text).await.map_err(SinkError::in_doubt)
    }

    fn can_chain(tx: &Tx) -> bool {
        tx.can_chain
    }

    async fn chain(&self, _grant: &Grant, mut tx: Tx, text: &str) -> Result<Tx, SinkError> {
        tx.sql(Command::Chain(text.into())).await?;

        tx.opened_at = Instant::now();
        tx.open = Arc::default();
        Ok(tx)
    }

    fn class_of(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        error.downcast_ref::<Failure>()?.class()
    }

    fn sqlstate<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e str> {
        error.downcast_ref::<Failure>()?.code.as_deref()
    }
}

pub(crate) struct Tx {
    lane: Lane,
    reconnect: Arc<Reconnect>,
    grant: Grant,
    response_timeout: Duration,
    opened_at: Instant,
    open: Arc<Open>,
    needs_flush: bool,
    can_chain: bool,
}

impl Tx {
    /// Runs Tenure's own SQL in the open transaction.
    async fn sql(&mut self, command: Command) -> Result<(), SinkError> {
        let limit = self.response_max();
        let executed = self.sql_within(command, limit).await;
        executed.unwrap_or_else(|| Err(self.note_silence(limit))).map(drop)
    }

    /// Runs Tenure's own SQL. Returns `None` if there is no response within `limit`.
    async fn sql_within(
        &mut self,
        command: Command,
        limit: Duration,
    ) -> Option<Result<Rows, SinkError>> {
        let reconnect = Arc::clone(&self.reconnect);
        let response = reconnect.timeout(limit, pin!(self.call(command))).await.ok()?;
        Some(response.map(|reply| reply.rows).map_err(|failure| sink_error(failure, &self.grant)))
    }

    fn response_max(&self) -> Duration {
        self.open.watch.response_max(self.response_timeout)
    }

    /// The response follows the commit's callbacks, whose time is not the database's.
    async fn commit(&mut self, text: &str) -> Result<(), SinkError> {
        let callback_started = Arc::new(Notify::new());
        let limit = self.response_max();
        let reconnect = Arc::clone(&self.reconnect);
        let command = Command::Commit(text.into(), Arc::clone(&callback_started));
        let overdue = async {
            let has_committed =
                reconnect.timeout(limit, pin!(callback_started.notified())).await.is_ok();
            while has_committed && timeout(CALLBACK_MAX, callback_started.notified()).await.is_ok()
            {
            }
            has_committed
        };

        let has_committed = tokio::select! {
            biased;
            reply = self.call(command) => {
                return reply.map(drop).map_err(|failure| sink_error(failure, &self.grant));
            }
            has_committed = overdue => has_committed,
        };
        if !has_committed {
            return Err(self.note_silence(limit));
        }

        tracing::warn!(
            topic = %self.grant.topic,
            "a commit callback has run for {CALLBACK_MAX:?}, and its partitions no longer wait for it; give its calls a timeout"
        );
        Ok(())
    }

    fn note_silence(&mut self, limit: Duration) -> SinkError {
        self.lane.disconnect();
        self.reconnect.note_silence();
        SinkError::transient(format!("no response from the database within {limit:.1?}"))
    }

    pub(crate) async fn call(&mut self, command: Command) -> Result<Reply, Failure> {
        let follows_handler = matches!(
            command,
            Command::Handle(..) | Command::Flush | Command::Commit(..) | Command::Chain(_)
        );
        let mut failure = match self.lane.call_within(Some(Arc::clone(&self.open)), command).await {
            Ok(reply) => {
                self.needs_flush = reply.has_queued;
                self.can_chain = reply.can_chain;
                return Ok(reply);
            }
            Err(failure) => failure,
        };

        let code = failure.code.as_deref().unwrap_or_default();
        let is_lost = code.starts_with("08") || code.starts_with("57P");
        if is_lost || is_stale_session(code, failure.routine.as_deref()) {
            self.lane.disconnect();
        }

        // A driver may notice the closed socket before it reads the server's error.
        let terms = self.open.watch.terms();
        let may_have_idled = terms.is_some_and(|terms| self.opened_at.elapsed() > terms.idle_max);
        if code == "25P03" || (is_lost && follows_handler && may_have_idled) {
            failure.message.push_str(IDLE_FIX);
        }
        Err(failure)
    }
}

impl Transaction for Tx {
    type Sink = Postgres;
    type Home = Combined<Postgres>;

    fn has_queued(&self) -> bool {
        self.open.has_queued.load(Ordering::Relaxed)
    }

    fn activity(&self) -> Option<Arc<dyn Activity>> {
        Some(self.lane.activity())
    }

    fn finish(&mut self, handled: Result<(), BoxError>) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(async move {
            handled?;
            if self.needs_flush {
                self.call(Command::Flush).await.map_err(user_error)?;
            }
            Ok(())
        })
    }
}

fn own_transaction(text: &str) -> Command {
    Command::Run(format!("{MODE}; {HONOR_READ_ONLY}; {text}"))
}

fn sink_error(failure: Failure, grant: &Grant) -> SinkError {
    let code = failure.code.as_deref().unwrap_or_default();
    let message = failure.message.trim_end_matches(&format!(" ({code})"));
    let refused = refusal(grant.epoch, code, message, failure.detail.as_deref());
    refused.or_else(|| refused_login(code, message)).unwrap_or_else(|| failure.into())
}
