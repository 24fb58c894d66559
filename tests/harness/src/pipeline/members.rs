//! The members of a pipeline's group, and the end of their leases.

use tenure_proto::v1;

use super::{Pipeline, eventually};

/// A lease that no test outlasts. The test ends it with [`Pipeline::evict`].
///
/// A service requests its own lease, whatever the node's default is. Without this variable it requests 10 s, and is
/// replaced after 3 s of silence if its group has another member. With it, a service sends heartbeats only every three
/// minutes, so `tenure why` and its lag are out of date.
pub const LONG_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "10m");

/// Lets a handler wait at a gate inside its transaction.
pub const LONG_PAUSES: (&str, &str) = ("TENURE_IDLE_IN_TRANSACTION_TIMEOUT", "10m");

impl Pipeline {
    /// The IDs of the group's members.
    #[must_use]
    pub fn members(&self) -> Vec<String> {
        self.describe().members.into_iter().map(|member| member.member).collect()
    }

    /// Waits until a member has acquired a partition of the first topic, and returns its ID.
    #[must_use]
    pub fn owner(&self, partition: u32) -> String {
        let is_wanted = |info: &v1::PartitionInfo| {
            info.topic == self.name
                && info.partition.as_ref().is_some_and(|it| it.index == partition)
        };
        let read = || {
            let info = self.describe().partitions.into_iter().find(is_wanted)?;
            info.acquired.then_some(info.member)
        };
        eventually(read, Option::is_some).expect("the partition has an owner")
    }

    /// Ends the lease of a member, unless it has ended already.
    #[track_caller]
    pub fn evict(&self, member: &str) {
        let output = self.tenure(&format!("evict @ {member} --reason test"));

        // The node ends the lease of a killed service soon after its connection has closed.
        let is_gone = || !self.members().iter().any(|id| id == member);
        assert!(output.status.success() || is_gone(), "{output:?}");
    }

    /// Empty if the group does not exist yet.
    fn describe(&self) -> v1::DescribeGroupResponse {
        self.cluster.describe(&self.name).unwrap_or_default()
    }
}
