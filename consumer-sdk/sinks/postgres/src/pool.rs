//! Connections to the primary.

use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use deadpool_postgres::{
    ClientWrapper, Connect, Hook, HookError, Manager, ManagerConfig, Object, Pool, PoolError,
    Runtime, TimeoutType, Timeouts,
};
use serde::Deserialize;
use serde::de::value::{self, StrDeserializer};
use tenure_sdk::repeats::ANY_GROUP;
use tenure_sdk::sink::{LoginValues, OwnPool, Reconnect, SinkError};
use tokio::task::JoinHandle;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres::{Client, Config, Error};

use crate::error::{describe, io_kind, is_network, no_connection, of_connect};
use crate::settings::PostgresSettings;
use crate::sql;
use crate::statements::{INSPECT, STANDBY, Statements};
use crate::tls::Tls;
use crate::transaction::{Boxed, last_row};
use crate::url::PostgresUrl;

/// Defaults with which the kernel gives up a connection after about 5 s of lost packets, instead of 15 minutes.
const TCP_DEFAULTS: [(&str, &str); 4] = [
    ("tcp_user_timeout", "5000"),
    ("keepalives_idle", "2"),
    ("keepalives_interval", "1"),
    ("keepalives_count", "3"),
];

impl PostgresUrl {
    /// Opens a single connection, outside of any sink.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a refused password or certificate; [`SinkError::Transient`] if no host is
    /// reachable.
    pub async fn connect(&self) -> Result<Client, SinkError> {
        let config = self.config(PostgresSettings::default().connect_timeout)?;
        self.login().read().await?;
        Ok(Connector::new(self).connect(&config).await.map_err(of_connect)?.0)
    }

    /// Creates a pool like that of a sink, which connects on demand and refuses a standby.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for an invalid parameter or an unreadable certificate file.
    pub fn pool(&self, settings: &PostgresSettings) -> Result<Pool, SinkError> {
        let manager = self.manager(self.config(settings.connect_timeout)?);
        build(manager, &Statements::new(settings.clone(), self)?, self)
    }

    pub(crate) fn manager(&self, config: Config) -> Manager {
        Manager::from_connect(config, Connector::new(self), ManagerConfig::default())
    }

    /// Checks the URL's files and variables, and returns the driver's configuration.
    pub(crate) fn config(&self, timeout: Duration) -> Result<Config, SinkError> {
        self.check_variables()?;
        Tls(self.clone())
            .client_config()
            .map_err(|error| SinkError::Misconfigured(error.to_string()))?;
        self.unchecked_config(timeout)
    }

    /// The time for one connection. It covers the deadline of each host, and a second login to a read-only one.
    fn create_timeout(&self, timeout: Duration) -> Duration {
        let Ok(config) = self.unchecked_config(timeout) else { return timeout };
        let host_count = u32::try_from(config.get_hosts().len()).unwrap_or(u32::MAX);
        let login_count = if host_count > 1 { host_count.saturating_add(1) } else { 1 };
        let logins = config.get_connect_timeout().unwrap_or(&timeout).saturating_mul(login_count);
        timeout.max(logins).saturating_add(self.login().timeout())
    }

    /// The driver's configuration. Without `connect_timeout` in the URL, the hosts share `timeout`.
    fn unchecked_config(&self, timeout: Duration) -> Result<Config, SinkError> {
        // A later keyword replaces an earlier one.
        let parameters = TCP_DEFAULTS.into_iter().chain(self.parameters());
        let keywords: String = parameters.filter_map(driver_keyword).collect();
        let mut config: Config =
            keywords.parse().map_err(|error| SinkError::Misconfigured(describe(&error)))?;

        if config.get_hosts().is_empty() {
            for host in self.get("hostaddr").unwrap_or("localhost").split(',') {
                config.host(host);
            }
        }
        if !config.get_hosts().iter().any(|host| matches!(host, Host::Tcp(_)))
            && self.get("hostaddr").is_none()
        {
            config.ssl_mode(SslMode::Disable);
        }
        if config.get_connect_timeout().is_none() {
            let host_count = u32::try_from(config.get_hosts().len()).unwrap_or(u32::MAX);
            config.connect_timeout(timeout / host_count);
        }
        // libpq counts milliseconds; the driver's parser counts seconds.
        if let Some(parsed) = config.get_tcp_user_timeout().copied() {
            config.tcp_user_timeout(Duration::from_millis(parsed.as_secs()));
        }
        Ok(config)
    }
}

