//! Once the lease of its second death has expired, a member that crashes in a loop stalls no partition for more than 2 s.

use std::collections::BTreeMap;

use tenure_model::Partition;

use super::{Fact, Property, View};
use crate::rng::nanos;

const STALL_MS_MAX: u64 = 2_000;

/// See the module.
#[derive(Debug, Default)]
pub struct CrashLoopContained {
    deaths: u32,
    /// When the next write to each partition is due.
    due: BTreeMap<Partition, u64>,
}

impl Property for CrashLoopContained {
    fn name(&self) -> &'static str {
        "crash_loop_contained"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        if let Some((partition, _)) = self.due.iter().find(|(_, due)| **due < view.now) {
            return Err(format!("{partition} is stalled after {} deaths", self.deaths));
        }

        let next = view.now + nanos(STALL_MS_MAX);
        match fact {
            Fact::CrashedInLoop { partitions } => {
                self.deaths += 1;
                if self.deaths == 2 {
                    let due = next + nanos(view.settings.cluster_settings.ttl_ms);
                    self.due = partitions.iter().map(|partition| (*partition, due)).collect();
                }
            }
            Fact::Written { partition, .. } => {
                self.due.entry(*partition).and_modify(|due| *due = next.max(*due));
            }
            _ => {}
        }
        Ok(())
    }
}
