//! A table that finds members and topics by name: most of a plan of a large group is to look up who is who.

use foldhash::fast::FixedState;
use indexmap::IndexSet;

/// Names in the order in which they came, which does not depend on their hashes.
pub(crate) type Names<N> = IndexSet<N, FixedState>;

/// Positions fit: a group has at most `GROUP_PARTITIONS_MAX` partitions and `MEMBERS_MAX` members.
pub(crate) fn position(at: usize) -> u32 {
    u32::try_from(at).expect("there are fewer than 2^32 pairs of a topic and a member")
}
