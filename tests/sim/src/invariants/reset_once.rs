//! An operator's reset takes effect once, whoever dies on the way: the home of the offset moves where the log says, nothing
//! is written under a later grant before that, and the partition goes on from there.

use std::collections::BTreeMap;

use tenure_core::reset::{OffsetReset, ResetStage};
use tenure_core::{Command, Event};
use tenure_model::{Epoch, Home, Partition, RequestId};

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug, Default)]
pub struct ResetOnce {
    granted: BTreeMap<Partition, Epoch>,
    /// Resets that are not done, with the last grant before each.
    pending: BTreeMap<Partition, (RequestId, Option<Epoch>)>,
    /// Where homes may move.
    found: BTreeMap<Partition, u64>,
    /// Where the homes at sinks are.
    homes: BTreeMap<Partition, u64>,
    /// Where the next read begins.
    done: BTreeMap<Partition, u64>,
}

impl ResetOnce {
    fn change(
        &mut self,
        partition: Partition,
        reset: Option<&OffsetReset>,
        command: &Command,
        home: Home,
    ) -> Result<(), String> {
        // An operator asks for a reset, or for what was before one that he takes back. No offset has moved.
        if matches!(command, Command::ResetOffsets(_)) {
            self.pending.remove(&partition);
            if let Some(reset) = reset.filter(|reset| reset.is_pending()) {
                let granted = self.granted.get(&partition).copied();
                self.pending.insert(partition, (reset.request.clone(), granted));
            }
            return Ok(());
        }
        let Some(reset) = reset else { return Ok(()) };
        match reset.stage {
            ResetStage::Waiting => return Err(format!("{partition}: nobody asked for a reset")),
            ResetStage::Found(found) => {
                self.found.insert(partition, found.to.get());
            }
            ResetStage::Done(found) => {
                let to = found.to.get();
                let pending = self.pending.remove(&partition);
                if pending.is_none_or(|(request, _)| request != reset.request) {
                    return Err(format!("{partition}: reset {} is done twice", reset.request));
                }
                let at = self.homes.get(&partition).copied().unwrap_or(0);
                if home == Home::Sink && at != to {
                    return Err(format!(
                        "{partition}: reset to {to} is done, and the home at {at}"
                    ));
                }
                self.found.remove(&partition);
                self.done.insert(partition, to);
            }
        }
        Ok(())
    }
}

impl Property for ResetOnce {
    fn name(&self) -> &'static str {
        "reset_once"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        match fact {
            Fact::Committed { commands, outcomes, .. } => {
                let events = commands.iter().zip(*outcomes).flat_map(|(command, outcome)| {
                    outcome.events.iter().map(move |event| (command, event))
                });
                for (command, event) in events {
                    match event {
                        Event::PartitionGranted { partition, epoch, .. } => {
                            self.granted.insert(*partition, *epoch);
                            self.done.remove(partition);
                        }
                        Event::OffsetResetChanged { partition, reset, .. } => {
                            self.change(*partition, reset.as_ref(), command, view.home)?;
                        }
                        _ => {}
                    }
                }
                Ok(())
            }
            Fact::HomeMoved { partition, epoch, to } => {
                self.homes.insert(*partition, *to);
                match self.found.get(partition) {
                    Some(found) if found == to => Ok(()),
                    found => Err(format!("{partition} goes to {to} under {epoch}, not {found:?}")),
                }
            }
            Fact::Written { partition, epoch, from, to, .. } => {
                self.homes.insert(*partition, *to);
                match self.pending.get(partition) {
                    Some((request, before)) if Some(*epoch) > *before => Err(format!(
                        "{partition} takes {from} under {epoch}, before the reset {request} is done"
                    )),
                    Some(_) | None => Ok(()),
                }
            }
            Fact::Resumed { partition, epoch, next, .. }
                if self.granted.get(partition) == Some(epoch) =>
            {
                match self.done.remove(partition) {
                    Some(to) if to != *next => {
                        Err(format!("{partition} resumes at {next} after a reset to {to}"))
                    }
                    Some(_) | None => Ok(()),
                }
            }
            Fact::Ended { .. } => match self.pending.first_key_value() {
                Some((partition, (request, _))) => {
                    Err(format!("{partition}: the reset {request} still waits"))
                }
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
