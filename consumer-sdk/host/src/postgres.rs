//! PostgreSQL through the other language's driver.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use tenure::backend::{CALLBACK_MAX, Combined, Pending, Usage, postgres_settings};
use tenure::sdk::details::extend_summary;
use tenure::sdk::grant::Grant;
use tenure::sdk::sink::{
    Activity, BoxError, Claim, ErrorClass, Reconnect, Share, SinkError, handler_connections,
};
use tenure::{Settings, Transaction};
use tenure_sink_postgres::statements::{
    HAS_DEFAULTS, HONOR_READ_ONLY, Link, Rows, Statements, Watch, refused_login,
};
use tenure_sink_postgres::{Driver, PostgresUrl, refusal};
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use crate::call::{Command, Failure, Open, Reply};
use crate::host::Context;
use crate::lanes::{Lane, Lanes};
use crate::pool::Pool;
use crate::route::user_error;

/// Overrides the defaults of the user's pool. Fails on a standby.
const MODE: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED READ WRITE";

/// How many partitions open connections ahead of their grant.
const WARMING_MAX: usize = 4;

/// The SQLSTATEs in the session of a role that has been revoked or dropped.
const REVOKED: [&str; 2] = ["42501", "42704"];

const IDLE_FIX: &str = "; if the handler pauses between statements, move that work to a `before` step, or raise \
     TENURE_IDLE_IN_TRANSACTION_TIMEOUT";

const TRANSACTION_FIX: &str =
    "; move slow work to a `before` step, or raise the role's transaction_timeout";

pub(crate) struct Postgres {
    statements: Arc<Statements>,
    /// Never runs user code, so that epochs are registered while all handlers are stalled.
    reserved: Arc<Lanes>,
    handlers: Arc<Lanes>,
    share: Arc<Share>,
    /// Lets later services find the budget.
    _pool: Arc<Pool>,
    /// The time that a lane may need for its connection.
    connect_timeout: Duration,
    is_pool: bool,
    /// Whether [`Postgres::inspect`] has succeeded.
    is_inspected: AtomicBool,
    /// Bounds [`Driver::warm_up`], which all partitions of a rebalance call at once.
    warming: Semaphore,
}

impl Postgres {
    pub(crate) fn new(
        context: &Context,
        settings: &Settings,
        is_pool: bool,
        pool: Option<u64>,
    ) -> Result<Self, SinkError> {
        // A second lane would connect on demand, when handlers may have emptied the pool.
        let handler_count = handler_connections(settings.connections_max.into());
        let handler_count = u16::try_from(handler_count).unwrap_or(u16::MAX);
        let reserved_count = if is_pool { 1 } else { settings.connections_max - handler_count };
        let statements = Statements::new(postgres_settings(settings), &PostgresUrl::default())?;
        let reconnect = statements.reconnect();
        if !is_pool {
            statements.own_connections();
            reconnect.follow_user(&settings.database_login);
        }

        let pool = Pool::find(pool, reserved_count);
        Ok(Self {
            reserved: Lanes::limited(context, settings, &pool.reserved, reserved_count, reconnect),
            handlers: Lanes::connected(context, settings, handler_count, reconnect),
            share: pool.budget.join(settings.connections_max.into()),
            _pool: pool,
            connect_timeout: statements.settings().connect_timeout
                + settings.database_login.timeout(),
            statements,
            is_pool,
            is_inspected: AtomicBool::new(false),
            warming: Semaphore::new(WARMING_MAX),
        })
    }

    async fn open(
        &self,
        lanes: &Arc<Lanes>,
        grant: &Grant,
        command: Command,
    ) -> Result<(Tx, Rows), SinkError> {
        let settings = self.statements.settings();
        let mut lane = lanes.acquire_within(settings.connect_timeout).await?;
        self.statements.reconnect().renew_if_due(self.renew_pool(&mut lane)).await?;

        let mut tx = Tx {
            lane,
            reconnect: Arc::clone(self.statements.reconnect()),
            grant: grant.clone(),
            response_timeout: settings.answer_timeout(&grant.lease),
            opened_at: Instant::now(),
            open: Arc::default(),
            needs_flush: false,
            can_chain: false,
            is_borrowed: self.is_pool,
        };

        // A silent connection should not cost the time of a login too.
        let limit = if self.is_pool || tx.lane.is_new() {
            self.connect_timeout + tx.response_timeout
        } else {
            self.connect_timeout.max(tx.response_timeout)
        };
        let borrows = self.is_pool && matches!(command, Command::Begin(_));
        let reconnect = self.statements.reconnect();
        let response = reconnect.first_response(limit, pin!(tx.call(command))).await;

        // The pool's own timeout may be shorter than ours.
        let has_timed_out =
            !matches!(response, Ok(Ok(_) | Err(Failure { is_pool_timeout: false, .. })));
        if borrows && has_timed_out && Box::pin(self.waits_for_pool(&tx)).await {
            return Err(reconnect.note_exhaustion());
        }

        match response {
            Ok(Ok(reply)) => Ok((tx, reply.rows)),
            Ok(Err(failure)) => {
                self.note_unusable(&mut tx, &failure);
                Err(sink_error(failure, grant))
            }
            Err(_) => Err(tx.note_silence(limit)),
        }
    }

