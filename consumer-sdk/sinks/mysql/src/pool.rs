//! The sink's connections. sqlx connects with fixed options, so the credentials are replaced after a failure.

use std::sync::Arc;

use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions, MySqlTransactionManager};
use sqlx::pool::PoolConnection;
use sqlx::{Connection, Executor, MySql, MySqlConnection, MySqlPool};
use sqlx_core::transaction::TransactionManager;
use tenure_sdk::sink::{IdleLimit, Login, OwnPool, Reconnect, SinkError};

use crate::error::classify;
use crate::settings::MysqlSettings;

/// Also saves the limits of the user, which [`SESSION_LIMITS`] restores. Only MariaDB runs the comment.
const START_SESSION: &str = "SET autocommit = 0, @tenure_lock_wait = @@SESSION.innodb_lock_wait_timeout \
    /*M! , @tenure_statement_time = @@SESSION.max_statement_time */";

pub(crate) const SESSION_LIMITS: &str = "SET @@SESSION.innodb_lock_wait_timeout = @tenure_lock_wait \
    /*M! , @@SESSION.max_statement_time = @tenure_statement_time */";

tokio::task_local! {
    /// Set during [`Pool::acquire_for_write`].
    static IS_FOR_WRITE: ();
}

#[derive(Clone, Debug)]
pub(crate) struct Pool {
    pub(crate) inner: MySqlPool,
    pub(crate) reconnect: Arc<Reconnect>,
    login: Login,
    idle_limit: Arc<IdleLimit>,
}

impl Pool {
    pub(crate) async fn new(
        options: MySqlConnectOptions,
        login: Login,
        settings: &MysqlSettings,
    ) -> Result<Self, SinkError> {
        let reconnect = Arc::<Reconnect>::default();
        let (idle, released) = (Arc::clone(&reconnect), Arc::clone(&reconnect));
        let inner = MySqlPoolOptions::new()
            .max_connections(settings.connections_max)
            .acquire_timeout(settings.connect_timeout)
            // Without it, a statement after one that ended the transaction would be committed alone, unfenced.
            .after_connect(|connection, _| {
                Box::pin(async move { connection.execute(START_SESSION).await.map(drop) })
            })
            // sqlx's own pings have no timeout.
            .test_before_acquire(false)
            .before_acquire(move |connection, about| {
                let idle = Arc::clone(&idle);
                Box::pin(async move {
                    idle.check_idle(about.age, check(connection)).await.map(|()| true)
                })
            })
            .after_release(move |_, about| {
                let checked = released.check_age(about.age);
                Box::pin(async move { Ok(checked.map(|()| true)?) })
            })
            .connect_lazy_with(with_login(options, &login).await?);

        reconnect.follow_user(&login);
        let idle_limit = IdleLimit::start(SinkPool(inner.clone()));
        Ok(Self { inner, reconnect, login, idle_limit })
    }

    /// Takes a connection. After a refusal it tries once more, with the current credentials.
    pub(crate) async fn acquire(&self) -> Result<PoolConnection<MySql>, SinkError> {
        self.reconnect.renew_if_due(self.renew()).await?;
        self.inner.set_connect_options(self.options());

        let acquired = match self.inner.acquire().await {
            Err(sqlx::Error::Database(_)) if self.login.is_set() => {
                self.renew().await?;
                self.inner.acquire().await
            }
            acquired => acquired,
        };

        self.idle_limit.note_use();
        acquired.map_err(classify)
    }

    /// As [`Pool::acquire`], but checks an idle connection with [`begin`] instead of a ping, which saves a round trip.
    pub(crate) async fn acquire_for_write(&self) -> Result<PoolConnection<MySql>, SinkError> {
        IS_FOR_WRITE.scope((), self.acquire()).await
    }

    async fn renew(&self) -> Result<(), SinkError> {
        self.inner.set_connect_options(Box::pin(self.current_options()).await?);
        Ok(())
    }

    /// Opens a connection outside the pool.
    pub(crate) async fn connect(&self) -> Result<MySqlConnection, SinkError> {
        MySqlConnection::connect_with(&self.current_options().await?).await.map_err(classify)
    }

    async fn current_options(&self) -> Result<MySqlConnectOptions, SinkError> {
        with_login(self.options(), &self.login).await
    }

    /// Since 0.9.1, sqlx keeps the certificates that it has read until a TLS option is set.
    fn options(&self) -> MySqlConnectOptions {
        let options = self.inner.connect_options();
        (*options).clone().ssl_mode(options.get_ssl_mode())
    }
}

/// Makes sqlx count a transaction, so that a handler's `begin` sends a savepoint. A `BEGIN` would commit the handler's rows.
pub(crate) async fn begin(connection: &mut MySqlConnection) -> sqlx::Result<()> {
    if connection.is_in_transaction() {
        return Ok(());
    }
    MySqlTransactionManager::begin(connection, None).await
}

async fn check(connection: &mut MySqlConnection) -> sqlx::Result<()> {
    match IS_FOR_WRITE.try_with(|()| ()) {
        Ok(()) => begin(connection).await,
        Err(_) => connection.ping().await,
    }
}

struct SinkPool(MySqlPool);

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

async fn with_login(
    mut options: MySqlConnectOptions,
    login: &Login,
) -> Result<MySqlConnectOptions, SinkError> {
    let values = login.read().await?;
    if let Some(user) = &values.user {
        options = options.username(user);
    }
    if let Some(password) = &values.password {
        options = options.password(password);
    }
    Ok(options)
}
