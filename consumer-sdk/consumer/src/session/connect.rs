//! Connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_identity::{Channel, Connector, Credentials};
use tonic::transport::{self, Endpoint, Error};

use crate::failure::describe;

/// Makes a connection of an endpoint in place of TCP: the seam for simulations.
#[doc(hidden)]
pub type Dial =
    Arc<dyn Fn(Endpoint) -> BoxFuture<'static, Result<transport::Channel, Error>> + Send + Sync>;

/// How connections are made.
#[derive(Clone, Default)]
pub(super) enum Transport {
    #[default]
    PlainText,
    /// Encrypted, by a client who says who he is.
    Identified(Credentials),
    Dial(Dial),
}

impl From<Option<Credentials>> for Transport {
    fn from(credentials: Option<Credentials>) -> Self {
        credentials.map_or(Self::PlainText, Self::Identified)
    }
}

/// Why no connection was established.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct ConnectError {
    pub(super) message: String,
    /// A certificate was not accepted, or a key or token could not be read.
    pub(super) is_of_credentials: bool,
}

impl ConnectError {
    fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let chain = std::iter::successors(Some(error), |link| (*link).source());
        let mut io_errors = chain.filter_map(|link| link.downcast_ref::<io::Error>());
        let is_of_credentials = io_errors.any(|error| error.kind() == io::ErrorKind::InvalidData);
        Self { message: describe(error), is_of_credentials }
    }
}

/// Opens a fresh connection to `host:port`; its name is resolved now.
pub(super) async fn connect(
    address: &str,
    timeout: Duration,
    keep_alive: Duration,
    transport: &Transport,
) -> Result<Channel, ConnectError> {
    let url =
        if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint = Endpoint::from_shared(url)
        .map_err(|error| ConnectError::of(&error))?
        .connect_timeout(timeout)
        .tcp_nodelay(true)
        // Without keep-alive a connection whose peer is gone without a word is used for ever.
        .http2_keep_alive_interval(keep_alive)
        .keep_alive_timeout(keep_alive)
        .keep_alive_while_idle(true);
    let token = match transport {
        Transport::Identified(credentials) => credentials.authorization(),
        Transport::PlainText | Transport::Dial(_) => Ok(None),
    };
    let token = token
        .map_err(|error| ConnectError { message: error.to_string(), is_of_credentials: true })?;
    let connecting = async {
        match transport {
            Transport::PlainText => endpoint.connect().await,
            Transport::Identified(credentials) => {
                endpoint.connect_with_connector(Connector::new(credentials.clone())).await
            }
            Transport::Dial(dial) => dial(endpoint).await,
        }
    };
    // The connector's own timeout does not cover the look-up of the name.
    match tokio::time::timeout(timeout, connecting).await {
        Ok(Ok(channel)) => Ok(Channel::new(channel, token)),
        Ok(Err(error)) => Err(ConnectError::of(&error)),
        Err(_elapsed) => Err(ConnectError {
            message: format!("no connection within {timeout:?}"),
            is_of_credentials: false,
        }),
    }
}
