//! Leases that no test outlasts, and their end on purpose.

use tenure_model::LeaseSettings;
use tenure_proto::v1;
use tenure_sdk::session::{CallError, CoordinatorClient, Repeat};

use super::{Cluster, block_on};
use crate::servers::unique_name;
use crate::wait::TIMEOUT;

/// A member's lease that ends only by [`evict`]. Heartbeats keep their default interval, because they carry the lag.
pub const LONG_LEASE: LeaseSettings =
    LeaseSettings { ttl_ms: 600_000, heartbeat_interval_ms: 3_000, clock_drift_max_ms: 500 };

/// A node's settings under which no deadline passes during a test. More cluster settings can be appended.
pub const LONG_DURATIONS: &str = "
[limits]
greeting_ms = 120000
silence_ms = 120000

[cluster_settings]
ttl_ms = 600000
drain_deadline_ms = 660000
acquire_deadline_ms = 600000
prepare_deadline_ms = 600000

# Tests stop many members at a time, and one after the other.
vanished_share_percent = 100
quarantine_owners = 0
backoff_ms = 200
backoff_max_ms = 2000
";

impl Cluster {
    /// As [`Cluster::start`], with [`LONG_DURATIONS`].
    #[must_use]
    pub fn start_patient(count: u64) -> Self {
        Self::start_with(count, LONG_DURATIONS)
    }

    /// As [`group`].
    #[must_use]
    pub fn group(&self, name: &str) -> v1::DescribeGroupResponse {
        block_on(group(&self.client, name))
    }

    /// As [`evict`].
    pub fn evict(&self, group: &str, is_chosen: impl Fn(&v1::MemberInfo) -> bool) {
        block_on(evict(&self.client, group, is_chosen));
    }
}

/// Describes a group. The result is empty if the group does not exist yet.
pub async fn group(client: &CoordinatorClient, name: &str) -> v1::DescribeGroupResponse {
    let described = client.call(Repeat::Safe, TIMEOUT, |channel| async move {
        let request = v1::DescribeGroupRequest { group: name.to_owned() };
        v1::ownership_client::OwnershipClient::new(channel).describe_group(request).await
    });
    match described.await {
        Ok(response) => response.into_inner(),
        Err(CallError::Refused(_)) => v1::DescribeGroupResponse::default(),
        Err(error @ CallError::Unknown { .. }) => panic!("cannot describe {name}: {error}"),
    }
}

/// Ends the leases of the chosen members of a group.
pub async fn evict(
    client: &CoordinatorClient,
    name: &str,
    is_chosen: impl Fn(&v1::MemberInfo) -> bool,
) {
    for member in group(client, name).await.members.into_iter().filter(is_chosen) {
        let context = v1::OperatorContext {
            request_id: unique_name("evict"),
            reason: "test".to_owned(),
            actor: "test".to_owned(),
            ..Default::default()
        };
        let request = &v1::EvictRequest {
            context: Some(context),
            group: name.to_owned(),
            member: member.member,
            former_owners: false,
        };
        let evicted = client.call(Repeat::Safe, TIMEOUT, |channel| async move {
            v1::operator_client::OperatorClient::new(channel).evict(request.clone()).await
        });

        if let Err(error) = evicted.await {
            let members = group(client, name).await.members;
            let has_left = members.iter().all(|other| other.member != request.member);
            assert!(has_left, "cannot evict {}: {error}", request.member);
        }
    }
}
