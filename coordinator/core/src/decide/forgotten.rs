//! A fence for partitions that only the sinks remember, after a deletion or the loss of the cluster's data.
//!
//! No member can be granted them, so the operator's command registers an epoch that is drawn here. A forgotten group is
//! created without settings, so that the fence also holds when its members return.

use tenure_model::limits::GROUPS_MAX;
use tenure_model::{Epoch, GroupEpoch, GroupId, GroupSettings};

use super::operator::{Wish, acted, check_operator};
use super::{Decided, check_limit};
use crate::command::{ChangeIntent, OperatorContext};
use crate::event::{Event, OperatorAction};
use crate::intent::IntentId;
use crate::rejection::Rejection;
use crate::state::{Group, State};

impl State {
    pub(super) fn fence_forgotten(&self, operator: &OperatorContext, id: &GroupId) -> Decided {
        let subject = IntentId::Fence.subject();
        let wish = Wish { action: OperatorAction::Fence, group: Some(id), subject };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let floor = Epoch::new(self.epoch_counter + 1)
            .map_err(|error| Rejection::Invalid { what: error.to_string() })?;

        let (reply, mut events) = match self.groups.get(id) {
            None => {
                acted(operator, wish, GroupEpoch(0), Vec::new(), self.create_fenced(operator, id)?)
            }
            Some(group) => match self.change_intent(&fence(operator, id)) {
                // The fence is in progress.
                Err(Rejection::NothingToDo { .. }) => {
                    acted(operator, wish, group.epoch, Vec::new(), Vec::new())
                }
                decided => decided?,
            },
        };
        events.push(Event::EpochFloorRaised { floor });
        events.push(Event::ForgottenFenced { group: id.clone(), epoch: floor });
        Ok((reply, events))
    }

    fn create_fenced(
        &self,
        operator: &OperatorContext,
        id: &GroupId,
    ) -> Result<Vec<Event>, Rejection> {
        check_limit("groups", self.groups.len() + 1, GROUPS_MAX)?;
        let intent = self.intent(operator, None);
        Ok(vec![
            Event::GroupCreated { group: id.clone(), settings: GroupSettings::default() },
            Event::IntentSet { group: id.clone(), id: IntentId::Fence, intent },
        ])
    }

    /// Whether a fence has created the group, and no member has joined it yet.
    pub(super) fn awaits_settings(&self, group: &Group) -> bool {
        !self.old_group_always_has_settings()
            && group.members.is_empty()
            && group.tombstones.is_empty()
            && group.topics.is_empty()
    }
}

fn fence(operator: &OperatorContext, group: &GroupId) -> ChangeIntent {
    let (operator, group) = (operator.clone(), group.clone());
    ChangeIntent { operator, group, id: IntentId::Fence, lift: false, most: None, lasts_ms: None }
}
