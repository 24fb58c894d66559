//! The server side: what other nodes ask of this one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryFutureExt as _};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse};
use parking_lot::RwLock;
use tenure_model::ErrorCode;
use tenure_proto::raft::Packet;
use tenure_proto::raft::raft_server::{Raft as RaftRpc, RaftServer};
use tenure_proto::status_of_error;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::contact::LastContact;
use super::failover::Callers;
use super::machine::{Machine, Replica};
use super::messages::SnapshotAnnouncement;
use super::settings::RaftSettings;
use super::space::{Room, Space};
use super::types::{NodeId, Snapshot, TypeConfig};
use super::wire::{Introduction, KnownMembership, MESSAGE_BYTES_MAX, Message, Wire};
use crate::access::Peer;

/// Most bytes that a snapshot's announcement may make this node reserve at once; the rest grows as it arrives.
const SNAPSHOT_RESERVED_BYTES_MAX: u64 = 64 * 1024 * 1024;

pub(crate) type Library<M> = openraft::Raft<TypeConfig, Replica<M>>;

/// What a node takes part with.
pub(crate) struct Part<M: Machine> {
    pub(crate) library: Library<M>,
    pub(crate) replica: Replica<M>,
}

/// Answers the other nodes. Clones share it.
pub(crate) struct Service<M: Machine> {
    wire: Wire,
    introduction: Arc<RwLock<Introduction>>,
    /// Nothing before the node may take part, and after it stopped.
    part: Arc<RwLock<Option<Part<M>>>>,
    last_contact: LastContact,
    callers: Callers,
    space: Space,
    snapshot_bytes_max: u64,
    snapshot_timeout: Duration,
    /// Held while a snapshot comes in.
    receiving: Arc<tokio::sync::Mutex<()>>,
}

impl<M: Machine> Clone for Service<M> {
    fn clone(&self) -> Self {
        Self {
            wire: self.wire.clone(),
            introduction: self.introduction.clone(),
            part: self.part.clone(),
            last_contact: self.last_contact.clone(),
            callers: self.callers.clone(),
            space: self.space.clone(),
            snapshot_bytes_max: self.snapshot_bytes_max,
            snapshot_timeout: self.snapshot_timeout,
            receiving: self.receiving.clone(),
        }
    }
}

impl<M: Machine> Service<M> {
    pub(crate) fn new(
        wire: Wire,
        introduction: Introduction,
        callers: Callers,
        settings: &RaftSettings,
    ) -> Self {
        Self {
            wire,
            introduction: Arc::new(RwLock::new(introduction)),
            part: Arc::default(),
            last_contact: LastContact::now(),
            callers,
            space: settings.space.clone(),
            snapshot_bytes_max: settings.tuning.snapshot_bytes_max,
            snapshot_timeout: settings.tuning.snapshot_timeout,
            receiving: Arc::default(),
        }
    }

    /// When the raft leader was last heard.
    pub(crate) fn last_contact(&self) -> LastContact {
        self.last_contact.clone()
    }

    /// What listens for the other nodes; clients that came to the wrong port are told so.
    pub(crate) fn into_port(self, settings: &RaftSettings) -> Routes {
        let raft = RaftServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);

        let message =
            format!("this is the raft port: clients go to {}", settings.addresses.client_address);
        let refuse = move || {
            ready(status_of_error(ErrorCode::InvalidArgument, &message, "").into_http::<Body>())
        };
        Routes::new(raft).into_axum_router().fallback(refuse).into()
    }

    pub(crate) fn introduce_as(&self, introduction: Introduction) {
        *self.introduction.write() = introduction;
    }

    /// Incarnation of each founder, as far as this node knows.
    pub(crate) fn founders(&self) -> BTreeMap<String, String> {
        self.introduction.read().founders.clone()
    }

    /// Takes part from now on; with nothing, no more.
    pub(crate) fn serve(&self, part: Option<Part<M>>) {
        *self.part.write() = part;
    }

    fn current(&self) -> Option<Library<M>> {
        self.part.read().as_ref().map(|part| part.library.clone())
    }

    fn library(&self) -> Result<Library<M>, Status> {
        self.current().ok_or_else(|| self.missing())
    }

    fn missing(&self) -> Status {
        Status::unavailable(format!("node {} does not take part", self.wire.me()))
    }

    fn unpack<T: Message>(&self, request: &Request<Packet>) -> Result<(NodeId, T), Status> {
        let (from, value) = self.wire.unpack(request.get_ref())?;
        check_sender(request, from)?;
        Ok((from, value))
    }

    fn answer<T: Message>(&self, to: NodeId, value: &T) -> Result<Response<Packet>, Status> {
        self.wire.pack(to, value).map(Response::new)
    }
}

