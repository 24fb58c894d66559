//! The driver that joins an application's pool with Tenure's own connections.
//!
//! The fence is checked and moved inside the handler's transaction. Only the statements that return rows, such as a
//! registration, run on the own connections.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::rows::text;
use tenure_sdk::sink::{BoxError, Claim, ErrorClass, Share, SinkError};
use tenure_sink_postgres::statements::{Rows, Statements, Watch};
use tenure_sink_postgres::{Driver, PostgresSettings, PostgresSink, PostgresUrl, inspect_refused};
use tokio::time::timeout;

use super::error::{class_of, is_lost, of_begin, sqlstate};
use super::library::Adapter;
use super::transaction::Tx;
use crate::home::{Pending, Transaction, placeholder};
use crate::homes::combined::{Combined, postgres_settings};
use crate::settings::Settings;

/// One registration can wait for a paused owner while other statements continue.
const OWN_CONNECTIONS: usize = 2;

/// How long a `begin` continues, also after its caller has given up.
const BEGIN_MAX: Duration = Duration::from_secs(120);

/// Identifies the server, the database, and the schema of Tenure's tables.
const IDENTITY: &str = "hashtextextended(concat_ws('/', current_database(), current_schema(), \
    extract(epoch FROM pg_postmaster_start_time())::numeric), 0)";

const OTHER_DATABASE: &str = "the pool uses another database or schema than DATABASE_URL: \
    give both the same server, database and search_path";

const NO_POOL: &str = "the handlers take `adapter::Tx`: pass their pool to `Service::sink`";

/// The driver of [`Tx`].
pub struct PoolDriver<A> {
    pool: A,
    /// Set by [`PoolDriver::connect`].
    own: OnceLock<PostgresSink>,
    share: Arc<Share>,
}

impl<A: Adapter> From<A> for PoolDriver<A> {
    fn from(pool: A) -> Self {
        Self { share: Share::alone(pool.size()), pool, own: OnceLock::new() }
    }
}

impl<A: Adapter> PoolDriver<A> {
    /// Opens the own connections, and checks that they lead where the pool does. It may be repeated.
    pub(crate) async fn connect(&self, settings: &Settings) -> Result<(), SinkError> {
        if self.own.get().is_none() {
            let own = Box::pin(connect_own(settings)).await?;
            self.own.get_or_init(|| own);
        }

        let grant = placeholder();
        let rows = self.run(&grant, &format!("SELECT {IDENTITY}")).await?;
        let expected = rows.last().and_then(|row| text(row, 0)).unwrap_or_default();
        let compare = format!(
            "SELECT (CASE {IDENTITY} WHEN '{expected}' THEN '0' ELSE 'another database' END)::int"
        );

        let mut tx = self.begin(&grant).await?;
        match tx.run_script(&compare).await {
            Ok(()) => tx.send_commit().await?,
            Err(SinkError::Rejected(_)) => {
                return Err(SinkError::Misconfigured(OTHER_DATABASE.into()));
            }
            Err(error) => return Err(error),
        }

        let grant = &grant;
        let returns_no_row = |query: String| async move {
            self.run(grant, &query).await.is_ok_and(|rows| rows.is_empty())
        };
        Box::pin(self.statements().prove_direct(self.pool.closed_process(), returns_no_row)).await;
        Ok(())
    }

    /// Runs the script that follows the handlers.
    async fn run_last(tx: &mut Tx<A>, text: &str) -> Result<(), SinkError> {
        let script = async {
            tx.forget_if_pooled().await?;
            tx.run_script(text).await
        };
        let Err(error) = script.await else { return Ok(()) };
        Err(inspect_refused::<Self>(tx, error).await)
    }

    fn own(&self) -> &PostgresSink {
        self.own.get().expect("a service connects before it opens its home")
    }

    async fn begin(&self, grant: &Grant) -> Result<Tx<A>, SinkError> {
        let settings = self.statements().settings();
        let reconnect = self.statements().reconnect();
        let renew = async {
            self.pool.close_idle();
            Ok(())
        };
        reconnect.renew_if_due(renew).await?;

        // Cancelled during its BEGIN, sqlx returns an open transaction to the pool, in which the application's next
        // writes would be lost. A task finishes the call, and drops the transaction if no caller is left.
        let pool = self.pool.clone();
        let epoch = grant.epoch;
        let response_timeout = settings.answer_timeout(&grant.lease);
        let shared = Arc::clone(reconnect);
        let task = tokio::spawn(async move {
            let transaction = timeout(BEGIN_MAX, pool.begin()).await??;
            Ok::<_, BoxError>(Tx::new(transaction, epoch, response_timeout, shared))
        });

        let error = match reconnect.first_response(settings.connect_timeout, task).await {
            Ok(Ok(Ok(tx))) => return Ok(tx),
            Ok(Ok(Err(error))) => of_begin::<A>(error),
            Ok(Err(panic)) => SinkError::transient(panic),
            Err(elapsed) => SinkError::transient(elapsed),
        };
        if self.pool.is_exhausted() {
            return Err(reconnect.note_exhaustion());
        }

        // The open connections are all that works while logins fail.
        if error.class() == ErrorClass::Transient {
            reconnect.request();
        }
        Err(error)
    }
}

