//! The client side: what this node asks of the others.
//!
//! Each peer has three connections, so that a snapshot or a large append never delays a heartbeat or a vote. Both
//! ends send HTTP/2 pings; without them a connection that died silently would be reused for ever. A broken
//! connection is made anew on the next call, with the name resolved again.

mod append_call;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all, ready};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};
use parking_lot::Mutex;
use tenure_proto::raft::Packet;
use tenure_proto::raft::raft_client::RaftClient;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use self::append_call::{AppendCall, Appended, Appending};
use super::ancestry::Ancestry;
use super::incarnation::KnownIncarnation;
use super::messages::SnapshotAnnouncement;
use super::settings::RaftTuning;
use super::types::{LogId, NodeAddresses, NodeId, Snapshot, TypeConfig, Vote};
use super::wire::{Introduction, MESSAGE_BYTES_MAX, Message, Wire};
pub use crate::net::Dial;

/// Piece of a snapshot in one packet.
const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;
/// HTTP/2 window: a snapshot must not crawl over a long line.
pub(crate) const WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// Which connection to a peer a call takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Entries,
    Liveness,
    Snapshot,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    Identify,
    Vote,
    PreVote,
    TransferLeader,
    Ask,
}

/// A node that responded to a probe.
pub(crate) struct Probed {
    pub(crate) node: NodeId,
    pub(crate) address: String,
    pub(crate) introduction: Introduction,
    pub(crate) ancestry: Ancestry,
}

/// Connections to the other nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct Network {
    wire: Wire,
    tuning: RaftTuning,
    /// One connection for each address and lane; as many as the cluster ever had addresses.
    channels: Arc<Mutex<BTreeMap<(String, Lane), Channel>>>,
    /// Where each node is found now. The raft library keeps its clients when only an address changes.
    addresses: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// When each node last lacked entries that it had acknowledged.
    reversions: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
    dial: Option<Dial>,
}

impl Network {
    pub(crate) fn new(wire: Wire, tuning: RaftTuning) -> Self {
        let (channels, addresses, reversions) = Default::default();
        Self { wire, tuning, channels, addresses, reversions, dial: None }
    }

    pub(crate) fn dialling(self, dial: Option<Dial>) -> Self {
        Self { dial, ..self }
    }

    pub(crate) const fn incarnation(&self) -> &KnownIncarnation {
        self.wire.incarnation()
    }

    /// All calls to `node` go to `address` from now on.
    pub(crate) fn found_at(&self, node: NodeId, address: &str) {
        self.addresses.lock().insert(node, address.to_owned());
    }

    /// How long ago `node` lacked entries that it had acknowledged to this one.
    pub(crate) fn log_reverted_ago(&self, node: NodeId) -> Option<Duration> {
        self.reversions.lock().get(&node).map(Instant::elapsed)
    }

    fn address_of(&self, node: NodeId) -> String {
        self.addresses.lock().get(&node).cloned().unwrap_or_default()
    }

