//! Which incarnation of the cluster this node is in.
//!
//! A cluster that is restored or recovered begins another incarnation, and old disks may come back with the one before.
//! Each packet between nodes carries its sender's [`Ancestry`]. A node stops only when it meets a restore of its own lineage,
//! which grants the same partitions again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use prost::Message as _;
use tenure_core::lineage::Lineage;
use tenure_model::Incarnation;
use tenure_proto::raft::Packet;
use tokio::sync::watch;
use tonic::{Code, Status};

use super::ancestry::{Ancestry, Relation};
use super::machine::Machine;
use super::service::Library;
use super::types::NodeId;
use super::{StopReason, record_stop};

/// Header of a refusal. A node of release c5269d3 stops if it holds an incarnation above its own.
const HEADER: &str = "tenure-incarnation";

/// What a node knows of incarnations. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownIncarnation {
    own: Arc<RwLock<Ancestry>>,
    is_sole_founder: Arc<AtomicBool>,
    /// The incarnation of a successor that this node has met.
    later: Arc<watch::Sender<Incarnation>>,
}

impl KnownIncarnation {
    pub(crate) fn set(&self, incarnation: Incarnation, lineage: Option<&Lineage>) {
        *self.own.write() = Ancestry { incarnation, lineage: lineage.cloned() };
    }

    pub(crate) fn get(&self) -> Ancestry {
        self.own.read().clone()
    }

    /// Notes that this node bootstraps alone: until it adds a node, a peer that has state is of another cluster.
    pub(crate) fn set_sole_founder(&self) {
        self.is_sole_founder.store(true, Ordering::Relaxed);
    }

    /// Notes the number of nodes in an applied membership.
    pub(crate) fn note_members(&self, count: usize) {
        if count > 1 {
            self.is_sole_founder.store(false, Ordering::Relaxed);
        }
    }

    /// Refuses a node of another lineage.
    pub(crate) fn check(&self, from: NodeId, given: &Ancestry) -> Result<(), Status> {
        let own = self.get();
        let relation = own.relation(given);

        // Until the cluster ID is committed, another cluster with the same incarnation looks the same.
        let is_ambiguous = relation == Relation::Same && own.lineage.is_none() && given.has_state();
        if is_ambiguous && self.is_sole_founder.load(Ordering::Relaxed) {
            return Err(Status::unavailable("this node is starting a cluster of its own"));
        }

        let Some(objection) = relation.objection() else { return Ok(()) };
        self.heard_of(given);

        let incarnation = own.incarnation;
        let details = own.into_packet().encode_to_vec().into();
        let message = format!("node {from} {objection}");
        let mut status = Status::with_details(Code::FailedPrecondition, message, details);
        if relation == Relation::Predecessor {
            status.metadata_mut().insert(HEADER, incarnation.0.into());
        }
        Err(status)
    }

    /// Takes in what the refusal of another node says.
    pub(crate) fn read_refusal(&self, status: &Status) {
        if let Ok(packet) = Packet::decode(status.details()) {
            self.heard_of(&Ancestry::of(&packet));
        }
    }

    fn heard_of(&self, given: &Ancestry) {
        if self.get().relation(given) == Relation::Successor {
            self.later.send_replace(given.incarnation);
        }
    }
}

/// Stops this node once it has met a successor.
pub(crate) async fn stop_when_outdated<M: Machine>(
    library: Library<M>,
    known: KnownIncarnation,
    stopped: Arc<watch::Sender<Option<StopReason>>>,
) {
    let mut later = known.later.subscribe();
    let Ok(later) = later.wait_for(|later| *later != Incarnation(0)).await.map(|later| *later)
    else {
        return;
    };
    let own = known.get().incarnation;
    record_stop(&stopped, StopReason::Outdated, |_| {
        tracing::error!(%own, %later, "the cluster was restored without this node, it stops");
    });
    if let Err(error) = library.shutdown().await {
        tracing::debug!(%error, "raft had stopped already");
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::lineage::ClusterId;

    use super::*;

    /// An incarnation, and the cluster ID followed by the restores. Every lineage starts in incarnation 7.
    type Described = (u64, &'static [u64]);

    fn node((incarnation, lineage): Described) -> KnownIncarnation {
        let lineage = lineage.split_first().map(|(id, restores)| {
            let mut lineage = Lineage::new(ClusterId::new(*id), Incarnation(7));
            lineage.restores = restores.to_vec();
            lineage
        });
        let known = KnownIncarnation::default();
        known.set(Incarnation(incarnation), lineage.as_ref());
        known
    }

    /// Sends one packet. Returns whether it is accepted, the sender stops, and the receiver stops.
    fn send(sender: Described, receiver: Described) -> (bool, bool, bool) {
        let (sender, receiver) = (node(sender), node(receiver));
        let stops = |node: &KnownIncarnation| *node.later.borrow() != Incarnation(0);

        let verdict = receiver.check(NodeId(1), &Ancestry::of(&sender.get().into_packet()));
        if let Err(refusal) = &verdict {
            sender.read_refusal(refusal);
            assert_eq!(refusal.metadata().contains_key(HEADER), stops(&sender));
        }
        (verdict.is_ok(), stops(&sender), stops(&receiver))
    }

    #[test]
    fn restore_of_the_same_lineage_retires_a_node() {
        for old in [(7, &[][..]), (7, &[1]), (8, &[1, 20])] {
            assert_eq!(send(old, (9, &[1, 20, 30])), (false, true, false), "{old:?}");
            assert_eq!(send((9, &[1, 20, 30]), old), (false, false, true), "{old:?}");
        }
    }

    #[test]
    fn other_lineages_are_refused_and_stop_no_node() {
        let pairs: [(Described, Described); 7] = [
            ((7, &[1]), (7, &[2])),
            ((7, &[1]), (9, &[2, 20])),
            ((7, &[1]), (9, &[])),
            ((7, &[]), (9, &[])),
            ((6, &[]), (9, &[1, 20])),
            ((8, &[1, 20]), (9, &[1, 30])),
            ((8, &[1, 20]), (8, &[1, 30])),
        ];
        for (first, second) in pairs {
            assert_eq!(send(first, second), (false, false, false), "{first:?} {second:?}");
            assert_eq!(send(second, first), (false, false, false), "{second:?} {first:?}");
        }
    }

    #[test]
    fn node_without_state_or_cluster_id_is_accepted() {
        for peer in [(0, &[][..]), (7, &[]), (7, &[1])] {
            assert_eq!(send(peer, (7, &[1])), (true, false, false), "{peer:?}");
            assert_eq!(send((7, &[1]), peer), (true, false, false), "{peer:?}");
        }
    }

    #[test]
    fn sole_founder_takes_no_state_from_others() {
        let founder = node((0, &[]));
        founder.set_sole_founder();

        assert!(founder.check(NodeId(1), &node((7, &[1])).get()).is_err());
        assert!(founder.check(NodeId(1), &Ancestry::default()).is_ok());
    }

    #[test]
    fn sole_founder_without_a_cluster_id_refuses_its_incarnation_until_it_adds_a_node() {
        let (founder, peer) = (node((7, &[])), node((7, &[1])).get());
        founder.set_sole_founder();

        founder.note_members(1);
        assert!(founder.check(NodeId(1), &peer).is_err());

        founder.note_members(2);
        assert!(founder.check(NodeId(1), &peer).is_ok());
    }
}