async fn connect_own(settings: &Settings) -> Result<PostgresSink, SinkError> {
    let url = settings.require_database("postgres://USER@HOST/DATABASE")?;
    // libpq's defaults would select some other database.
    if url.is_empty() {
        return Err(SinkError::Misconfigured(
            "an adapter also needs the URL of its pool's database".into(),
        ));
    }

    let url = url.parse::<PostgresUrl>()?.with_login(settings.database_login.clone());
    let of_sink =
        PostgresSettings { connections_max: OWN_CONNECTIONS, ..postgres_settings(settings) };
    let own = PostgresSink::connect_to(url, of_sink).await?;
    own.statements().borrow_sessions();
    Ok(own)
}

impl<A: Adapter> Driver for PoolDriver<A> {
    type Transaction = Tx<A>;

    async fn connect_to(_url: PostgresUrl, _settings: PostgresSettings) -> Result<Self, SinkError> {
        Err(SinkError::Misconfigured(NO_POOL.into()))
    }

    fn statements(&self) -> &Statements {
        self.own().statements()
    }

    fn share(&self) -> Arc<Share> {
        Arc::clone(&self.share)
    }

    fn keep_claim(tx: &mut Tx<A>, claim: Option<Arc<Claim>>) {
        tx.claim = claim;
    }

    fn application_pool_size(&self) -> Option<u16> {
        Some(self.pool.size().try_into().unwrap_or(u16::MAX))
    }

    fn limit_connections(&mut self, share: u16) {
        self.share = Share::without_queries(share.into(), self.pool.size());
    }

    fn is_exhausted(&self) -> bool {
        self.pool.is_exhausted()
    }

    fn has_unsafe_nesting(&self) -> bool {
        !A::HAS_SAFE_NESTING
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        // Two queries on silent connections would delay the recovery until their own timeout.
        self.statements().reconnect().unless_silent(Box::pin(self.own().run(grant, text))).await
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx<A>, SinkError> {
        let mut tx = Box::pin(self.begin(grant)).await?;
        let taken_at = Instant::now();
        tx.forget_if_pooled().await?;

        let protection = self.statements().protection();
        tx.watch.is_protected = protection.is_some();
        let script =
            format!("SET TRANSACTION READ WRITE; {}{text}", protection.unwrap_or_default());

        let begun = tx.run_script(&script).await;
        if tx.is_stale {
            self.statements().reconnect().note_loss(taken_at.elapsed());
        }
        begun.map(|()| tx).inspect_err(|error| self.statements().note_failed_protection(error))
    }

    fn watch(tx: &Tx<A>) -> Option<&Watch> {
        Some(&tx.watch)
    }

    async fn execute_in(tx: &mut Tx<A>, text: &str) -> Result<(), SinkError> {
        tx.run_script(text).await
    }

    async fn commit_with(
        &self,
        _grant: &Grant,
        mut tx: Tx<A>,
        text: &str,
    ) -> Result<(), SinkError> {
        if !tx.watch.is_protected {
            Self::run_last(&mut tx, text).await?;
            return tx.send_commit().await.map_err(SinkError::in_doubt);
        }

        // If the library's own commit failed, it would return a read-only session to the pool. So it only ends an empty
        // transaction.
        let script = format!("{text}; COMMIT AND CHAIN");
        Self::run_last(&mut tx, &script).await.map_err(SinkError::in_doubt)?;
        drop(tx.send_commit().await);
        Ok(())
    }

    fn can_chain(_tx: &Tx<A>) -> bool {
        A::HAS_PLAIN_COMMIT
    }

    async fn chain(&self, _grant: &Grant, mut tx: Tx<A>, text: &str) -> Result<Tx<A>, SinkError> {
        Self::run_last(&mut tx, text).await?;

        tx.watch.restart();
        Ok(tx)
    }

    fn class_of(&self, link: &(dyn Error + 'static)) -> Option<ErrorClass> {
        class_of::<A>(link).or_else(|| self.own().class_of(link))
    }

    fn sqlstate<'e>(link: &'e (dyn Error + 'static)) -> Option<&'e str> {
        PostgresSink::sqlstate(link).or_else(|| sqlstate::<A>(link))
    }
}

impl<A: Adapter> Transaction for Tx<A> {
    type Sink = A;
    type Home = Combined<PoolDriver<A>>;

    const SINK_NEEDS_URL: bool = true;

    fn connect_sink<'a>(driver: &'a PoolDriver<A>, settings: &'a Settings) -> Pending<'a, ()> {
        Box::pin(driver.connect(settings))
    }

    fn check_connection(&mut self) -> Pending<'_, ()> {
        // An aborted transaction accepts the empty query.
        Box::pin(async { self.run_script("").await.err().filter(is_lost).map_or(Ok(()), Err) })
    }

    fn finish(&mut self, handled: Result<(), BoxError>) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(std::future::ready(handled.inspect_err(|error| self.note_error(&**error))))
    }
}