/// A libpq parameter in the driver's spelling; `None` for one that this crate implements.
fn driver_keyword(parameter: (&str, &str)) -> Option<String> {
    let (name, value) = match parameter {
        ("passfile" | "sslrootcert" | "sslcert" | "sslkey" | "pgbouncer", _)
        | ("target_session_attrs", "primary") => return None,
        ("sslmode", "allow") => ("sslmode", "prefer"),
        ("sslmode", "verify-ca" | "verify-full") => ("sslmode", "require"),
        ("keepalives_count", count) => ("keepalives_retries", count),
        same => same,
    };
    Some(format!("{name}='{}' ", value.replace('\\', r"\\").replace('\'', r"\'")))
}

/// Builds a pool that inspects each new connection.
pub(crate) fn build(
    manager: Manager,
    statements: &Arc<Statements>,
    url: &PostgresUrl,
) -> Result<Pool, SinkError> {
    let settings = statements.settings();
    let (shared, reconnect) = (Arc::clone(statements), Arc::clone(statements.reconnect()));

    // deadpool-postgres 0.14.1 does not export the type of this setting.
    let newest_first = Deserialize::deserialize(StrDeserializer::<value::Error>::new("Lifo"))
        .expect("deadpool has this queue mode");

    Pool::builder(manager)
        .max_size(settings.connections_max)
        // Under a light load one session does the work, and its caches stay warm.
        .queue_mode(newest_first)
        .runtime(Runtime::Tokio1)
        .wait_timeout(Some(settings.connect_timeout))
        .create_timeout(Some(url.create_timeout(settings.connect_timeout)))
        .post_create(Hook::async_fn(move |client, _| {
            Box::pin(inspect(client, Arc::clone(&shared)))
        }))
        .pre_recycle(Hook::sync_fn(move |_, metrics| {
            reconnect
                .check_age(metrics.age())
                .map_err(|error| HookError::message(error.to_string()))
        }))
        .build()
        .map_err(|error| SinkError::Misconfigured(error.to_string()))
}

/// Takes a connection. Behind a pooler, the pool's own timeouts would count the time in the pooler's queue.
pub(crate) async fn take(pool: &Pool, reconnect: &Reconnect) -> Result<Object, SinkError> {
    let taken = match pool.timeouts().create.filter(|_| reconnect.has_pooler()) {
        None => pool.get().await,
        Some(limit) => {
            let unlimited = Timeouts::default();
            let taken = reconnect.checkout(limit, Box::pin(pool.timeout_get(&unlimited))).await;
            let is_full = pool.status().size == pool.status().max_size;
            let stage = if is_full { TimeoutType::Wait } else { TimeoutType::Create };
            taken.unwrap_or(Err(PoolError::Timeout(stage)))
        }
    };

    if matches!(taken, Err(PoolError::Timeout(TimeoutType::Wait))) {
        drop(reconnect.note_exhaustion());
    }
    taken.map_err(no_connection)
}

/// The pool of a sink.
pub(crate) struct SinkPool {
    pub(crate) pool: Pool,
    pub(crate) reconnect: Arc<Reconnect>,
}

impl OwnPool for SinkPool {
    fn busy_count(&self) -> usize {
        let status = self.pool.status();
        status.size.saturating_sub(status.available)
    }

    fn idle_count(&self) -> usize {
        self.pool.status().available
    }

    fn close_idle(&self, count: usize) {
        // Those that have been idle longest come first.
        let mut closing = 0..count;
        drop(self.pool.retain(|_, _| closing.next().is_none()));
    }

    fn close_retired(&self) {
        drop(self.pool.retain(|_, metrics| !self.reconnect.is_retired(metrics.age())));
    }
}

async fn inspect(client: &ClientWrapper, statements: Arc<Statements>) -> Result<(), HookError> {
    let inspection = async {
        // The open transaction keeps a pooler on the same server connection.
        let response =
            client.simple_query(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {INSPECT}")).await;
        if statements.inspected(&last_row(&response.map_err(HookError::Backend)?)).is_ok() {
            return client.batch_execute("ROLLBACK").await.map_err(HookError::Backend);
        }

        drop(client.batch_execute(sql::END_SESSION).await);
        Err(HookError::message(STANDBY))
    };

    let limit = statements.settings().connect_timeout;
    let inspected = statements.reconnect().first_response(limit, Box::pin(inspection)).await;
    inspected.unwrap_or_else(|_| Err(HookError::message("no response within connect_timeout")))
}

type Connected = Result<(Client, JoinHandle<()>), Error>;

/// A host's URL and the driver's configuration for it.
type Target<'a> = (&'a PostgresUrl, Config);

