//! Members that keep their leases and cannot reach their source. Plans move their partitions to healthy members.
//!
//! Members notice an outage of the whole source, and its end, at different times. The delay lets the others report it, so
//! that such an outage moves nothing.

use std::collections::BTreeMap;

use tenure_model::{ClusterTime, MemberId};

/// Covers one request to the source that times out, and one heartbeat.
const DELAY_MS: u64 = 8_000;

/// What a heartbeat says about its member's access.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access {
    /// The member's own check of its source and sinks fails.
    pub(super) check_fails: bool,
    /// The source is at fault for one of its partitions.
    pub(super) source_fails: bool,
}

/// The members of one group whose check fails, each with the time from which it is cut off, if the source is at fault.
#[derive(Clone, Debug, Default)]
pub(super) struct CutOff(BTreeMap<MemberId, Option<ClusterTime>>);

impl CutOff {
    pub(super) fn reported(&mut self, member: &MemberId, access: Access, now: ClusterTime) {
        let due = now.after(DELAY_MS);
        if access.check_fails {
            // It stays cut off after its partitions have moved.
            let from = self.0.entry(member.clone()).or_default();
            *from = from.or(access.source_fails.then_some(due));
        } else if self.0.remove(member).is_some() {
            // The others may be about to recover too.
            self.0.values_mut().flatten().for_each(|from| *from = due);
        }
    }

    pub(super) fn forget(&mut self, member: &MemberId) {
        self.0.remove(member);
    }

    pub(super) fn members(&self, now: ClusterTime) -> impl Iterator<Item = &MemberId> {
        let due = self.0.iter().filter(move |(_, from)| from.is_some_and(|from| from <= now));
        due.map(|(member, _)| member)
    }
}
