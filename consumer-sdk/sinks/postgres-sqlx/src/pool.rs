//! The pool that the sink creates from a URL. sqlx connects with fixed options, so they are replaced after a failure.

use std::sync::Arc;
use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection, PgConnection, PgPool, Row};
use tenure_sdk::sink::{OwnPool, Reconnect, SinkError, answer_within};
use tenure_sink_postgres::statements::{STANDBY, Statements};
use tenure_sink_postgres::{PostgresSettings, PostgresUrl};

use crate::error::of_connect;
use crate::url::options_of;

/// A standby refuses every query under a default isolation level of `serializable`.
const IS_STANDBY: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_is_in_recovery(); COMMIT";

/// Where the connections of a pool lead.
#[derive(Debug)]
pub(crate) struct Origin {
    url: PostgresUrl,
    /// For the whole login to one host.
    host_timeout: Duration,
    reconnect: Arc<Reconnect>,
}

impl Origin {
    pub(crate) fn new(url: PostgresUrl, statements: &Statements) -> Result<Self, SinkError> {
        url.check_variables()?;
        let host_timeout = url.host_timeout(statements.settings().connect_timeout)?;
        statements.reconnect().follow_user(url.login());
        Ok(Self { url, host_timeout, reconnect: Arc::clone(statements.reconnect()) })
    }

    pub(crate) async fn pool(&self, settings: &PostgresSettings) -> Result<PgPool, SinkError> {
        let (idle, released) = (Arc::clone(&self.reconnect), Arc::clone(&self.reconnect));
        let pool = PgPoolOptions::new()
            .max_connections(u32::try_from(settings.connections_max).unwrap_or(u32::MAX))
            // sqlx's own pings have no timeout.
            .test_before_acquire(false)
            .before_acquire(move |connection, about| {
                let idle = Arc::clone(&idle);
                Box::pin(async move {
                    idle.check_idle(about.age, connection.ping()).await.map(|()| true)
                })
            })
            .after_release(move |_, about| {
                let checked = released.check_age(about.age);
                Box::pin(async move { Ok(checked.map(|()| true)?) })
            });
        Ok(pool.connect_lazy_with(self.find(None).await?))
    }

    /// Gives `pool` the current credentials and primary.
    pub(crate) async fn renew(&self, pool: &PgPool) -> Result<(), SinkError> {
        let failed = pool.connect_options();
        pool.set_connect_options(Box::pin(self.find(Some(&failed))).await?);
        Ok(())
    }

    /// Returns the options for the primary. The host of `failed` is tried last.
    async fn find(&self, failed: Option<&PgConnectOptions>) -> Result<PgConnectOptions, SinkError> {
        let hosts = self.url.with_current_login().await?.by_host();
        let mut hosts = hosts.iter().map(options_of).collect::<Result<Vec<_>, _>>()?;
        if hosts.len() == 1 {
            return Ok(hosts.remove(0));
        }
        hosts.sort_by_key(|host| failed.is_some_and(|failed| address(failed) == address(host)));

        let (mut refusal, mut failure) = (None, None);
        for host in hosts {
            match answer_within(self.host_timeout, is_standby(&host), of_connect).await {
                Ok(false) => return Ok(host),
                Ok(true) => {}
                Err(error @ SinkError::Misconfigured(_)) => refusal = Some(error),
                Err(error) => {
                    let (name, port) = address(&host);
                    let cause = format!("no primary among the hosts; {name}:{port}: {error}");
                    failure = Some(SinkError::transient(cause));
                }
            }
        }

        // At the start a standby is a wrong address; later it is a failover.
        Err(refusal.or(failure).unwrap_or_else(|| match failed {
            Some(_) => SinkError::transient(STANDBY),
            None => SinkError::Misconfigured(STANDBY.into()),
        }))
    }
}

/// The pool of a sink.
pub(crate) struct SinkPool(pub(crate) PgPool);

impl OwnPool for SinkPool {
    fn busy_count(&self) -> usize {
        (self.0.size() as usize).saturating_sub(self.0.num_idle())
    }

    fn idle_count(&self) -> usize {
        self.0.num_idle()
    }

    fn close_idle(&self, count: usize) {
        for mut idle in std::iter::from_fn(|| self.0.try_acquire()).take(count) {
            idle.close_on_drop();
        }
    }
}

fn address(options: &PgConnectOptions) -> (&str, u16) {
    (options.get_host(), options.get_port())
}

async fn is_standby(host: &PgConnectOptions) -> Result<bool, sqlx::Error> {
    let mut connection = PgConnection::connect_with(host).await?;
    let rows = sqlx::raw_sql(IS_STANDBY).fetch_all(&mut connection).await?;
    connection.close().await?;
    rows.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
}

/// Makes the next connection read the certificates. Since 0.9.1, sqlx keeps them until a TLS option is set.
pub(crate) fn forget_certificates(pool: &PgPool) {
    let options = pool.connect_options();
    pool.set_connect_options((*options).clone().ssl_mode(options.get_ssl_mode()));
}
