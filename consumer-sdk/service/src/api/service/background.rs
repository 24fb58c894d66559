//! The tasks of a service beside its partitions, and its start beside an application.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::{OptionFuture, join_all};
use tenure_sdk::consumer::Inspector;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Service;
use crate::home::{Home, Transaction};
use crate::relay::{Driver, Output};
use crate::worker::Worker;
use crate::worker::orphans::Orphans;
use crate::worker::{backlog, unserved};

/// How long a shutdown waits for the relays. What they leave is sent after a takeover.
const HANDOVER_MAX: Duration = Duration::from_secs(5);

impl<X: Transaction, S> Service<X, S> {
    /// Waits for servers and topics without the limit of `TENURE_STARTUP_TIMEOUT`. Use it in a web application that must start
    /// during an outage.
    ///
    /// The service is not ready while it lacks a server or an output topic. It starts without a missing input topic, and reads
    /// that from its first record once it exists.
    ///
    /// A refused login or a missing privilege ends the service with an error during the first 5 seconds, and is awaited
    /// afterwards. An invalid or slow `schema` script always ends it.
    pub const fn wait_for_servers(mut self) -> Self {
        self.plan.settings.waits_for_servers = true;
        self
    }
}

/// Relays the outbox, finds due records, and reports what the service waits for. Dropping it cancels that.
pub(super) struct Background {
    stop: watch::Sender<bool>,
    relays: JoinSet<()>,
    polls: JoinSet<()>,
}

impl Background {
    pub(super) fn start<X: Transaction>(
        worker: &Arc<Worker<X>>,
        outputs: Vec<Output>,
        inspector: Inspector,
        orphans: Orphans,
    ) -> Result<Self> {
        let (fence, _) = worker.home.fence_sql().unwrap_or_default();
        let checks = Vec::from_iter(outputs.iter().map(Output::check_placement));
        let drivers = outputs.into_iter().map(|output| Driver::new(&fence, &worker.group, output));
        let drivers: Arc<[Driver]> = drivers.collect::<Result<_>>()?;
        let (stop, stopped) = watch::channel(false);
        let (mut relays, mut polls) = (JoinSet::new(), JoinSet::new());

        // Each has a Kafka client of its own, so they run one at a time.
        polls.spawn(async move {
            for check in checks {
                check.await;
            }
        });

        let (shared, all) = (Arc::clone(worker), Arc::clone(&drivers));
        relays.spawn(async move {
            join_all(
                all.iter().map(|relay| relay.run(&shared.home, &shared.outbox, stopped.clone())),
            )
            .await;
        });

        let shared = Arc::clone(worker);
        polls.spawn(async move {
            let due = shared.deferred.as_ref().map(|deferred| deferred.poll(&shared.home));
            tokio::join!(
                OptionFuture::from(due),
                backlog::monitor(&shared, &drivers, &inspector),
                shared.monitor.run(&shared.home, &shared.turns, inspector.clone()),
            );
        });

        let shared = Arc::clone(worker);
        polls.spawn(async move {
            tokio::join!(orphans.run(&shared), unserved::monitor(&shared));
        });
        Ok(Self { stop, relays, polls })
    }

    /// Call this after the last handler has committed.
    pub(super) async fn stop(mut self) {
        self.stop.send_replace(true);
        if timeout(HANDOVER_MAX, self.relays.join_next()).await.is_err() {
            tracing::warn!("the outbox was not handed over; the next process sends what is left");
        }

        // A poll that is dropped together with the runtime cannot return its connection, and sqlx panics.
        self.polls.shutdown().await;
    }
}
