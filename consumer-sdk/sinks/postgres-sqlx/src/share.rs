//! Limits a service to its share of the application's pool.

use std::pin::pin;
use std::sync::Arc;

use tenure_sdk::sink::SinkError;
use tenure_sink_postgres::statements::Statements;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One permit for each connection that the sink may hold. Clones share the permits.
#[derive(Clone, Debug)]
pub(crate) struct Share {
    pub(crate) size: usize,
    permits: Arc<Semaphore>,
}

impl Share {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, permits: Arc::new(Semaphore::new(size)) }
    }

    /// Waits for a permit for as long as the sink waits for a connection.
    pub(crate) async fn acquire(
        &self,
        statements: &Statements,
    ) -> Result<OwnedSemaphorePermit, SinkError> {
        let reconnect = statements.reconnect();
        let acquire = pin!(Arc::clone(&self.permits).acquire_owned());

        match reconnect.timeout(statements.settings().connect_timeout, acquire).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => {
                drop(reconnect.note_exhaustion());
                Err(SinkError::transient(
                    "the service's share of the pool is in use; if this persists, raise TENURE_CONNECTIONS_MAX",
                ))
            }
        }
    }
}
