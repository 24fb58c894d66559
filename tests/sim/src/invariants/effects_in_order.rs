//! No record is left out, and none is applied twice where the sink is the home of the offset, but for what an operator
//! resets.

use std::collections::BTreeMap;

use tenure_core::{Command, Event};
use tenure_model::{Epoch, Home, Partition};

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug, Default)]
pub struct EffectsInOrder {
    written: BTreeMap<Partition, u64>,
    /// Owners whose own late writes came last, with the offset before those: it may be what they have read.
    late: BTreeMap<Partition, (Epoch, u64)>,
    registered: BTreeMap<Partition, Epoch>,
}

impl Property for EffectsInOrder {
    fn name(&self) -> &'static str {
        "effects_in_order"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        match fact {
            Fact::Registered { partition, epoch } => {
                self.registered.insert(*partition, *epoch);
                Ok(())
            }
            Fact::Written { partition, from, to, epoch, is_late } => {
                let written = self.written.entry(*partition).or_default();
                if from > written || (view.home == Home::Sink && from != written) {
                    return Err(format!(
                        "{partition} takes {from} to {to} under {epoch}, and stands at {written}"
                    ));
                }
                *written = (*to).max(*written);
                if !is_late {
                    self.late.remove(partition);
                } else if self.late.get(partition).is_none_or(|(earlier, _)| earlier != epoch) {
                    self.late.insert(*partition, (*epoch, *from));
                }
                Ok(())
            }
            Fact::HomeMoved { partition, to, .. } => {
                self.written.insert(*partition, *to);
                self.late.remove(partition);
                Ok(())
            }
            Fact::Resumed { partition, next, epoch, .. } => {
                let newest = self.registered.get(partition);
                let is_older = newest.is_some_and(|newest| newest > epoch);
                if is_older && view.may_be_overtaken((*partition, *epoch)) {
                    return Ok(());
                }
                let written = self.written.get(partition).copied().unwrap_or(0);
                let late = self.late.get(partition).filter(|(late, _)| late == epoch);
                let least = late.map_or(written, |(_, before)| *before);
                if *next > written || (view.home == Home::Sink && *next < least) {
                    return Err(format!(
                        "{partition} resumes at {next} under {epoch}, and stands at {written}"
                    ));
                }
                Ok(())
            }
            Fact::Committed { commands, outcomes, .. } => {
                let events = commands.iter().zip(*outcomes).flat_map(|(command, outcome)| {
                    outcome.events.iter().map(move |event| (command, event))
                });
                for (command, event) in events {
                    // Who takes a reset back moves nothing.
                    if let Some((partition, to)) = super::reset_done(event)
                        && matches!(command, Command::AdvanceReset(_))
                        && view.home == Home::Coordinator
                    {
                        self.written.insert(partition, to);
                    }
                    let Event::OffsetCommitted { commit, .. } = event else { continue };
                    let written = self.written.get(&commit.partition).copied().unwrap_or(0);
                    if commit.next_offset.get() > written {
                        return Err(format!(
                            "{} commits {}, and stands at {written}",
                            commit.partition, commit.next_offset
                        ));
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