/// Refuses a packet in the name of a node that the connection is not of.
fn check_sender<T>(request: &Request<T>, from: NodeId) -> Result<(), Status> {
    check_caller(request.extensions().get(), from)
}

fn check_caller(peer: Option<&Peer>, from: NodeId) -> Result<(), Status> {
    match peer {
        // Absent where something else than a node's own listener carries the call.
        Some(peer) if !peer.caller.may_speak_for(from.0) => {
            Err(Status::permission_denied(format!("the certificate is not that of node {from}")))
        }
        Some(_) | None => Ok(()),
    }
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl<M: Machine> RaftRpc for Service<M> {
    async fn identify(&self, request: Request<Packet>) -> Result<Response<Packet>, Status> {
        let from = self.wire.check(request.get_ref())?;
        check_sender(&request, from)?;
        let mut introduction = self.introduction.read().clone();
        if let Some(library) = self.current() {
            let metrics = library.metrics();
            let now = metrics.borrow_watched();
            introduction.voters = now.membership_config.voter_ids().collect();
            let committed = &now.committed_membership_config;
            introduction.membership = committed.log_id().map(|id| KnownMembership {
                index: id.index,
                nodes: committed.nodes().map(|(node, _)| *node).collect(),
            });
        }
        self.answer(from, &introduction)
    }

    type AppendStream = BoxStream<'static, Result<Packet, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<Packet>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let library = self.library()?;
        let peer = request.extensions().get::<Peer>().cloned();
        let answering = self.clone().answer_appends(library, peer, request.into_inner());
        // The caller hears at once that it is heard: its first entries may come later.
        Ok(Response::new(answering.try_flatten_stream().boxed()))
    }

    async fn vote(&self, request: Request<Packet>) -> Result<Response<Packet>, Status> {
        let (from, rpc) = self.unpack(&request)?;
        self.check_space(0)?;
        let reply = self.library()?.vote(rpc).await.map_err(stopped)?;
        self.answer(from, &reply)
    }

    async fn pre_vote(&self, request: Request<Packet>) -> Result<Response<Packet>, Status> {
        let (from, rpc) = self.unpack(&request)?;
        let reply = self.library()?.pre_vote(rpc).await.map_err(stopped)?;
        self.answer(from, &reply)
    }

    async fn transfer_leader(&self, request: Request<Packet>) -> Result<Response<Packet>, Status> {
        let (from, rpc) = self.unpack(&request)?;
        self.check_space(0)?;
        let reply = self.library()?.handle_transfer_leader(rpc).await.map_err(stopped)?;
        self.answer(from, &reply)
    }

    async fn ask(&self, request: Request<Packet>) -> Result<Response<Packet>, Status> {
        let from = self.wire.check(request.get_ref())?;
        check_sender(&request, from)?;
        let answer = {
            let part = self.part.read();
            part.as_ref()
                .map(|part| part.replica.read(|machine| machine.answer(&request.get_ref().body)))
        };
        let answer = answer.ok_or_else(|| self.missing())?;
        Ok(Response::new(self.wire.packet(from, answer.into())))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<Packet>>,
    ) -> Result<Response<Packet>, Status> {
        let library = self.library()?;
        let peer = request.extensions().get::<Peer>().cloned();
        let mut packets = request.into_inner();
        let first = packets
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("no snapshot follows"))?;
        let (from, announcement): (NodeId, SnapshotAnnouncement) = self.wire.unpack(&first)?;
        check_caller(peer.as_ref(), from)?;
        let (size_bytes, most) = (announcement.size_bytes, self.snapshot_bytes_max);
        if size_bytes > most {
            tracing::error!(
                size_bytes,
                most,
                "a snapshot is refused: raise limits.snapshot_mib_max"
            );
            let text = format!("a snapshot of {size_bytes} bytes, at most {most}");
            return Err(Status::invalid_argument(text));
        }
        // Each is held in memory.
        let Ok(_only) = self.receiving.try_lock() else {
            return Err(Status::unavailable("another snapshot is being received"));
        };
        self.check_space(size_bytes)?;
        let received = timeout(self.snapshot_timeout, self.receive(&announcement, &mut packets));
        let snapshot =
            received.await.map_err(|_elapsed| Status::deadline_exceeded("too slow"))??;
        let snapshot = Snapshot { meta: announcement.meta, snapshot };
        // Others may have taken the space meanwhile.
        self.check_space(size_bytes)?;
        let reply: SnapshotResponse<TypeConfig> =
            library.install_full_snapshot(announcement.vote, snapshot).await.map_err(stopped)?;
        self.answer(from, &reply)
    }
}

