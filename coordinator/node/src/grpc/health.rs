//! `grpc.health.v1.Health`: whether it makes sense to ask this node.

use tenure_proto::v1::cluster_server::SERVICE_NAME as CLUSTER;
use tenure_proto::v1::leases_server::SERVICE_NAME as LEASES;
use tenure_proto::v1::letters_server::SERVICE_NAME as LETTERS;
use tenure_proto::v1::membership_server::SERVICE_NAME as MEMBERSHIP;
use tenure_proto::v1::monitoring_server::SERVICE_NAME as MONITORING;
use tenure_proto::v1::offsets_server::SERVICE_NAME as OFFSETS;
use tenure_proto::v1::operator_server::SERVICE_NAME as OPERATOR;
use tenure_proto::v1::ownership_server::SERVICE_NAME as OWNERSHIP;
use tokio::sync::watch;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::raft::Room;

/// The node as a whole is the empty name.
pub(super) const SERVICES: [&str; 9] =
    ["", CLUSTER, LEASES, LETTERS, MEMBERSHIP, MONITORING, OFFSETS, OPERATOR, OWNERSHIP];

pub(super) async fn set(reporter: &HealthReporter, status: ServingStatus) {
    for service in SERVICES {
        reporter.set_service_status(service, status).await;
    }
}

/// Keeps the health of all services true until the node stops.
pub(super) async fn report(
    reporter: HealthReporter,
    mut has_majority: watch::Receiver<bool>,
    mut closing: watch::Receiver<bool>,
) {
    loop {
        let is_serving = *has_majority.borrow_and_update() && !*closing.borrow_and_update();
        let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        set(&reporter, status).await;
        let changed = tokio::select! {
            changed = has_majority.changed() => changed,
            changed = closing.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Says of the service `disk` whether the node's disk has room for changes.
pub(super) async fn report_disk(reporter: HealthReporter, mut room: watch::Receiver<Room>) {
    loop {
        let has_room = *room.borrow_and_update() == Room::Enough;
        let status = if has_room { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status("disk", status).await;
        if room.changed().await.is_err() {
            return;
        }
    }
}
