//! What the Raft leader keeps in memory of the members that have dead letters.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::State;
use tenure_model::{GroupId, Tick};
use tenure_proto::v1;

/// A count outlasts a deployment. It must end some time, because the next release may report none.
const COUNT_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Default)]
pub(in crate::grpc) struct Attachments {
    /// The newest count of each group, and when it arrived.
    counts: Mutex<BTreeMap<GroupId, (v1::StoredLetters, Tick)>>,
}

impl Attachments {
    pub(in crate::grpc) fn counts(&self, now: Tick) -> BTreeMap<GroupId, v1::StoredLetters> {
        let mut recent = BTreeMap::new();
        for (group, (stored, at)) in self.counts.lock().iter() {
            let age = now.since(*at);
            if age < COUNT_AGE_MAX {
                let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
                recent.insert(group.clone(), v1::StoredLetters { age_ms, ..*stored });
            }
        }
        recent
    }

    /// Forgets what the state no longer has.
    pub(in crate::grpc) fn prune(&self, state: &State, is_leader: bool) {
        self.counts.lock().retain(|group, _| is_leader && state.groups.contains_key(group));
    }

    pub(super) fn set_count(&self, group: &GroupId, stored: v1::StoredLetters, now: Tick) {
        self.counts.lock().insert(group.clone(), (stored, now));
    }
}
