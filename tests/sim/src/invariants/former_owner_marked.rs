//! While a member continues under a grant that the coordinator has ended, the partition is marked or a later epoch is registered.

use std::collections::BTreeMap;

use tenure_model::{Epoch, Partition};

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug, Default)]
pub struct FormerOwnerMarked {
    registered: BTreeMap<Partition, Epoch>,
}

impl Property for FormerOwnerMarked {
    fn name(&self) -> &'static str {
        "former_owner_marked"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        if let Fact::Registered { partition, epoch } = fact {
            let newest = self.registered.entry(*partition).or_insert(*epoch);
            *newest = (*epoch).max(*newest);
        }
        let Fact::Committed { state, .. } = fact else { return Ok(()) };

        for (partition, epoch) in view.members.iter().flat_map(|found| found.continuing(view.now)) {
            let mut known =
                state.groups.values().filter_map(|group| group.partitions.get(&partition));
            let Some(found) = known.next() else { continue };

            let is_current = found.epoch == Some(epoch) && found.ownership.owner().is_some();
            let is_fenced = self.registered.get(&partition).is_some_and(|newest| *newest > epoch);
            if !is_current && !is_fenced && found.former_owner.is_none() {
                return Err(format!("{partition} is not marked, and may be written under {epoch}"));
            }
        }
        Ok(())
    }
}
