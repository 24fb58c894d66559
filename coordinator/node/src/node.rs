//! One coordinator node: raft, driver and services, put together.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_model::Clock;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::Server;

use crate::access::{Access, Connection};
use crate::clock::BootClock;
use crate::cluster_monitor::{ClusterMonitor, condition};
use crate::driver::{Driver, Parts};
use crate::grpc::{Entrance, Services, Signer};
use crate::net::admission::{Admitted, PortLimits, admit};
use crate::proposer::Proposer;
use crate::raft::{
    Dial, NodeAddresses, NodeId, OpenError, RaftNode, RaftSettings, RaftTuning, Space, Start,
    StopReason,
};
use crate::replica::GroupMachine;
use crate::settings::{NodeSettings, NodeSettingsError, StartMode};
use crate::web;

const MIB: u64 = 1024 * 1024;

/// How long open calls have to end at a shutdown.
const FAREWELL: Duration = Duration::from_secs(2);

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings contradict each other.
    #[error(transparent)]
    Settings(#[from] NodeSettingsError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address in the settings.
        address: SocketAddr,
        /// What failed.
        source: io::Error,
    },
    /// A certificate, its key or the access file cannot be used.
    #[error(transparent)]
    Access(#[from] tenure_identity::FileError),
    /// The signing keys cannot be read.
    #[error("signing_key_file: {0}")]
    SigningKey(String),
    /// Raft or its storage does not start.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The services cannot be described to clients.
    #[error("reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// What a node stands on: a clock, who comes in, and how it reaches the other nodes. A simulation has its own.
#[doc(hidden)]
pub struct Ground<C, R> {
    /// Steady clock.
    pub clock: Arc<dyn Clock>,
    /// Connections of members and operators.
    pub clients: Door<C>,
    /// Connections of other nodes.
    pub others: Door<R>,
    /// In place of TCP towards the other nodes.
    pub dial: Option<Dial>,
    /// HTTP/2 keepalive towards clients: pause before a ping, and wait for its answer; nothing: no pings.
    pub keepalive: Option<Duration>,
}

/// Connections as they come in at one address.
#[doc(hidden)]
pub struct Door<I> {
    /// The address, with the port that was taken.
    pub address: SocketAddr,
    /// Ends or fails only with the listener.
    pub incoming: I,
}

/// A running node. Stops when dropped; [`Node::shutdown`] stops it in order.
pub struct Node {
    raft: RaftNode<GroupMachine>,
    client_address: SocketAddr,
    raft_address: SocketAddr,
    closing: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Node {
    /// Opens the data folder, listens and takes part in the cluster.
    ///
    /// With `start = bootstrap` and an empty folder it waits for the other founders.
    ///
    /// # Errors
    ///
    /// [`StartError`]; nothing is running then.
    #[must_use]
    pub fn start(settings: NodeSettings) -> BoxFuture<'static, Result<Self, StartError>> {
        // A boxed future is compiled here; any other one in the crate that awaits it, with all of raft and gRPC.
        Box::pin(async move {
            settings.validate()?;
            refuse_legacy_directory(&settings)?;
            let access = Access::open(&settings)?;
            let (for_clients, for_nodes) = settings.limits.ports()?;
            let Door { address, incoming } = listen(settings.client_listen, for_clients).await?;
            let clients = Door { address, incoming: access.clients(incoming) };
            let Door { address, incoming } = listen(settings.raft_listen, for_nodes).await?;
            let others = Door { address, incoming: access.nodes(incoming) };
            let clock = Arc::new(BootClock);
            let keepalive = Some(Duration::from_millis(settings.limits.silence_ms));
            let ground = Ground { clock, clients, others, dial: access.dial(), keepalive };
            let node = Self::start_on(settings, ground).await?;

            let publish = condition::publish(node.raft.clone(), access, node.closing.subscribe());
            node.tasks.lock().push(tokio::spawn(publish));
            Ok(node)
        })
    }

    /// As [`Node::start`], on what it is given. For simulations; not an interface.
    ///
    /// # Errors
    ///
    /// [`StartError`].
    #[doc(hidden)]
    pub async fn start_on<C, R, S, T>(
        settings: NodeSettings,
        ground: Ground<C, R>,
    ) -> Result<Self, StartError>
    where
        C: Stream<Item = io::Result<Connection<S>>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        R: Stream<Item = io::Result<Connection<T>>> + Send + 'static,
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        settings.validate()?;
        let signer = Signer::open(&settings).map_err(StartError::SigningKey)?;
        let Ground { clock, clients, others, dial, keepalive } = ground;
        let (client_address, raft_address) = (clients.address, others.address);
        let raft_settings = raft_settings(&settings, client_address, raft_address);
        let node_address = raft_settings.addresses.client_address.clone();
        let settings = Arc::new(settings);

        let (closing, closed) = watch::channel(false);
        let (missing, waits_for) = watch::channel(BTreeSet::new());
        let entrance = Entrance::new(NodeId(settings.node), waits_for);
        let mut ending = closed.clone();
        let server = Server::builder()
            // Browsers and Prometheus come in at the same address.
            .accept_http1(true)
            .http2_keepalive_interval(keepalive)
            .http2_keepalive_timeout(keepalive);
        let (incoming, entered) = (clients.incoming, entrance.clone());
        // Ends with this function where the node does not start: nobody holds `closing` then.
        let serving = tokio::spawn(async move {
            // A sender that is gone means the same as its word.
            let end = async move { drop(ending.wait_for(|closing| *closing).await) };
            if let Err(error) = server.serve_with_incoming_shutdown(entered, incoming, end).await {
                tracing::error!(%error, "the listener for clients ended");
            }
        });

        let machine =
            GroupMachine::on(raft_settings.space.clone()).advertising(settings.advertised());
        let founding =
            RaftNode::open_through(others.incoming, dial.clone(), raft_settings, machine, missing);
        let raft = founding.await?;
        let limit = Duration::from_millis(settings.raft.propose_timeout_ms.saturating_mul(2));
        let (proposer, proposing) = Proposer::start(raft.clone(), settings.queues.commands, limit);
        let (handle, driver) = Driver::new(Parts {
            raft: raft.clone(),
            proposer: proposer.clone(),
            clock: Arc::clone(&clock),
            settings: Arc::clone(&settings),
            node_address,
        });
        let (monitor, reports) = ClusterMonitor::new(
            raft.clone(),
            proposer.clone(),
            Duration::from_millis(settings.raft.heartbeat_interval_ms),
            Duration::from_millis(settings.raft.digest_interval_ms),
        );
        let services = Services::new(
            raft.clone(),
            proposer,
            handle,
            clock,
            settings,
            closed.clone(),
            signer,
            reports,
            dial,
        );
        entrance.open(web::router(services.routes().await?, services.clone()).into());
        let tasks = vec![
            tokio::spawn(services.clone().warn_of_unused_settings()),
            tokio::spawn(services.record_activity()),
            tokio::spawn(driver.run(closed.clone())),
            tokio::spawn(monitor.run(closed)),
            serving,
            tokio::spawn(proposing),
        ];
        tracing::info!(%client_address, %raft_address, "node started");
        Ok(Self { raft, client_address, raft_address, closing, tasks: Mutex::new(tasks) })
    }

    /// Where clients are listened for; the port is the one that was taken.
    #[must_use]
    pub const fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Where the other nodes are listened for.
    #[must_use]
    pub const fn raft_address(&self) -> SocketAddr {
        self.raft_address
    }

    /// Consensus of this node: leadership, status, the replicated state.
    #[must_use]
    pub const fn raft(&self) -> &RaftNode<GroupMachine> {
        &self.raft
    }

    /// Waits until the node has stopped, by itself or by [`Node::shutdown`].
    #[must_use]
    pub fn stopped(&self) -> BoxFuture<'_, StopReason> {
        Box::pin(self.raft.stopped())
    }

    /// Hands leadership over if there is anyone to take it, ends all sessions and stops.
    #[must_use]
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let is_leader = self.raft.leadership().borrow().is_me;
            if is_leader && let Err(error) = self.raft.transfer_leadership(None, FAREWELL).await {
                tracing::debug!(%error, "leadership was not handed over");
            }
            self.stop().await;
        })
    }

    /// Stops without handing anything over, as a crash would.
    pub async fn stop(&self) {
        self.closing.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        // Raft goes first: calls under way are refused instead of waiting for a quorum.
        self.raft.shutdown().await;
        for mut task in tasks {
            if timeout(FAREWELL, &mut task).await.is_err() {
                task.abort();
            }
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The driver ends the sessions, the listener its calls; what they held of raft goes with them.
        self.closing.send_replace(true);
    }
}

