//! What a snapshot leaves out, because it follows from the rest.

use std::sync::Arc;

use crate::state::{Group, State};

impl State {
    /// Makes a state whole that was read from a snapshot.
    ///
    /// # Errors
    ///
    /// In words, when somebody who is no member owns a partition.
    pub fn complete(&mut self) -> Result<(), String> {
        for group in self.groups.values_mut() {
            Arc::make_mut(group).complete()?;
        }
        self.rebuild_derived();
        Ok(())
    }
}

impl Group {
    fn complete(&mut self) -> Result<(), String> {
        self.deadlines.rebuild_order();
        for (partition, state) in &self.partitions {
            if let Some(owner) = state.ownership.owner() {
                let member = self.members.get_mut(owner);
                let member = member.ok_or_else(|| format!("owner {owner} is not a member"))?;
                member.owned.insert(*partition);
            }
        }
        Ok(())
    }
}
