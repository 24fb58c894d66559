//! How the state of another node relates to this node's.
//!
//! | the other node's lineage                 | relation    | packets  | who stops      |
//! |------------------------------------------|-------------|----------|----------------|
//! | equal, or either node has no state yet   | same        | accepted |                |
//! | this lineage and further restores        | successor   | refused  | this node      |
//! | this lineage without its latest restores | predecessor | refused  | the other node |
//! | same cluster ID, different restores      | fork        | refused  | neither        |
//! | another cluster ID                       | foreign     | refused  | neither        |
//!
//! A node has no lineage below feature level 2 and while it replays the start of the log. Its incarnation stands in then.

use tenure_core::lineage::{ClusterId, Lineage};
use tenure_model::Incarnation;
use tenure_proto::raft::{self as form, Packet};

/// Where a node's state comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ancestry {
    /// 0 until the node has state.
    pub(crate) incarnation: Incarnation,
    pub(crate) lineage: Option<Lineage>,
}

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    Same,
    Successor,
    Predecessor,
    Fork,
    Foreign,
}

impl Ancestry {
    /// The ancestry of a packet's sender.
    pub(crate) fn of(packet: &Packet) -> Self {
        let lineage = packet.lineage.as_ref().map(|sent| {
            let mut lineage =
                Lineage::new(ClusterId::new(sent.cluster_id), Incarnation(sent.origin));
            lineage.restores.clone_from(&sent.restores);
            lineage
        });
        Self { incarnation: Incarnation(packet.incarnation), lineage }
    }

    /// A packet that holds nothing but this ancestry.
    pub(crate) fn into_packet(self) -> Packet {
        let lineage = self.lineage.map(|lineage| form::Lineage {
            cluster_id: lineage.cluster_id.get(),
            origin: lineage.origin.0,
            restores: lineage.restores,
        });
        Packet { incarnation: self.incarnation.0, lineage, ..Packet::default() }
    }

    pub(crate) fn has_state(&self) -> bool {
        self.incarnation != Incarnation(0)
    }

    /// What `other` is to this node.
    pub(crate) fn relation(&self, other: &Self) -> Relation {
        if !self.has_state() || !other.has_state() {
            return Relation::Same;
        }

        match (&self.lineage, &other.lineage) {
            (Some(ours), Some(theirs)) => compare(ours, theirs),
            _ if self.incarnation == other.incarnation => Relation::Same,
            _ if other.restored_from() == Some(self.incarnation) => Relation::Successor,
            _ if self.restored_from() == Some(other.incarnation) => Relation::Predecessor,
            _ => Relation::Foreign,
        }
    }

    /// The earliest known incarnation of a cluster that has been restored.
    pub(crate) fn restored_from(&self) -> Option<Incarnation> {
        let lineage = self.lineage.as_ref()?;
        (!lineage.restores.is_empty()).then_some(lineage.origin)
    }
}

fn compare(ours: &Lineage, theirs: &Lineage) -> Relation {
    if ours.cluster_id != theirs.cluster_id {
        Relation::Foreign
    } else if ours.restores == theirs.restores {
        Relation::Same
    } else if theirs.restores.starts_with(&ours.restores) {
        Relation::Successor
    } else if ours.restores.starts_with(&theirs.restores) {
        Relation::Predecessor
    } else {
        Relation::Fork
    }
}

impl Relation {
    /// Why the other node is refused, as the predicate of a sentence about it.
    pub(crate) const fn objection(self) -> Option<&'static str> {
        match self {
            Self::Same => None,
            Self::Successor => Some("was restored from this cluster's data and runs separately"),
            Self::Predecessor => Some("has data from before this cluster was restored"),
            Self::Fork => Some("belongs to a separate restore of this cluster"),
            Self::Foreign => Some("has bootstrapped or joined another cluster of the same name"),
        }
    }
}