async fn listen(
    address: SocketAddr,
    limits: PortLimits,
) -> Result<Door<impl Stream<Item = io::Result<Admitted>> + Send + 'static>, StartError> {
    let failed = |source| StartError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok(Door { address, incoming: admit(listener, limits) })
}

/// What raft wants to know; ports that were taken stand where 0 was asked for.
pub(crate) fn raft_settings(
    settings: &NodeSettings,
    client_address: SocketAddr,
    raft_address: SocketAddr,
) -> RaftSettings {
    let advertised = settings.advertised();
    let addresses = NodeAddresses {
        raft_address: advertised.raft_address.unwrap_or_else(|| raft_address.to_string()),
        client_address: advertised.client_address.unwrap_or_else(|| client_address.to_string()),
    };
    let mut nodes: BTreeMap<NodeId, NodeAddresses> = settings
        .peers
        .iter()
        .map(|peer| {
            let addresses = NodeAddresses {
                raft_address: peer.raft_address.clone(),
                client_address: peer.client_address.clone(),
            };
            (NodeId(peer.node), addresses)
        })
        .collect();
    let start = match settings.start {
        StartMode::Existing => Start::Existing,
        StartMode::Bootstrap => {
            nodes.insert(NodeId(settings.node), addresses.clone());
            Start::Bootstrap { members: nodes }
        }
        StartMode::Join => Start::Join { peers: nodes },
    };
    let lengths = settings.raft;
    RaftSettings {
        node: NodeId(settings.node),
        cluster: settings.cluster.clone(),
        folder: settings.data_dir.clone(),
        listen: settings.raft_listen,
        addresses,
        start,
        tuning: RaftTuning {
            heartbeat_interval: Duration::from_millis(lengths.heartbeat_interval_ms),
            election_timeout_min: Duration::from_millis(lengths.election_timeout_min_ms),
            election_timeout_max: Duration::from_millis(lengths.election_timeout_max_ms),
            propose_timeout: Duration::from_millis(lengths.propose_timeout_ms),
            snapshot_wal_bytes: lengths.snapshot_log_mib * MIB,
            snapshot_bytes_max: settings.limits.snapshot_mib_max * MIB,
            ..RaftTuning::default()
        },
        space: Space::under(&settings.data_dir, settings.limits.disk_reserve_mib * MIB),
    }
}

pub(crate) fn refuse_legacy_directory(settings: &NodeSettings) -> Result<(), OpenError> {
    let folder = settings.data_dir.clone();
    crate::old_directory::refuse(&folder).map_err(|source| OpenError::Storage { folder, source })
}
