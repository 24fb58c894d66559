//! The state that several threads of a source read.

use std::collections::BTreeSet;
use std::sync::RwLock;

use tenure_model::Partition;

use crate::connect::Tokens;
use crate::ends::Ends;
use crate::identity::Identities;

/// What the thread shares with the source and its look-ups.
pub(crate) struct Shared {
    pub(crate) tokens: Tokens,
    pub(crate) ends: Ends,
    pub(crate) identities: Identities,
    /// Partitions that wait for their turn; updated with `ends`.
    pub(crate) deferred: RwLock<BTreeSet<Partition>>,
}
