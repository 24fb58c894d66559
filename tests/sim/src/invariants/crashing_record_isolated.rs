//! A partition that crashes the only member is quarantined, no other is, and the others keep advancing.

use std::collections::BTreeSet;

use tenure_model::Partition;

use super::{Fact, Property, View};
use crate::rng::nanos;

/// A retry of the quarantined partition stops the others for one lease and one restart.
const STALL_MS_MAX: u64 = 20_000;

/// See the module.
#[derive(Debug, Default)]
pub struct CrashingRecordIsolated {
    quarantined: BTreeSet<Partition>,
}

impl Property for CrashingRecordIsolated {
    fn name(&self) -> &'static str {
        "crashing_record_isolated"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        if let Fact::Committed { state, .. } = fact {
            self.quarantined.extend(state.groups.values().flat_map(|group| group.quarantined()));
        }
        let Fact::EndedWithCrashes { bad, progress } = fact else { return Ok(()) };

        if self.quarantined != [*bad].into() {
            return Err(format!("{bad} crashes, but {:?} were quarantined", self.quarantined));
        }
        let mut others = progress.iter().filter(|(partition, _)| partition != bad);
        match others.find(|(_, written_at)| written_at + nanos(STALL_MS_MAX) < view.now) {
            Some((partition, _)) => Err(format!("{partition} is stalled by the crashes of {bad}")),
            None => Ok(()),
        }
    }
}