    /// Notes what the failure of a transaction's first statements shows about the connections.
    fn note_unusable(&self, tx: &mut Tx, failure: &Failure) {
        let affects_others = if self.is_pool {
            // While a database is read-only, the application still reads through its pool.
            failure.is_lost_connection() && !failure.is_pool_timeout
        } else {
            // A new lane has failed to log in, for example at a limit of connections.
            !tx.lane.is_new() && (failure.is_lost_connection() || failure.is_stale_session())
        };
        if affects_others {
            tx.reconnect.note_loss(tx.opened_at.elapsed());
        }

        // The application may have changed its user, and cannot replace a connection that a lane keeps.
        if failure.code.as_deref().is_some_and(|code| REVOKED.contains(&code)) {
            tx.lane.disconnect();
        }
    }

    /// Detects a pooler, and whether the connections start with their default role and `search_path`.
    async fn inspect(&self, grant: &Grant) -> Result<(), SinkError> {
        let query = own_transaction(&format!("SELECT pg_backend_pid(); {HAS_DEFAULTS}"));
        let (mut tx, rows) = self.open(&self.reserved, grant, query).await?;
        if tx.call(Command::ProcessId).await?.rows.first() != rows.first() {
            tx.reconnect.note_pooler();
        }

        // A library or a pooler sets them on every connection, but other code may change one of its pool at any time.
        if rows.len() > 1 && !self.is_pool {
            self.statements.own_sessions();
        }
        self.is_inspected.store(true, Ordering::Relaxed);
        Ok(())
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

impl Driver for Postgres {
    type Transaction = Tx;

    fn statements(&self) -> &Statements {
        &self.statements
    }

    fn share(&self) -> Arc<Share> {
        Arc::clone(&self.share)
    }

    fn keep_claim(tx: &mut Tx, claim: Option<Arc<Claim>>) {
        tx.lane.keep(claim);
    }

    /// Rust's drivers connect at startup, but handlers here have lanes of their own. A user's pool is left alone.
    async fn warm_up(&self, text: &str) {
        let Some(_turn) = self.warming.try_acquire().ok().filter(|_| !self.is_pool) else { return };

        let lanes = [&self.reserved, &self.handlers]
            .map(|lanes| async move { lanes.acquire().await.call(own_transaction(text)).await });
        drop(timeout(self.connect_timeout, join_all(lanes)).await);
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        if !self.is_inspected.load(Ordering::Relaxed) {
            Box::pin(self.inspect(grant)).await?;
        }

        // A query on the pool's one reserved lane would delay the recovery from a silence until its own timeout.
        let call = Box::pin(self.open(&self.reserved, grant, own_transaction(text)));
        let reconnect = self.statements.reconnect();
        let opened = if self.is_pool { reconnect.unless_silent(call).await } else { call.await };
        Ok(opened?.1)
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx, SinkError> {
        let text = format!("SET TRANSACTION READ WRITE; {text}");
        Ok(self.open(&self.handlers, grant, Command::Begin(text)).await?.0)
    }

    fn watch(tx: &Tx) -> Option<&Watch> {
        Some(&tx.open.watch)
    }

    async fn commit_with(&self, mut tx: Tx, text: &str) -> Result<(), SinkError> {
        tx.commit(text).await.map_err(SinkError::in_doubt)
    }

    fn can_chain(tx: &Tx) -> bool {
        tx.can_chain
    }

    async fn chain(&self, mut tx: Tx, link: &Link) -> Result<Tx, SinkError> {
        tx.sql(Command::Chain(link.clone())).await?;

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
    /// Whether the connection belongs to the application's pool.
    is_borrowed: bool,
}

impl Tx {
    /// Runs Tenure's own SQL in the open transaction.
    async fn sql(&mut self, command: Command) -> Result<(), SinkError> {
        let limit = self.response_max();
        let reconnect = Arc::clone(&self.reconnect);
        let response = reconnect.timeout(limit, pin!(self.call(command))).await;

        let response = response.map_err(|_| self.note_silence(limit))?;
        response.map(drop).map_err(|failure| sink_error(failure, &self.grant))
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
        let is_lost = failure.is_lost_connection();
        if is_lost || failure.is_stale_session() {
            self.lane.disconnect();
        }
        // A change of the schema has invalidated the prepared statements of the other connections too.
        if follows_handler && failure.is_stale_session() && !self.is_borrowed {
            self.reconnect.note_loss(self.opened_at.elapsed());
        }

        // A driver may notice the closed socket before it reads the server's error.
        let terms = self.open.watch.terms();
        let may_have_idled = terms.is_some_and(|terms| self.opened_at.elapsed() > terms.idle_max);
        if code == "25P03" || (is_lost && follows_handler && may_have_idled) {
            failure.message = extend_summary(&failure.message, IDLE_FIX);
        }
        if code == "25P04" {
            failure.message = extend_summary(&failure.message, TRANSACTION_FIX);
        }
        Err(failure)
    }
}

impl Transaction for Tx {
    type Sink = Postgres;
    type Home = Combined<Postgres>;

    fn usage(&self) -> Usage {
        Usage { has_queued: self.open.has_queued.load(Ordering::Relaxed), ..Usage::default() }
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

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(self.sql(Command::Execute(script.into())))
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
