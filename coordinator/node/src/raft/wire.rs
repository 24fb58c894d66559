//! The envelope of everything that goes between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_proto::raft::Packet;
use tonic::Status;

use super::ancestry::Ancestry;
use super::identity::{Identity, Stage};
use super::incarnation::KnownIncarnation;
use super::settings::{RaftSettings, Start};
use super::stored::invalid;
use super::types::{NodeAddresses, NodeId};

/// Version of the bodies.
const FORMAT: u32 = 1;

/// Largest message between nodes, in bytes: one entry of the largest size fits.
pub(crate) const MESSAGE_BYTES_MAX: usize = 72 * 1024 * 1024;

/// A value that nodes exchange.
pub(crate) trait Message: Sized {
    /// What is encoded. It contains no type of the Raft library, whose fields change between versions.
    type Body: Serialize + DeserializeOwned;

    fn to_body(&self) -> Self::Body;

    fn from_body(body: Self::Body) -> io::Result<Self>;

    fn encode(&self) -> io::Result<Vec<u8>> {
        postcard::to_stdvec(&self.to_body()).map_err(invalid)
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        Self::from_body(postcard::from_bytes(bytes).map_err(invalid)?)
    }
}

/// Packs and checks packets for one node.
#[derive(Clone, Debug)]
pub(crate) struct Wire {
    cluster: Arc<str>,
    me: NodeId,
    incarnation: KnownIncarnation,
}

impl Wire {
    pub(crate) fn new(settings: &RaftSettings) -> Self {
        Self {
            cluster: settings.cluster.as_str().into(),
            me: settings.node,
            incarnation: KnownIncarnation::default(),
        }
    }

    /// The same node without its ancestry: it neither retires a peer nor is retired by one.
    pub(crate) fn without_ancestry(&self) -> Self {
        Self { incarnation: KnownIncarnation::default(), ..self.clone() }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    pub(crate) const fn incarnation(&self) -> &KnownIncarnation {
        &self.incarnation
    }

    pub(crate) fn packet(&self, to: NodeId, body: bytes::Bytes) -> Packet {
        Packet {
            format: FORMAT,
            cluster: self.cluster.to_string(),
            from: self.me.0,
            to: to.0,
            body,
            ..self.incarnation.get().into_packet()
        }
    }

    pub(crate) fn pack<T: Message>(&self, to: NodeId, value: &T) -> Result<Packet, Status> {
        match value.encode() {
            Ok(body) => Ok(self.packet(to, body.into())),
            Err(error) => Err(Status::internal(format!("cannot encode: {error}"))),
        }
    }

    /// Refuses a packet of another format, cluster or incarnation, or for another node.
    pub(crate) fn check(&self, packet: &Packet) -> Result<NodeId, Status> {
        let Packet { format, cluster, from, to, .. } = packet;
        if *format != FORMAT {
            let text = format!("packet has format {format}, node {} knows {FORMAT}", self.me);
            return Err(Status::failed_precondition(text));
        }
        if cluster.as_str() != &*self.cluster {
            let text = format!(
                "packet is for cluster {cluster:?}, node {} is in {:?}",
                self.me, self.cluster
            );
            return Err(Status::failed_precondition(text));
        }
        if *to != self.me.0 {
            let text = format!("packet is for node {to}, this is node {}", self.me);
            return Err(Status::failed_precondition(text));
        }
        self.incarnation.check(NodeId(*from), &Ancestry::of(packet))?;
        Ok(NodeId(*from))
    }

    pub(crate) fn unpack<T: Message>(&self, packet: &Packet) -> Result<(NodeId, T), Status> {
        let from = self.check(packet)?;
        match T::decode(&packet.body) {
            Ok(value) => Ok((from, value)),
            Err(error) => Err(Status::invalid_argument(format!("cannot decode the body: {error}"))),
        }
    }
}

/// What a node says of itself when asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub(crate) incarnation: String,
    pub(crate) stage: Stage,
    /// Incarnation of each founder; empty if unknown.
    pub(crate) founders: BTreeMap<String, String>,
    /// The nodes that it was told to found a cluster with; empty otherwise.
    pub(crate) members: BTreeMap<NodeId, NodeAddresses>,
    /// Voters of the newest membership in its log.
    pub(crate) voters: BTreeSet<NodeId>,
    /// The newest membership that it knows to be committed.
    pub(crate) membership: Option<KnownMembership>,
}

/// The nodes of the cluster as of one entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownMembership {
    pub(crate) index: u64,
    pub(crate) nodes: BTreeSet<NodeId>,
}

impl Introduction {
    pub(crate) fn new(identity: &Identity, start: &Start) -> Self {
        let members = match start {
            Start::Bootstrap { members } => members.clone(),
            Start::Existing | Start::Join { .. } => BTreeMap::new(),
        };
        Self {
            incarnation: identity.incarnation.clone(),
            stage: identity.stage,
            founders: identity.founders.clone(),
            members,
            voters: BTreeSet::new(),
            membership: None,
        }
    }
}

impl Message for Introduction {
    type Body = Self;

    fn to_body(&self) -> Self {
        self.clone()
    }

    fn from_body(body: Self) -> io::Result<Self> {
        Ok(body)
    }
}
