//! What callers may take of a node, before anybody knows who they are and after.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};

use super::{NodeSettingsError, range};
use crate::net::admission::{Places, PortLimits, Quota};

/// Fewest connections of clients that a node starts with.
const CONNECTIONS_LEAST: u64 = 16;

/// Limits of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Connections of members and operators at the same time. Fewer where the file limit of the process leaves fewer, after
    /// `files_reserved` and `node_connections_max`. Default 10000.
    pub connections_max: u64,
    /// Those of one address at the same time; of IPv6, of one network of 64 bits. Default 2000.
    pub connections_per_address_max: u64,
    /// Connections of other nodes at the same time, a quarter of them from one address. Default 256.
    pub node_connections_max: u64,
    /// Watches at the same time. Default 1000.
    pub watches_max: u64,
    /// Those of one address. Default 500.
    pub watches_per_address_max: u64,
    /// Calls of one identity in a second, by what its certificate or token names; nobody is counted where nobody is
    /// asked who he is. What keeps a lease counts and is never refused. Default 20000.
    pub identity_calls_per_second_max: u64,
    /// What one identity may send in a second, in MiB. Default 64.
    pub identity_mib_per_second_max: u64,
    /// Files that the node keeps for log, snapshots and its own connections. Default 128.
    pub files_reserved: u64,
    /// Free space on the disk of `data_dir` below which the node refuses changes that take space, in MiB. It goes on by
    /// itself once there is more. Default 256.
    pub disk_reserve_mib: u64,
    /// Largest snapshot that the node takes from another one, in MiB; it is held in memory. Default 2048.
    pub snapshot_mib_max: u64,
    /// How long a new connection may take until it speaks HTTP/2. Default 5000.
    pub greeting_ms: u64,
    /// How long a client may say nothing before it is asked whether it lives, and how long it may take for the answer.
    /// Default 5000.
    pub silence_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            connections_per_address_max: 2_000,
            node_connections_max: 256,
            watches_max: 1_000,
            watches_per_address_max: 500,
            identity_calls_per_second_max: 20_000,
            identity_mib_per_second_max: 64,
            files_reserved: 128,
            disk_reserve_mib: 256,
            snapshot_mib_max: 2_048,
            greeting_ms: 5_000,
            silence_ms: 5_000,
        }
    }
}

impl Limits {
    pub(super) fn validate(&self) -> Result<(), NodeSettingsError> {
        const MOST: u64 = 86_400_000;
        for (setting, given) in [
            ("limits.connections_max", self.connections_max),
            ("limits.connections_per_address_max", self.connections_per_address_max),
            ("limits.node_connections_max", self.node_connections_max),
            ("limits.watches_max", self.watches_max),
            ("limits.watches_per_address_max", self.watches_per_address_max),
            ("limits.identity_calls_per_second_max", self.identity_calls_per_second_max),
            ("limits.identity_mib_per_second_max", self.identity_mib_per_second_max),
            ("limits.files_reserved", self.files_reserved),
            ("limits.disk_reserve_mib", self.disk_reserve_mib),
            ("limits.snapshot_mib_max", self.snapshot_mib_max),
            ("limits.greeting_ms", self.greeting_ms),
            ("limits.silence_ms", self.silence_ms),
        ] {
            if !(1..=MOST).contains(&given) {
                return Err(range(setting, given, format!("use 1 to {MOST}")));
            }
        }
        Ok(())
    }

    /// Limits of the ports for clients and for other nodes.
    pub(crate) fn ports(&self) -> Result<(PortLimits, PortLimits), NodeSettingsError> {
        let most = self.clients(getrlimit(Resource::Nofile).current)?;
        if most < self.connections_max {
            tracing::warn!(
                connections_max = most,
                "the file limit of the process leaves fewer connections than limits.connections_max"
            );
        }
        let port = |port, most: u64, of_one: u64| PortLimits {
            port,
            connections_max: usize::try_from(most).unwrap_or(usize::MAX),
            per_address_max: usize::try_from(of_one.max(1)).unwrap_or(usize::MAX),
            greeting: Duration::from_millis(self.greeting_ms),
        };
        let nodes = self.node_connections_max;
        Ok((
            // Whoever takes all that one address may have leaves room for others, also where the file limit is low.
            port("client_listen", most, self.connections_per_address_max.min(most / 4 * 3)),
            // Each node has up to three, and some that are on their way out.
            port("raft_listen", nodes, (nodes / 4).max(8)),
        ))
    }

    /// What one identity may take in a second.
    pub(crate) const fn quota(&self) -> Quota {
        Quota { calls: self.identity_calls_per_second_max, mib: self.identity_mib_per_second_max }
    }

    /// Places for watches.
    pub(crate) fn watches(&self) -> Places {
        let most = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
        Places::new(most(self.watches_max), most(self.watches_per_address_max))
    }

    /// How many clients may be connected, by what the process may open.
    fn clients(&self, files: Option<u64>) -> Result<u64, NodeSettingsError> {
        let Some(files) = files else { return Ok(self.connections_max) };
        let own = self.files_reserved.saturating_add(self.node_connections_max);
        let left = files.saturating_sub(own);
        if left < CONNECTIONS_LEAST {
            return Err(NodeSettingsError::Contradiction(format!(
                "the process may open {files} files, and limits.files_reserved and limits.node_connections_max take {own}: \
                 raise its file limit (ulimit -n) to {} or more",
                own.saturating_add(CONNECTIONS_LEAST)
            )));
        }
        Ok(left.min(self.connections_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_never_get_the_files_of_the_node_itself() {
        let limits = Limits::default();
        assert_eq!(limits.clients(Some(1_024)), Ok(1_024 - 128 - 256));
        assert_eq!(limits.clients(Some(1 << 20)), Ok(10_000));
        assert_eq!(limits.clients(None), Ok(10_000));
        let refused = limits.clients(Some(256)).unwrap_err().to_string();
        assert!(refused.ends_with("raise its file limit (ulimit -n) to 400 or more"), "{refused}");
    }
}
