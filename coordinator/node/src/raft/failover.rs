//! Replaces a raft leader when its process is gone, and not only when a timeout ends.
//!
//! The system closes the connections of a process that has ended. A follower that sees it makes sure that the process is
//! gone, gives up the raft leader's lease, which it keeps for itself, and asks for votes. Voters grant them only if they
//! gave it up too, so a single follower that errs changes nothing. A lost machine, a frozen process and a cut network
//! close nothing: the election timeouts are for them.
//!
//! Safety does not rest on that lease, as long as no read does: each asks a majority, by `ReadPolicy::ReadIndex`.

use std::io::ErrorKind::{ConnectionRefused, ConnectionReset};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::machine::Machine;
use super::service::Library;
use super::space::{Room, Space};
use super::types::{Metrics, NodeId, Vote};
use crate::access::Peer;

/// How much later each further voter asks for votes: two at once could split them.
const STAGGER: Duration = Duration::from_millis(15);

/// How often it asks, until there is a new vote. The others may see the end a little later.
const ATTEMPTS: u32 = 6;

/// How long a process gets to show that it is gone. One that lives says nothing.
const PROBE: Duration = Duration::from_millis(50);

/// Ends that wait to be looked at. With more, those of the same moment are enough.
const ENDS_MAX: usize = 16;

/// A node, and whether it has closed the connection.
type Caller = (NodeId, watch::Receiver<bool>);

/// Open connections of the other nodes to this one. Clones share them.
#[derive(Clone)]
pub(crate) struct Callers {
    open: Arc<Mutex<Vec<Caller>>>,
    /// Nodes that have closed their last connection.
    closed: mpsc::Sender<NodeId>,
}

impl Callers {
    pub(crate) fn new() -> (Self, mpsc::Receiver<NodeId>) {
        let (closed, ends) = mpsc::channel(ENDS_MAX);
        (Self { open: Arc::default(), closed }, ends)
    }

    /// Notes from whom the connection is that a request came by.
    pub(crate) fn note(&self, peer: Option<&Peer>, from: NodeId) {
        let Some(connection) = peer.map(|peer| peer.closed.subscribe()) else { return };
        let mut open = self.open.lock();
        if open.iter().any(|(_, known)| known.same_channel(&connection)) {
            return;
        }
        open.push((from, connection.clone()));
        drop(open);
        tokio::spawn(self.clone().follow(from, connection));
    }

    async fn follow(self, from: NodeId, mut connection: watch::Receiver<bool>) {
        // What this node ends says nothing of the other one.
        let is_closed_by_peer = connection.wait_for(|closed| *closed).await.is_ok();
        let mut open = self.open.lock();
        open.retain(|(_, known)| !known.same_channel(&connection));
        let was_last = open.iter().all(|(node, _)| *node != from);
        drop(open);
        if is_closed_by_peer && was_last && self.closed.try_send(from).is_err() {
            tracing::debug!(node = %from, "the end of a node's connections is not looked at");
        }
    }
}

/// The raft leader that closed its connections, as its follower knows it.
struct Lost {
    vote: Vote,
    address: String,
    /// Voters that ask before this one.
    rank: u32,
}

impl Lost {
    /// Nothing where `node` does not lead, or this one has no vote.
    fn find(now: &Metrics, node: NodeId) -> Option<Self> {
        let members = &now.membership_config;
        let is_voter = members.voter_ids().any(|voter| voter == now.id);
        if now.current_leader != Some(node) || node == now.id || !is_voter {
            return None;
        }
        let address = members.get_node(&node)?.raft_address.clone();
        let before = members.voter_ids().filter(|voter| *voter != node && *voter < now.id).count();
        Some(Self { vote: now.vote, address, rank: u32::try_from(before).ok()? })
    }
}

/// Asks for votes whenever the raft leader's process is gone.
pub(crate) async fn replace_dead_leader<M: Machine>(
    library: Library<M>,
    mut ends: mpsc::Receiver<NodeId>,
    space: Space,
) {
    let metrics = library.metrics();
    while let Some(leader) = ends.recv().await {
        // Its vote for itself could not be written.
        if space.room() == Room::Full {
            continue;
        }
        let Some(lost) = Lost::find(&metrics.borrow_watched(), leader) else { continue };
        if !is_gone(&lost.address).await {
            tracing::info!(%leader, "the raft leader closed its connections, and lives");
            continue;
        }
        tracing::info!(%leader, "the process of the raft leader is gone, it is replaced");
        // Addressed to the dead one, this asks nobody to take over: it only ends the lease, and only of that vote.
        let end_lease = TransferLeaderRequest::new(lost.vote, leader, None);
        if library.handle_transfer_leader(end_lease).await.is_err() {
            return;
        }
        sleep(STAGGER * lost.rank).await;
        for _ in 0..ATTEMPTS {
            if metrics.borrow_watched().vote != lost.vote {
                break;
            }
            // With a Pre-Vote: without a majority that agrees no term is lost.
            if library.trigger().elect(true).await.is_err() {
                return;
            }
            sleep(STAGGER * 2).await;
        }
    }
}

/// Whether the system at `address` says that nobody listens there.
///
/// It closes the newest sockets of a dead process first, so the listener may still take a connection, which is reset
/// then. Who closes it in order lives: it refuses the caller, for a limit or a missing certificate.
async fn is_gone(address: &str) -> bool {
    let asked = timeout(PROBE, async { TcpStream::connect(address).await?.read_u8().await });
    match asked.await {
        Ok(Err(error)) => matches!(error.kind(), ConnectionRefused | ConnectionReset),
        Ok(Ok(_)) | Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_process_that_is_gone_counts_as_gone() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(!is_gone(&address).await, "it takes the connection and waits");

        let refusing = async {
            loop {
                drop(listener.accept().await.unwrap());
            }
        };
        tokio::select! {
            gone = is_gone(&address) => assert!(!gone, "a limit closes in order"),
            () = refusing => {}
        }

        // In real time, a busy machine could let the probe time out before the listener is dropped.
        tokio::time::pause();

        // Taken by the system, and reset with the listener.
        let (gone, ()) = tokio::join!(is_gone(&address), async {
            sleep(PROBE / 5).await;
            drop(listener);
        });
        assert!(gone);
        assert!(is_gone(&address).await, "refused");
    }
}