/// Prefers a writable server among all hosts and addresses.
struct Connector {
    tls: Tls,
    hosts: Vec<PostgresUrl>,
    /// The host to try first, so that a silent one does not delay every connection.
    last_writable: AtomicUsize,
}

impl Connect for Connector {
    fn connect(&self, config: &Config) -> Boxed<'_, Connected> {
        let targets = self.targets(config);
        Box::pin(async move {
            let first = match self.tls.0.get("load_balance_hosts") {
                Some("random") => RandomState::new().hash_one(0) as usize,
                _ => self.last_writable.load(Ordering::Relaxed),
            } % targets.len();

            let login = self.tls.0.login().read().await.unwrap_or_else(|error| {
                tenure_sdk::warn_or_count!(
                    ANY_GROUP,
                    "logging in with the credentials of the URL",
                    error
                );
                LoginValues::default()
            });

            let (mut read_only, mut failure) = (None, None);
            for (tried, index) in (first..targets.len()).chain(0..first).enumerate() {
                let (url, mut writable) = targets[index].clone();
                writable.target_session_attrs(TargetSessionAttrs::ReadWrite);

                // When nothing else is left to try or to report, the pool's deadline applies.
                let is_last =
                    tried + 1 == targets.len() && read_only.is_none() && failure.is_none();
                let limit = writable.get_connect_timeout().copied().filter(|_| !is_last);
                let attempt = self.log_in((url, writable), &login);

                match tokio::time::timeout(limit.unwrap_or(Duration::MAX), attempt).await {
                    Ok(Ok(connected)) => {
                        self.last_writable.store(index, Ordering::Relaxed);
                        return Ok(connected);
                    }
                    Ok(Err(error)) if io_kind(&error) == Some(ErrorKind::PermissionDenied) => {
                        read_only.get_or_insert(index);
                    }
                    // A refusal says more than a host that is down.
                    Ok(Err(error)) if failure.as_ref().is_none_or(is_network) => {
                        failure = Some(error);
                    }
                    Ok(Err(_)) => {}
                    Err(elapsed) => tenure_sdk::warn_or_count!(
                        ANY_GROUP,
                        "PostgreSQL does not respond",
                        elapsed,
                        host = url.get("host")
                    ),
                }
            }

            match read_only {
                // A primary is usable if only the role or the session is read-only by default.
                Some(index) => self.log_in(targets[index].clone(), &login).await,
                None => Err(failure.expect("without another result, the last login is awaited")),
            }
        })
    }
}

impl Connector {
    fn new(url: &PostgresUrl) -> Self {
        Self { tls: Tls(url.clone()), hosts: url.by_host(), last_writable: AtomicUsize::new(0) }
    }

    /// The driver would try a list of hosts itself, but its timeout covers only the TCP connection.
    fn targets(&self, config: &Config) -> Vec<Target<'_>> {
        let timeout = config.get_connect_timeout().copied().unwrap_or_default();
        let targets: Option<Vec<_>> =
            self.hosts.iter().map(|url| Some((url, url.unchecked_config(timeout).ok()?))).collect();
        targets.filter(|all| all.len() > 1).unwrap_or_else(|| vec![(&self.tls.0, config.clone())])
    }

    async fn log_in(&self, (url, mut config): Target<'_>, login: &LoginValues) -> Connected {
        if let Some(user) = &login.user {
            config.user(user);
        }
        if let Some(password) = login.password.clone().or_else(|| url.password_from_file()) {
            config.password(password);
        }
        self.negotiate(config).await
    }

    /// With `sslmode=prefer`, retries without TLS if the server refuses the handshake or `pg_hba.conf` has no entry.
    async fn negotiate(&self, mut config: Config) -> Connected {
        let is_refusal =
            |error: &Error| error.code().map_or(!is_network(error), |code| code.code() == "28000");
        match self.open(&config).await {
            Err(error) if config.get_ssl_mode() == SslMode::Prefer && is_refusal(&error) => {
                self.open(config.ssl_mode(SslMode::Disable)).await.map_err(|_| error)
            }
            connected => connected,
        }
    }

    async fn open(&self, config: &Config) -> Connected {
        let (client, connection) = Box::pin(config.connect(self.tls.clone())).await?;
        let task = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(error = describe(&error), "connection to PostgreSQL ended");
            }
        });
        Ok((client, task))
    }
}
