//! The identity of a cluster across restores.

use std::fmt;

use serde::{Deserialize, Serialize};
use tenure_model::Incarnation;

/// The random ID of a cluster. A restore keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId(u64);

impl ClusterId {
    /// Wraps a random number.
    #[must_use]
    pub const fn new(random: u64) -> Self {
        Self(random)
    }

    /// The plain number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A cluster's ID and the restores that led to its current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lineage {
    pub cluster_id: ClusterId,
    /// The incarnation that received the ID. Nodes that have not applied the ID are recognized by it.
    pub origin: Incarnation,
    /// One random number per restore or recovery, oldest first.
    pub restores: Vec<u64>,
}

impl Lineage {
    /// The lineage of a cluster that receives its ID in incarnation `origin`.
    #[must_use]
    pub const fn new(cluster_id: ClusterId, origin: Incarnation) -> Self {
        Self { cluster_id, origin, restores: Vec::new() }
    }
}
