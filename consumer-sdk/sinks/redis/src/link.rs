//! The one connection of a sink, made again when it breaks.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, FromRedisValue, RedisError, RedisResult};
use tenure_sdk::sink::{Login, SinkError};
use tokio::sync::Mutex;

use crate::error::{classify, is_demoted, is_lost};
use crate::settings::RedisSettings;
use crate::url;

/// Where new connections lead.
pub(crate) enum Server {
    Fixed(Box<Client>),
    /// Its certificate files and the login are read for each connection.
    Url(String, Login),
}

impl Server {
    async fn client(&self) -> Result<Client, SinkError> {
        match self {
            Self::Fixed(client) => Ok((**client).clone()),
            Self::Url(url, login) => url::with_login(&url::client(url)?, login.read().await?),
        }
    }
}

/// Connection shared by all writers of a sink: commands go out in the order of the calls and are answered so.
pub(crate) struct Link {
    server: Server,
    config: AsyncConnectionConfig,
    current: Mutex<Current>,
}

#[derive(Default)]
struct Current {
    number: u64,
    connection: Option<MultiplexedConnection>,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}

/// A connection as one call uses it.
pub(crate) struct Lent {
    number: u64,
    connection: MultiplexedConnection,
}

impl Link {
    pub(crate) fn new(server: Server, settings: &RedisSettings) -> Self {
        // WAIT answers late by design.
        let waits = if settings.replicas_min > 0 { settings.wait_timeout } else { Duration::ZERO };
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(settings.connect_timeout))
            .set_response_timeout(Some(settings.response_timeout + waits));
        Self { server, config, current: Mutex::default() }
    }

    /// Connects if need be; after an error nothing was sent.
    pub(crate) async fn lend(&self) -> Result<Lent, SinkError> {
        let mut current = self.current.lock().await;
        let number = current.number;
        if let Some(connection) = &current.connection {
            return Ok(Lent { number, connection: connection.clone() });
        }
        let client = self.server.client().await?;
        let made = client.get_multiplexed_async_connection_with_config(&self.config);
        let mut connection = made.await.map_err(classify)?;
        // A replica would return an outdated fence. The sink checks its first connection more thoroughly.
        if number > 0 && is_replica(&mut connection).await.map_err(classify)? {
            return Err(SinkError::transient("the server is a replica: waiting for the primary"));
        }
        current.number += 1;
        current.connection = Some(connection.clone());
        Ok(Lent { number: current.number, connection })
    }

    /// Drops the connection, so that the next call resolves the host name again.
    pub(crate) async fn disconnect(&self) {
        self.current.lock().await.connection = None;
    }

    /// Runs a command.
    pub(crate) async fn command<T: FromRedisValue>(
        &self,
        lent: &mut Lent,
        command: &redis::Cmd,
    ) -> RedisResult<T> {
        let answer = command.query_async(&mut lent.connection).await;
        self.noted(lent, answer).await
    }

    /// Runs a script; one that the server has forgotten is loaded again.
    pub(crate) async fn script<T: FromRedisValue>(
        &self,
        lent: &mut Lent,
        invocation: &redis::ScriptInvocation<'_>,
    ) -> RedisResult<T> {
        let answer = invocation.invoke_async(&mut lent.connection).await;
        self.noted(lent, answer).await
    }

    /// A connection that an answer was lost on is given up, and with it whatever may still come on it.
    async fn noted<T>(&self, lent: &Lent, answer: Result<T, RedisError>) -> RedisResult<T> {
        if let Err(error) = &answer
            && (is_lost(error)
                || error.code().is_some_and(is_demoted)
                || error.detail().is_some_and(is_demoted))
        {
            let mut current = self.current.lock().await;
            if current.number == lent.number {
                current.connection = None;
            }
        }
        answer
    }
}

async fn is_replica(connection: &mut MultiplexedConnection) -> RedisResult<bool> {
    let info: String = redis::cmd("INFO").arg("replication").query_async(connection).await?;
    Ok(info.contains("role:slave"))
}