impl<M: Machine> Service<M> {
    /// Refuses what could not be written: a write that fails would stop this node.
    fn check_space(&self, size_bytes: u64) -> Result<(), Status> {
        if self.space.room() > Room::Full && (size_bytes == 0 || self.space.fits(size_bytes)) {
            return Ok(());
        }
        Err(Status::unavailable(format!("the disk of node {} is full", self.wire.me())))
    }

    /// Reads a request for entries, or a heartbeat.
    fn check_append(
        &self,
        library: &Library<M>,
        peer: Option<&Peer>,
        packet: &Packet,
    ) -> Result<(NodeId, AppendEntriesRequest<TypeConfig>), Status> {
        let (from, rpc): (_, AppendEntriesRequest<TypeConfig>) = self.wire.unpack(packet)?;
        check_caller(peer, from)?;
        // A heartbeat writes nothing, unless it is the first word of a new raft leader.
        if !rpc.entries.is_empty() || library.metrics().borrow_watched().vote != rpc.vote {
            self.check_space(0)?;
        }
        Ok((from, rpc))
    }

    fn answer_append(
        &self,
        to: NodeId,
        reply: &AppendEntriesResponse<TypeConfig>,
    ) -> Result<Packet, Status> {
        if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
            self.last_contact.note();
        }
        self.wire.pack(to, reply)
    }

    /// Takes in entries as they come, and answers each request for them in turn.
    async fn answer_appends(
        self,
        library: Library<M>,
        peer: Option<Peer>,
        mut packets: Streaming<Packet>,
    ) -> Result<BoxStream<'static, Result<Packet, Status>>, Status> {
        let first = packets.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("no entries follow"))?;
        let (from, first) = self.check_append(&library, peer.as_ref(), &first)?;
        self.callers.note(peer.as_ref(), from);
        // What ends the requests is told after the answers to those before it.
        let (refuse, refused) = oneshot::channel();
        let (service, known) = (self.clone(), library.clone());
        let next = async move |packets: &mut Streaming<Packet>| {
            let packet = packets.message().await?;
            let checked = packet.map(|packet| service.check_append(&known, peer.as_ref(), &packet));
            Ok::<_, Status>(checked.transpose()?.map(|(_, rpc)| rpc))
        };
        let others = stream::unfold(Some((packets, refuse, next)), async |state| {
            let (mut packets, refuse, next) = state?;
            match next(&mut packets).await {
                Ok(rpc) => Some((rpc?, Some((packets, refuse, next)))),
                Err(status) => {
                    drop(refuse.send(status));
                    None
                }
            }
        });
        let requests = stream::once(ready(first)).chain(others);
        let answers = library
            .stream_append(requests)
            .map(move |answer| self.answer_append(from, &answer.map_err(stopped)?.into()));
        let end = stream::once(refused).filter_map(async |status| status.ok().map(Err));
        Ok(answers.chain(end).boxed())
    }

    async fn receive(
        &self,
        announcement: &SnapshotAnnouncement,
        packets: &mut Streaming<Packet>,
    ) -> Result<Bytes, Status> {
        let size_bytes = announcement.size_bytes;
        let mut body =
            BytesMut::with_capacity(size_bytes.min(SNAPSHOT_RESERVED_BYTES_MAX) as usize);
        while let Some(packet) = packets.message().await? {
            self.wire.check(&packet)?;
            if (body.len() + packet.body.len()) as u64 > size_bytes {
                return Err(Status::invalid_argument("the snapshot is longer than announced"));
            }
            body.extend_from_slice(&packet.body);
        }
        if body.len() as u64 != size_bytes || crc32fast::hash(&body) != announcement.checksum {
            return Err(Status::data_loss("the snapshot is not what was announced"));
        }
        Ok(body.freeze())
    }
}
