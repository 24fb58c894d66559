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
        self.cluster.group(&self.name).members.into_iter().map(|member| member.member).collect()
    }

    /// Waits until a member has acquired a partition of the first topic, and returns its ID.
    #[must_use]
    pub fn owner(&self, partition: u32) -> String {
        let is_wanted = |info: &v1::PartitionInfo| {
            info.topic == self.name
                && info.partition.as_ref().is_some_and(|it| it.index == partition)
        };
        let read = || {
            let info = self.cluster.group(&self.name).partitions.into_iter().find(is_wanted)?;
            info.acquired.then_some(info.member)
        };
        eventually(read, Option::is_some).expect("the partition has an owner")
    }

    /// Ends the lease of a member, unless it has ended already.
    pub fn evict(&self, member: &str) {
        self.cluster.evict(&self.name, |info| info.member == member);
    }
}
