//! Once an owner has found a log truncated, neither it nor a later owner reads the partition until its offset is reset.

use std::collections::BTreeMap;

use tenure_model::{Epoch, Partition};

use super::{Fact, Property, View, reset_done};

/// See the module.
#[derive(Debug, Default)]
pub struct StopHolds {
    /// The latest grant that found each log truncated.
    found_by: BTreeMap<Partition, Epoch>,
}

impl Property for StopHolds {
    fn name(&self) -> &'static str {
        "stop_holds"
    }

    fn look(&mut self, fact: &Fact<'_>, _view: View<'_>) -> Result<(), String> {
        match *fact {
            Fact::LogChecked { partition, epoch, is_truncated: true } => {
                let found_by = self.found_by.entry(partition).or_insert(epoch);
                *found_by = epoch.max(*found_by);
            }
            Fact::LogChecked { partition, epoch, is_truncated: false } => {
                if let Some(found_by) = self.found_by.get(&partition).filter(|by| **by <= epoch) {
                    return Err(format!(
                        "{partition} is read under {epoch}, although {found_by} found it truncated"
                    ));
                }
            }
            Fact::LogRestored { partition } => {
                self.found_by.remove(&partition);
            }
            Fact::Committed { outcomes, .. } => {
                let events = outcomes.iter().flat_map(|outcome| &outcome.events);
                for (partition, _) in events.filter_map(reset_done) {
                    self.found_by.remove(&partition);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
