//! Whether this node is in touch with a majority of the voters, and whether it is still in the cluster.
//!
//! The raft leader is when a majority answers it. Any other node is when it hears the raft leader, which gives up
//! leadership without a majority.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::catch_up::CatchUp;
use super::machine::Machine;
use super::network::Network;
use super::service::Library;
use super::settings::RaftTuning;
use super::types::{Metrics, NodeId};
use super::{StopReason, record_stop};

/// When this node was last in touch with a majority. Clones share it.
#[derive(Clone)]
pub(crate) struct LastContact(Arc<Mutex<Instant>>);

impl LastContact {
    pub(crate) fn now() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(crate) fn note(&self) {
        self.note_ago(Duration::ZERO);
    }

    fn note_ago(&self, ago: Duration) {
        let Some(at) = Instant::now().checked_sub(ago) else { return };
        let mut last = self.0.lock();
        *last = at.max(*last);
    }

    pub(crate) fn ago(&self) -> Duration {
        self.at().elapsed()
    }

    fn at(&self) -> Instant {
        *self.0.lock()
    }
}

/// Publishes whether this node is in touch with a majority, and how far it has caught up.
pub(crate) async fn observe_majority<M: Machine>(
    library: Library<M>,
    last: LastContact,
    catch_up: CatchUp,
    tuning: RaftTuning,
    has_majority: watch::Sender<bool>,
) {
    let metrics = library.metrics();
    drop(library);
    loop {
        if let Some(ago) = majority_answered_ago(&metrics.borrow_watched()) {
            last.note_ago(ago);
        }
        let contact = last.at();
        catch_up.observe(&metrics.borrow_watched(), contact);

        let ago = contact.elapsed();
        let now = ago < tuning.majority_timeout();
        has_majority.send_if_modified(|before| {
            let changed = *before != now;
            if changed && now {
                tracing::info!("a majority of the nodes is there again");
            } else if changed {
                tracing::warn!(?ago, "no majority of the nodes is reachable; refusing clients");
            }
            *before = now;
            changed
        });
        sleep(tuning.heartbeat_interval).await;
    }
}

/// Nothing where this node does not lead.
fn majority_answered_ago(now: &Metrics) -> Option<Duration> {
    if !now.state.is_leader() {
        return None;
    }
    let is_alone = now.membership_config.voter_ids().eq([now.id]);
    if is_alone { Some(Duration::ZERO) } else { now.last_quorum_acked.map(|at| at.elapsed()) }
}

/// Stops a node that was removed: it is told nothing any more, so it asks the others once it hears no raft leader.
pub(crate) async fn stop_when_removed<M: Machine>(
    library: Library<M>,
    network: Network,
    last: LastContact,
    tuning: RaftTuning,
    stopped: Arc<watch::Sender<Option<StopReason>>>,
) {
    let metrics = library.metrics();
    drop(library);
    loop {
        sleep(tuning.election_timeout_max).await;
        if last.ago() < 2 * tuning.election_timeout_max {
            continue;
        }
        let now = metrics.borrow_watched().clone();
        let Some(removed_by) = removed_by(&now, &network).await else { continue };
        record_stop(&stopped, StopReason::Removed, |_| {
            tracing::error!(node = %now.id, by = %removed_by, "this node was removed from the cluster, it stops");
        });
        return;
    }
}

/// A node that knows of a newer membership without this one. One that was not added yet has never seen itself in a
/// membership, and is not removed.
async fn removed_by(now: &Metrics, network: &Network) -> Option<NodeId> {
    let known = &now.membership_config;
    known.get_node(&now.id)?;
    let since = known.log_id().map(|id| id.index)?;
    let others = known.nodes().filter(|(node, _)| **node != now.id);
    let asked = others.map(|(node, addresses)| async {
        let answer = network.identify(*node, &addresses.raft_address).await.ok()?;
        let membership = answer.membership?;
        let is_removed = membership.index > since && !membership.nodes.contains(&now.id);
        is_removed.then_some(*node)
    });
    let mut answers: FuturesUnordered<_> = asked.collect();
    while let Some(answer) = answers.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}
