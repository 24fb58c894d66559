//! No lease ends early by its holder's own clock: a member expires only after it has stopped by itself, or where the
//! resource refuses it.

use std::collections::BTreeSet;

use tenure_core::event::FreeCause;
use tenure_core::{Command, Event};
use tenure_model::{MemberId, Takeover};

use super::{Fact, Property, View};

/// See the module.
#[derive(Debug, Default)]
pub struct NoEarlyEnd {
    /// Static members that left. Their place may lapse while they still wait for the answer.
    left: BTreeSet<MemberId>,
    /// Members that have declared all their effects fenced.
    continuing: BTreeSet<MemberId>,
}

impl Property for NoEarlyEnd {
    fn name(&self) -> &'static str {
        "no_early_end"
    }

    fn look(&mut self, fact: &Fact<'_>, view: View<'_>) -> Result<(), String> {
        let Fact::Committed { commands, outcomes, .. } = fact else { return Ok(()) };
        if view.takeover == Takeover::Fence {
            return Ok(());
        }

        for (command, outcome) in commands.iter().zip(outcomes.iter()) {
            for event in &outcome.events {
                if let (Command::LeaveGroup(_), Event::MemberAbsent { member, .. }) =
                    (command, event)
                {
                    self.left.insert(member.clone());
                }
                if let Event::MemberJoined(joined) | Event::MemberUpdated(joined) = event
                    && joined.continues
                {
                    self.continuing.insert(joined.member.clone());
                }
            }
        }

        for event in outcomes.iter().flat_map(|outcome| &outcome.events) {
            // A static member whose place is kept loses its partitions without expiring.
            let (Event::MemberExpired { member, .. }
            | Event::PartitionReleased { member, cause: FreeCause::Expired, .. }) = event
            else {
                continue;
            };
            if self.left.remove(member) {
                continue;
            }

            let holder = view.members.iter().find(|holder| holder.is_up && holder.id == *member);
            let holder = holder.filter(|_| !self.continuing.contains(member));
            if let Some(left) = holder.and_then(|holder| holder.lease_left(view.now)) {
                return Err(format!("{member} expires {left:?} before the end of its lease"));
            }
        }
        Ok(())
    }
}
