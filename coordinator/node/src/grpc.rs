//! The services that members, operators and observers call.

mod cluster;
pub(crate) mod compression;
mod confirm;
pub(crate) mod descriptors;
mod entrance;
mod facts;
mod forwarding;
mod health;
mod leases;
mod letters;
mod membership;
mod metrics;
mod monitoring;
mod offsets;
mod operator;
mod ownership;
mod recording;
mod secret;
mod signing;
mod status_layer;
mod topic_names;
mod troubles;
mod unused_settings;
pub mod validate;
mod watching;

pub(crate) use entrance::Entrance;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use axum::middleware::{from_fn, from_fn_with_state, map_request};
use tenure_core::level::OLDEST_SERVED;
use tenure_model::limits::REQUEST_BYTES_MAX;
use tenure_model::{Clock, ClusterSettings, GroupId, Index};
use tenure_proto::v1::cluster_server::ClusterServer;
use tenure_proto::v1::leases_server::LeasesServer;
use tenure_proto::v1::letters_server::LettersServer;
use tenure_proto::v1::membership_server::MembershipServer;
use tenure_proto::v1::monitoring_server::MonitoringServer;
use tenure_proto::v1::offsets_server::OffsetsServer;
use tenure_proto::v1::operator_server::OperatorServer;
use tenure_proto::v1::ownership_server::OwnershipServer;
use tokio::sync::{OnceCell, RwLock, watch};
use tonic::service::Routes;

use crate::access::guard;
use crate::activity::Activity;
use crate::cluster_monitor::Reports;
use crate::driver::DriverHandle;
use crate::error::CallError;
use crate::feature_level::{deferral, is_served};
use crate::health::LastBackup;
use crate::net::admission::Places;
use crate::proposer::Proposer;
use crate::raft::{Dial, NodeId, ProposeError, RaftNode};
use crate::replica::GroupMachine;
use crate::settings::NodeSettings;
use forwarding::QueryChannel;
use letters::Attachments;
use metrics::Metrics;
pub(crate) use signing::Signer;
use troubles::RefusedJoins;

/// How long a call waits for a raft leader that was elected to have applied its first entry.
const FIRST_ENTRY_WAIT: Duration = Duration::from_secs(2);

/// What every service needs. Clones share it.
#[derive(Clone)]
pub(crate) struct Services(Arc<Shared>);

struct Shared {
    raft: RaftNode<GroupMachine>,
    proposer: Proposer,
    driver: DriverHandle,
    clock: Arc<dyn Clock>,
    settings: Arc<NodeSettings>,
    signer: Arc<Signer>,
    sessions: AtomicU64,
    /// One for each watch.
    watches: Places,
    /// Turns true when the node stops.
    closing: watch::Receiver<bool>,
    /// What the nodes last said of themselves, while this one leads.
    reports: watch::Receiver<Reports>,
    /// In place of TCP towards the raft leader.
    dial: Option<Dial>,
    query_channel: QueryChannel,
    activity: Activity,
    metrics: Arc<Metrics>,
    refused_joins: RefusedJoins,
    attachments: Attachments,
    /// Written by a confirmation from its check to its entry, and read by the other commands of operators.
    confirming: RwLock<()>,
    last_backup: LastBackup,
    /// Set once the cluster was seen to be bootstrapped, and at a feature level that is served.
    serving: OnceCell<()>,
}

impl Services {
    #[allow(clippy::too_many_arguments, reason = "called once, with the parts of a node")]
    pub(crate) fn new(
        raft: RaftNode<GroupMachine>,
        proposer: Proposer,
        driver: DriverHandle,
        clock: Arc<dyn Clock>,
        settings: Arc<NodeSettings>,
        closing: watch::Receiver<bool>,
        signer: Arc<Signer>,
        reports: watch::Receiver<Reports>,
        dial: Option<Dial>,
    ) -> Self {
        let sessions = AtomicU64::new(0);
        let watches = settings.limits.watches();
        Self(Arc::new(Shared {
            last_backup: LastBackup::open(&settings.data_dir),
            raft,
            proposer,
            driver,
            clock,
            settings,
            signer,
            sessions,
            watches,
            closing,
            reports,
            dial,
            query_channel: QueryChannel::default(),
            activity: Activity::default(),
            metrics: Arc::new(Metrics::new()),
            refused_joins: RefusedJoins::default(),
            attachments: Attachments::default(),
            confirming: RwLock::default(),
            serving: OnceCell::new(),
        }))
    }

