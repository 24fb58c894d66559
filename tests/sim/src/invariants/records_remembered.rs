//! The history says of each owner which records it has handled, wherever the offsets are kept.
//!
//! An owner that died before its word has arrived that it reads counts as one that has read nothing.

use std::collections::BTreeMap;

use tenure_core::history::Grant;
use tenure_model::{Epoch, Home, NextOffset, Partition};

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug, Default)]
pub struct RecordsRemembered {
    /// Where the owner began.
    resumed: BTreeMap<(Partition, Epoch), u64>,
    /// Up to where a sink has taken records under an epoch.
    written: BTreeMap<(Partition, Epoch), u64>,
}

impl RecordsRemembered {
    fn check(&self, partition: Partition, grants: &[Grant], home: Home) -> Result<(), String> {
        for (at, grant) in grants.iter().enumerate() {
            let Some(first) = grant.records.first.map(NextOffset::get) else { continue };
            let (epoch, next) = (grant.epoch, grant.records.next.map(NextOffset::get));
            let resumed = self.resumed.get(&(partition, epoch));
            if resumed != Some(&first) {
                return Err(format!(
                    "{partition} is remembered from {first} under {epoch}, which resumed at {resumed:?}"
                ));
            }
            let later = grants[at + 1..].iter().take_while(|later| later.records.first.is_none());
            let has_written = |grant: &Grant| self.written.contains_key(&(partition, grant.epoch));
            if home != Home::Sink || grant.end.is_none() || later.into_iter().any(has_written) {
                continue;
            }
            let written = self.written.get(&(partition, epoch)).copied().unwrap_or(first);
            if next.is_some_and(|next| next != written) {
                return Err(format!(
                    "{partition} is remembered up to {next:?} under {epoch}, which wrote up to {written}"
                ));
            }
        }
        Ok(())
    }
}

impl Property for RecordsRemembered {
    fn name(&self) -> &'static str {
        "records_remembered"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        match fact {
            Fact::Resumed { partition, epoch, next, .. } => {
                self.resumed.entry((*partition, *epoch)).or_insert(*next);
                Ok(())
            }
            Fact::Written { partition, epoch, to, .. } => {
                self.written.insert((*partition, *epoch), *to);
                Ok(())
            }
            Fact::Ended { state, .. } => {
                let partitions = state.groups.values().flat_map(|group| &group.partitions);
                for (partition, found) in partitions {
                    let grants: Vec<Grant> = found.grants().collect();
                    self.check(*partition, &grants, view.home)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
