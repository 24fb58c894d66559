//! No sink write of an older epoch after a newer one registered, and none at all of an epoch that was registered for an
//! operator's fence, or of one before it.

use std::collections::BTreeMap;

use tenure_core::Event;
use tenure_core::command::ReleaseReason;
use tenure_core::event::FreeCause;
use tenure_model::{Epoch, Partition};

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug, Default)]
pub struct SinkFenced {
    newest: BTreeMap<Partition, Epoch>,
    /// What the log says is registered for a fence.
    shut: BTreeMap<Partition, Epoch>,
}

impl Property for SinkFenced {
    fn name(&self) -> &'static str {
        "sink_fenced"
    }

    fn look(&mut self, fact: &Fact<'_>, _view: View<'_>) -> Result<(), String> {
        match fact {
            Fact::Registered { partition, epoch } => {
                let newest = self.newest.entry(*partition).or_insert(*epoch);
                *newest = (*epoch).max(*newest);
                Ok(())
            }
            Fact::Committed { outcomes, .. } => {
                let registered = FreeCause::Released(ReleaseReason::Registered);
                for event in outcomes.iter().flat_map(|outcome| &outcome.events) {
                    let Event::PartitionReleased { partition, epoch, cause, .. } = event else {
                        continue;
                    };
                    if *cause != registered {
                        continue;
                    }
                    if self.newest.get(partition).is_none_or(|newest| newest < epoch) {
                        return Err(format!("{partition} is shut at {epoch}, which no sink knows"));
                    }
                    self.shut.insert(*partition, *epoch);
                }
                Ok(())
            }
            Fact::Written { partition, epoch, from, .. }
                if self.shut.get(partition).is_some_and(|shut| epoch <= shut) =>
            {
                Err(format!("{partition} took record {from} under {epoch}, although it was shut"))
            }
            Fact::Written { partition, epoch, from, .. } => match self.newest.get(partition) {
                Some(newest) if epoch >= newest => Ok(()),
                newest => Err(format!(
                    "{partition} took record {from} under {epoch}, after {newest:?} registered"
                )),
            },
            _ => Ok(()),
        }
    }
}
