//! The driver that joins an application's pool with Tenure's own connections.
//!
//! The fence is checked and moved inside the handler's transaction. Only the statements that return rows, such as a
//! registration, run on the own connections.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use tenure_adapter::{Adapter, OpenTransaction, class_of, of_begin, sqlstate};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::rows::text;
use tenure_sdk::sink::{BoxError, Claim, ErrorClass, Share, SinkError};
use tenure_sink_postgres::statements::{Link, Rows, Statements, Watch};
use tenure_sink_postgres::{Driver, PostgresSettings, PostgresSink};

use super::transaction::Tx;
use crate::home::{Pending, Transaction, placeholder};
use crate::homes::combined::{Combined, postgres_settings, postgres_url};
use crate::settings::Settings;

/// One registration can wait for a paused owner while other statements continue.
const OWN_CONNECTIONS: usize = 2;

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

        let mut open = self.begin(&grant).await?;
        match open.run_script(&compare).await {
            Ok(_) => open.commit().await?,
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

    fn own(&self) -> &PostgresSink {
        self.own.get().expect("a service connects before it opens its home")
    }

    async fn begin(&self, grant: &Grant) -> Result<OpenTransaction<A>, SinkError> {
        let reconnect = self.statements().reconnect();
        let renew = async {
            self.pool.close_idle();
            Ok(())
        };
        reconnect.renew_if_due(renew).await?;

        let pool = self.pool.clone();
        let begin = Box::pin(async move { pool.begin().await.map_err(of_begin::<A>) });
        let error = match OpenTransaction::begin(self.statements(), grant, begin).await {
            Ok(open) => return Ok(open),
            Err(error) => error,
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
    // libpq's defaults would select some other database.
    if settings.database_url.as_deref() == Some("") {
        return Err(SinkError::Misconfigured(
            "an adapter also needs the URL of its pool's database".into(),
        ));
    }

    let of_sink =
        PostgresSettings { connections_max: OWN_CONNECTIONS, ..postgres_settings(settings) };
    let own = PostgresSink::connect_to(postgres_url(settings)?, of_sink).await?;
    own.statements().borrow_sessions();
    Ok(own)
}

impl<A: Adapter> Driver for PoolDriver<A> {
    type Transaction = Tx<A>;

    fn statements(&self) -> &Statements {
        self.own().statements()
    }

    fn share(&self) -> Arc<Share> {
        Arc::clone(&self.share)
    }

    fn keep_claim(tx: &mut Tx<A>, claim: Option<Arc<Claim>>) {
        tx.open.claim = claim;
    }

    fn limit_connections(&mut self, of_size: impl FnOnce(u16) -> u16) -> Option<u16> {
        let share = of_size(self.pool.size().try_into().unwrap_or(u16::MAX));
        self.share = Share::without_queries(share.into(), self.pool.size());
        Some(share)
    }

    fn is_exhausted(&self) -> bool {
        self.pool.is_exhausted()
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        // Two queries on silent connections would delay the recovery until their own timeout.
        self.statements().reconnect().unless_silent(Box::pin(self.own().run(grant, text))).await
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<Tx<A>, SinkError> {
        let mut open = Box::pin(self.begin(grant)).await?;
        open.start_for_handler(self.statements(), text).await?;
        Ok(Tx { open })
    }

    fn watch(tx: &Tx<A>) -> Option<&Watch> {
        Some(&tx.open.watch)
    }

    async fn commit_with(&self, tx: Tx<A>, text: &str) -> Result<(), SinkError> {
        tx.open.commit_with(text).await
    }

    fn can_chain(_tx: &Tx<A>) -> bool {
        A::HAS_PLAIN_COMMIT
    }

    async fn chain(&self, mut tx: Tx<A>, link: &Link) -> Result<Tx<A>, SinkError> {
        tx.open.chain(&link.text).await?;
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

    const HAS_UNSAFE_NESTING: bool = !A::HAS_SAFE_NESTING;
    const SINK_NEEDS_URL: bool = true;

    fn connect(settings: &Settings) -> Pending<'_, A> {
        Box::pin(async {
            postgres_url(settings).and(Err(SinkError::Misconfigured(NO_POOL.into())))
        })
    }

    fn connect_sink<'a>(driver: &'a PoolDriver<A>, settings: &'a Settings) -> Pending<'a, ()> {
        Box::pin(driver.connect(settings))
    }

    fn check_connection(&mut self) -> Pending<'_, ()> {
        Box::pin(self.open.check_connection())
    }

    fn finish(&mut self, handled: Result<(), BoxError>) -> BoxFuture<'_, Result<(), BoxError>> {
        Box::pin(std::future::ready(handled.inspect_err(|error| self.open.note_error(&**error))))
    }

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.open.run_script(script).await.map(drop) })
    }
}