    /// Asks a node who it is.
    pub(crate) async fn identify(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<Introduction, Status> {
        Ok(self.request_identity(node, address).await?.0)
    }

    /// As [`Network::identify`], for a node of any lineage. Neither node stops because of it.
    pub(crate) async fn probe(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<(Introduction, Ancestry), Status> {
        let network = Self { wire: self.wire.without_ancestry(), ..self.clone() };
        network.request_identity(node, address).await
    }

    /// Probes nodes concurrently and returns those that respond.
    pub(crate) async fn probe_all(&self, nodes: &[(NodeId, String)]) -> Vec<Probed> {
        let probes = nodes.iter().map(|(node, address)| async move {
            let (introduction, ancestry) = self.probe(*node, address).await.ok()?;
            Some(Probed { node: *node, address: address.clone(), introduction, ancestry })
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    async fn request_identity(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<(Introduction, Ancestry), Status> {
        let packet = self.wire.packet(node, Bytes::new());
        let call = self.send(Method::Identify, address, packet);
        let timeout = self.tuning.connect_timeout * 2;
        let answer = tokio::time::timeout(timeout, call).await;
        let answer = answer.map_err(|_elapsed| Status::deadline_exceeded("no response"))??;
        Ok((self.unpack(node, &answer)?, Ancestry::of(&answer)))
    }

    /// Asks a node's machine; the bodies are the machine's.
    pub(crate) async fn ask(
        &self,
        node: NodeId,
        address: &str,
        question: Bytes,
    ) -> Result<Bytes, Status> {
        let packet = self.wire.packet(node, question);
        let answer = self.send(Method::Ask, address, packet).await?;
        let from = self.wire.check(&answer)?;
        if from == node { Ok(answer.body) } else { Err(wrong_node(from, node)) }
    }

    fn peer(&self, target: NodeId, node: &NodeAddresses, lane: Lane) -> Peer {
        self.found_at(target, &node.raft_address);
        Peer {
            network: self.clone(),
            target,
            lane,
            refused: false,
            acknowledged: None,
            appending: Mutex::default(),
        }
    }

    fn client(&self, address: &str, lane: Lane) -> Result<RaftClient<Channel>, Status> {
        let mut channels = self.channels.lock();
        let key = (address.to_owned(), lane);
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let endpoint = self.endpoint(address)?;
                let channel = match &self.dial {
                    None => endpoint.connect_lazy(),
                    Some(dial) => dial(endpoint),
                };
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn endpoint(&self, address: &str) -> Result<Endpoint, Status> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| {
            Status::invalid_argument(format!("{address} is no address: {error}"))
        })?;
        Ok(endpoint
            .connect_timeout(self.tuning.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.tuning.keepalive)
            .keep_alive_timeout(self.tuning.keepalive)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES))
    }

    async fn send(&self, method: Method, address: &str, packet: Packet) -> Result<Packet, Status> {
        let mut client = self.client(address, Lane::Liveness)?;
        let answer = match method {
            Method::Identify => client.identify(packet).await,
            Method::Vote => client.vote(packet).await,
            Method::PreVote => client.pre_vote(packet).await,
            Method::TransferLeader => client.transfer_leader(packet).await,
            Method::Ask => client.ask(packet).await,
        };
        answer
            .map(Response::into_inner)
            .inspect_err(|status| self.wire.incarnation().read_refusal(status))
    }

    fn unpack<T: Message>(&self, node: NodeId, packet: &Packet) -> Result<T, Status> {
        let (from, value) = self.wire.unpack(packet)?;
        if from != node {
            return Err(wrong_node(from, node));
        }
        Ok(value)
    }
}

fn wrong_node(from: NodeId, node: NodeId) -> Status {
    Status::failed_precondition(format!("node {from} responded for node {node}"))
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &NodeAddresses) -> Peer {
        self.peer(target, node, Lane::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &NodeAddresses) -> Peer {
        self.peer(target, node, Lane::Liveness)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &NodeAddresses) -> Peer {
        self.peer(target, node, Lane::Snapshot)
    }
}

/// One peer, for one task of the raft library.
pub(crate) struct Peer {
    network: Network,
    target: NodeId,
    lane: Lane,
    /// Whether the peer's refusal was logged; it would repeat with every heartbeat.
    refused: bool,
    /// The last entry that the peer has acknowledged to this task.
    acknowledged: Option<LogId>,
    /// The call for entries or heartbeats, while nothing goes through it. A mutex only because the raft library wants
    /// peers to be `Sync`; nobody contends for it.
    appending: Mutex<Option<AppendCall>>,
}

impl Peer {
    async fn call<Q: Message, A: Message>(
        &mut self,
        method: Method,
        request: &Q,
        limit: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let called = async {
            let packet = self.network.wire.pack(self.target, request)?;
            let address = self.network.address_of(self.target);
            let answer = self.network.send(method, &address, packet).await?;
            self.network.unpack(self.target, &answer)
        };
        match tokio::time::timeout(limit, called).await {
            Ok(Ok(answer)) => {
                self.refused = false;
                Ok(answer)
            }
            Ok(Err(status)) => Err(self.failed(&status)),
            Err(_elapsed) => Err(RPCError::Timeout(self.timeout(action(method), limit))),
        }
    }

    /// Sends each request as it comes, and gives the answers in the same order.
    fn append_all(
        &mut self,
        requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> Result<BoxStream<'_, Appended>, RPCError<TypeConfig>> {
        let call = match self.appending.get_mut().take() {
            Some(call) => call,
            None => AppendCall::new(self).map_err(|status| self.refused_by(&status))?,
        };
        // The raft library allows a heartbeat interval, also for entries: large ones would never get through.
        let limit = self.network.tuning.append_timeout;
        Ok(Appending::new(self, call, limit, requests).answers().boxed())
    }

    /// As [`Peer::failed`], also for what stands in an answer that the network has not looked at.
    fn refused_by(&mut self, status: &Status) -> RPCError<TypeConfig> {
        self.network.wire.incarnation().read_refusal(status);
        self.failed(status)
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout { action, id: self.network.wire.me(), target: self.target, timeout }
    }

    fn failed(&mut self, status: &Status) -> RPCError<TypeConfig> {
        if status.code() == Code::FailedPrecondition && !self.refused {
            self.refused = true;
            let address = self.network.address_of(self.target);
            tracing::warn!(peer = %self.target, address, reason = status.message(), "peer refuses this node");
        }
        if matches!(status.code(), Code::Unavailable | Code::FailedPrecondition) {
            RPCError::Unreachable(Unreachable::new(status))
        } else {
            RPCError::Network(NetworkError::new(status))
        }
    }

    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Packet, Status> {
        let Snapshot { meta, snapshot: body } = snapshot;
        let wire = self.network.wire.clone();
        let first = wire.pack(self.target, &SnapshotAnnouncement::new(vote, meta, &body))?;
        let target = self.target;
        let chunks = std::iter::successors(split(body), |(_, rest)| split(rest.clone()))
            .map(move |(chunk, _)| wire.packet(target, chunk));
        let packets = tokio_stream::iter(std::iter::once(first).chain(chunks));
        let mut client =
            self.network.client(&self.network.address_of(self.target), Lane::Snapshot)?;
        client.install_snapshot(packets).await.map(Response::into_inner)
    }
}

/// Cuts the first chunk off; nothing when nothing is left.
fn split(mut body: Bytes) -> Option<(Bytes, Bytes)> {
    if body.is_empty() {
        return None;
    }
    let chunk = body.split_to(body.len().min(SNAPSHOT_CHUNK_BYTES));
    Some((chunk, body))
}

/// The raft library's name of a call, for its error messages.
const fn action(method: Method) -> RPCTypes {
    match method {
        Method::Identify | Method::Vote | Method::PreVote | Method::Ask => RPCTypes::Vote,
        Method::TransferLeader => RPCTypes::TransferLeader,
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let answer = self.append_all(stream::iter([rpc]))?.next().await;
        let answer = answer.ok_or_else(|| Unreachable::from_string("no response"))??;
        Ok(answer.into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(ready(self.append_all(requests)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Method::Vote, &rpc, option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Method::PreVote, &rpc, option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let limit = option.soft_ttl();
        tracing::info!(peer = %self.target, size_bytes = snapshot.snapshot.len(), "sending a snapshot");
        let sent = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            sent = tokio::time::timeout(limit, self.send_snapshot(vote, snapshot)) => sent,
        };
        match sent {
            Ok(Ok(answer)) => {
                let unpacked = self.network.unpack(self.target, &answer);
                unpacked.map_err(|status| self.failed(&status).into())
            }
            Ok(Err(status)) => Err(self.failed(&status).into()),
            Err(_elapsed) => {
                Err(StreamingError::Timeout(self.timeout(RPCTypes::InstallSnapshot, limit)))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Method::TransferLeader, &request, option.soft_ttl()).await
    }
}