    /// All services, with health and reflection.
    pub(crate) async fn routes(&self) -> Result<axum::Router, tonic_reflection::server::Error> {
        let (health, health_service) = tonic_health::server::health_reporter();
        health::set(&health, tonic_health::ServingStatus::Serving).await;
        let room = self.0.raft.space().changes();
        tokio::spawn(health::report_disk(health.clone(), room));
        tokio::spawn(health::report(health, self.0.raft.has_majority(), self.0.closing.clone()));
        let membership =
            MembershipServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let offsets = OffsetsServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let ownership =
            OwnershipServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let leases = LeasesServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let letters = LettersServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let operator =
            OperatorServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let cluster = ClusterServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let monitoring =
            MonitoringServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX);

        let own = Routes::new(membership)
            .add_service(offsets)
            .add_service(ownership)
            .add_service(leases)
            .add_service(letters)
            .add_service(monitoring)
            .add_service(operator)
            .add_service(cluster)
            .into_axum_router()
            .route_layer(from_fn_with_state(self.clone(), forwarding::continue_at_leader))
            .route_layer(from_fn_with_state(Arc::clone(&self.0.metrics), status_layer::observe));
        let routes = Routes::from(own)
            .add_service(health_service)
            .add_service(reflection().build_v1()?)
            .add_service(reflection().build_v1alpha()?);

        // Health answers everybody; the page, probes and metrics are asked in their own way.
        let decompress = map_request(compression::decompress);
        let guarded = routes.into_axum_router().layer(from_fn(guard)).layer(decompress);
        Ok(forwarding::routes(guarded, self.clone()))
    }

    /// What a caller is told of a refusal in `group`.
    fn refusal(&self, group: &GroupId, refused: impl Into<CallError>) -> CallError {
        let refused = refused.into();
        self.0.raft.with_machine(|machine| refused.named(machine.state(), group))
    }

    /// What holds for the whole cluster.
    fn settings(&self) -> ClusterSettings {
        self.0.raft.with_machine(|machine| machine.state().settings)
    }

    /// Passes only at a Raft leader that serves requests.
    async fn at_leader(&self) -> Result<(), CallError> {
        self.check_leadership().await?;
        self.check_serving().await
    }

    /// Passes only at the raft leader; one that was just elected is waited for.
    async fn check_leadership(&self) -> Result<(), CallError> {
        let mut leadership = self.0.raft.leadership();
        let me = NodeId(self.0.settings.node);
        let settled = leadership.wait_for(|now| now.is_me || now.leader != Some(me));
        self.check_majority()?;
        let now = match tokio::time::timeout(FIRST_ENTRY_WAIT, settled).await {
            Ok(Ok(now)) => now.clone(),
            Ok(Err(_closed)) => return Err(ProposeError::Stopped.into()),
            Err(_elapsed) => return Err(CallError::not_leader(None)),
        };
        if !now.is_me {
            return Err(CallError::not_leader(now.leader_client_address.as_deref()));
        }
        Ok(())
    }

    /// Defers a request until the feature level is served, and the cluster has its settings and its first epoch.
    async fn check_serving(&self) -> Result<(), CallError> {
        if self.0.serving.initialized() {
            return Ok(());
        }

        // Both take moments, unless a node of an earlier release is running.
        let serving = self.0.raft.until(|state| is_served(state) && state.is_founded);
        let wait = if self.outdated_nodes().is_empty() { FIRST_ENTRY_WAIT } else { Duration::ZERO };
        if tokio::time::timeout(wait, self.0.serving.get_or_init(|| serving)).await.is_ok() {
            return Ok(());
        }

        let level = self.0.raft.with_machine(|machine| machine.state().level);
        if level < OLDEST_SERVED {
            return Err(deferral(level, &self.outdated_nodes()));
        }
        Err(CallError::not_leader(None))
    }

    /// The nodes that respond to this Raft leader, and support no level that it serves.
    fn outdated_nodes(&self) -> Vec<NodeId> {
        let reports = self.0.reports.borrow();
        let outdated = reports.iter().filter(|(_, report)| report.supported < OLDEST_SERVED);
        outdated.map(|(node, _)| *node).collect()
    }

    /// Refuses where what this node knows may be old, or of a raft leader that is gone.
    fn check_majority(&self) -> Result<(), CallError> {
        if *self.0.raft.has_majority().borrow() { Ok(()) } else { Err(CallError::no_majority()) }
    }

    /// Everything committed by now is applied on this node, which leads.
    async fn linearize(&self) -> Result<Index, CallError> {
        let limit = Duration::from_millis(self.0.settings.raft.propose_timeout_ms);
        Ok(self.0.raft.linearize(limit).await?)
    }
}

/// Describes the services of the client port.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tenure_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);

    health::SERVICES
        .iter()
        .filter(|service| !service.is_empty())
        .fold(builder, |builder, service| builder.with_service_name(*service))
        .with_service_name(tonic_health::pb::health_server::SERVICE_NAME)
}
