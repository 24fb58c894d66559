//! What operators delete. Epochs count for the whole cluster and sinks keep their fences, so a former owner that wakes
//! later is refused all the same.

use tenure_model::{GroupId, MemberId, TopicId, TopicName};

use super::operator::{Wish, acted, check_operator};
use super::{Decided, Draft};
use crate::command::OperatorContext;
use crate::event::{Event, OperatorAction};
use crate::rejection::Rejection;
use crate::state::{Group, Member, State, Topic};

impl State {
    /// Refused while the group has members: they would make it anew, without its offsets.
    pub(super) fn delete_group(&self, operator: &OperatorContext, id: &GroupId) -> Decided {
        let wish =
            Wish { action: OperatorAction::DeleteGroup, group: Some(id), subject: String::new() };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        if let Some(member) = group.members.keys().next() {
            return Err(Rejection::InUse {
                what: format!(
                    "group {id} has {} members, {member} among them: stop them first",
                    group.members.len()
                ),
            });
        }
        if group.is_fenced() {
            return Err(Rejection::InUse {
                what: format!(
                    "group {id} is fenced, and deleting it would remove the fence: run `tenure unfence {id}` first"
                ),
            });
        }
        if group.awaits_former_leases() {
            return Err(Rejection::InUse {
                what: format!("owners of group {id} from before the restore may have leases: wait"),
            });
        }
        let events = vec![Event::GroupRemoved { group: id.clone() }];
        Ok(acted(operator, wish, group.epoch, Vec::new(), events))
    }

    /// Removes all lives of a topic. While a member wants it, it would be reported again, without its offsets: then only
    /// the partitions of earlier lives go, and it is refused where there are none.
    pub(super) fn delete_topic(
        &self,
        operator: &OperatorContext,
        id: &GroupId,
        topic: &TopicName,
    ) -> Decided {
        let wish = Wish {
            action: OperatorAction::DeleteTopic,
            group: Some(id),
            subject: topic.to_string(),
        };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        if !group.topics.values().any(|known| known.name == *topic) {
            return Err(Rejection::UnknownTopic { group: id.clone(), topic: topic.clone() });
        }
        let (lives, user) = group.removable_lives(topic);
        if let Some(member) = user.filter(|_| lives.is_empty()) {
            return Err(Rejection::InUse {
                what: format!(
                    "member {member} of group {id} subscribes to topic {topic}: stop it first"
                ),
            });
        }
        let mut draft = Draft::default();
        for topic_id in lives {
            // Known on, so that a late report of an earlier life does not begin it anew.
            let stays_known = user.is_some();
            draft.push(Event::TopicRemoved { group: id.clone(), topic_id, stays_known });
        }
        draft.replan(id);
        let events = draft.finish(self);
        let group_epoch = tenure_model::GroupEpoch(group.epoch.0 + 1);
        Ok(acted(operator, wish, group_epoch, Vec::new(), events))
    }
}

impl Group {
    /// The lives of a topic that can go now, and a member that still wants the topic, if there is one: then these are
    /// earlier lives, with partitions that nobody owns any more.
    #[must_use]
    pub fn removable_lives(&self, topic: &TopicName) -> (Vec<TopicId>, Option<&MemberId>) {
        let lives = || self.topics.iter().filter(|(_, known)| known.name == *topic);
        let owns = |member: &Member, life: TopicId| {
            member.owned.iter().any(|partition| partition.topic_id == life)
        };
        let user = self.members.iter().find(|(_, member)| {
            member.subscribes_to(topic) || lives().any(|(life, _)| owns(member, *life))
        });
        let is_over = |life: TopicId, known: &Topic| {
            known.frozen_by.is_some()
                && known.partition_count > 0
                && !self.members.values().any(|member| owns(member, life))
        };
        let removable = lives().filter(|(life, known)| user.is_none() || is_over(**life, known));
        (removable.map(|(life, _)| *life).collect(), user.map(|(member, _)| member))
    }
}
