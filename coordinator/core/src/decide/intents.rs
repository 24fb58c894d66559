//! What operators want to stay true, and what no more.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::limits::{INTENTS_MAX, OPERATION_MOVES_MAX};
use tenure_model::{GroupEpoch, GroupId, MemberId, Partition};

use super::operator::{Wish, acted, check_operator, leaving, length};
use super::ownership::find_partition;
use super::{Decided, Draft, Verdict, check_limit};
use crate::command::{ChangeIntent, OperatorContext};
use crate::event::Event;
use crate::intent::{Intent, IntentId, Scope, Selector, lift};
use crate::rejection::Rejection;
use crate::reply::PlannedMove;
use crate::state::{Group, Member, Ownership, State};

impl State {
    pub(super) fn change_intent(&self, change: &ChangeIntent) -> Decided {
        let ChangeIntent { operator, group: id, id: intent_id, most, lasts_ms, .. } = change;
        let most_text = most.map_or_else(String::new, |most| format!(" at {most}"));
        let wish = Wish {
            action: intent_id.action(change.lift),
            group: Some(id),
            subject: format!("{}{most_text}{}", intent_id.subject(), length(*lasts_ms)),
        };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        let mut draft = Draft::default();
        let mut moves = Vec::new();
        if change.lift {
            lift(id, group, &BTreeSet::from([intent_id.clone()]), &mut draft);
            if draft.events.is_empty() {
                let what = format!(
                    "there is no {intent_id} under this name: `tenure describe {id}` shows all intents"
                );
                return Err(Rejection::NothingToDo { what });
            }
            if *intent_id == IntentId::Fence {
                take_back(id, group, &mut draft);
            }
        } else {
            self.check_intent(id, group, change)?;
            let intent = Intent { most: *most, ..self.intent(operator, *lasts_ms) };
            set_intent((id, group), intent_id.clone(), intent, &mut draft)?;
            moves = begin(id, group, intent_id, &mut draft);
        }
        draft.replan(id);
        let group_epoch = GroupEpoch(group.epoch.0 + 1);
        Ok(acted(operator, wish, group_epoch, moves, draft.finish(self)))
    }

    /// An intent without what only pins and caps have.
    pub(super) fn intent(&self, operator: &OperatorContext, lasts_ms: Option<u64>) -> Intent {
        Intent {
            to: None,
            most: None,
            actor: operator.actor.clone(),
            reason: operator.reason.clone(),
            until: lasts_ms.map(|lasts_ms| self.time.after(lasts_ms)),
        }
    }

    /// Refuses what is not known, what is so already, and a cap that pins contradict.
    fn check_intent(&self, id: &GroupId, group: &Group, change: &ChangeIntent) -> Verdict {
        let invalid = |what: String| Err(Rejection::Invalid { what });
        match (&change.id, change.most) {
            (IntentId::Pin(partition), _) => {
                return invalid(format!("only a move pins {partition}: run `tenure move`"));
            }
            (IntentId::Fence, _) if change.lasts_ms.is_some() => {
                return invalid("only `tenure unfence` ends a fence: omit the duration".into());
            }
            (IntentId::Cap(_), None | Some(0)) => {
                return invalid(
                    "a cap is at least 1: drain a member to move all its partitions".into(),
                );
            }
            (IntentId::Cap(members), Some(most)) => {
                self.check_members(id, members)?;
                return check_pins(group, members, most);
            }
            (other, Some(_)) => {
                return invalid(format!(
                    "only a cap takes a number, not a {}: omit it",
                    other.kind()
                ));
            }
            (IntentId::Fence, None) => {}
            (IntentId::Drain(members) | IntentId::Cordon(members), None) => {
                self.check_members(id, members)?;
            }
            (IntentId::Freeze(scope) | IntentId::Pause(scope), None) => match scope {
                Scope::Group => {}
                Scope::Topic(topic) => {
                    if !group.topics.values().any(|known| known.name == *topic) {
                        let (group, topic) = (id.clone(), topic.clone());
                        return Err(Rejection::UnknownTopic { group, topic });
                    }
                }
                Scope::Partition(partition) => {
                    find_partition(id, group, *partition)?;
                }
            },
        }
        // The sinks may have been restored from a backup under the fence: once it is done, it can be done again.
        let is_done = || !group.partitions.values().any(|state| state.ownership.owner().is_some());
        let is_again = change.id == IntentId::Fence && is_done();
        if group.intents.contains_key(&change.id) && !is_again {
            let what = format!("the {} already exists", change.id);
            return Err(Rejection::NothingToDo { what });
        }
        Ok(())
    }

    /// An id names a member that lives; others hold for whoever joins with them.
    fn check_members(&self, id: &GroupId, members: &Selector) -> Verdict {
        if let Selector::Member(member) = members {
            self.member(id, member)?;
        }
        Ok(())
    }
}

fn selected<'a>(
    group: &'a Group,
    members: &'a Selector,
) -> impl Iterator<Item = (&'a MemberId, &'a Member)> {
    let is_meant = |(name, member): &(&MemberId, &Member)| {
        member.selectors(name).any(|selector| selector == *members)
    };
    group.members.iter().filter(is_meant)
}

/// Refuses a cap below what is pinned to a member.
fn check_pins(group: &Group, members: &Selector, most: u32) -> Verdict {
    let mut pinned: BTreeMap<&MemberId, Vec<Partition>> = BTreeMap::new();
    for (partition, to) in group.pins() {
        pinned.entry(to).or_default().push(partition);
    }
    for (name, _) in selected(group, members) {
        let Some(pinned) = pinned.get(name) else { continue };
        if let Some(first) = pinned.first().filter(|_| pinned.len() > most as usize) {
            let count = pinned.len();
            return Err(Rejection::Invalid {
                what: format!(
                    "{count} partitions are pinned to {name}, {first} among them: raise the cap, or unpin some first"
                ),
            });
        }
    }
    Ok(())
}

pub(super) fn set_intent(
    (group_id, group): (&GroupId, &Group),
    id: IntentId,
    intent: Intent,
    draft: &mut Draft,
) -> Verdict {
    if !group.intents.contains_key(&id) {
        check_limit("intents of the group", group.intents.len() + 1, INTENTS_MAX)?;
    }
    draft.push(Event::IntentSet { group: group_id.clone(), id, intent });
    Ok(())
}

/// A fence gives out what is paused, or of an earlier life of its topic. Whoever has not registered that yet when the fence
/// is lifted is to read nothing of it.
fn take_back(id: &GroupId, group: &Group, draft: &mut Draft) {
    for (partition, state) in &group.partitions {
        let Ownership::Held { member, .. } = &state.ownership else { continue };
        let topic = group.topics.get(&partition.topic_id);
        let is_over = topic.is_none_or(|topic| topic.frozen_by.is_some());
        if let Some(epoch) = state.epoch
            && (is_over || group.is_paused(*partition))
        {
            let (group, partition, member) = (id.clone(), *partition, member.clone());
            draft.push(Event::PartitionRevoked { group, partition, member, epoch });
        }
    }
}

/// What follows at once from a new intent; the next plan does the rest. Gives what owners lose because of it.
fn begin(id: &GroupId, group: &Group, intent_id: &IntentId, draft: &mut Draft) -> Vec<PlannedMove> {
    match intent_id {
        // Whoever owns something began before the fence. What has failed so far may work for the fence, which is urgent.
        IntentId::Fence => {
            let mut moves = Vec::new();
            for (partition, state) in &group.partitions {
                let (group, partition) = (id.clone(), *partition);
                // What is kept of a request has no more, and the answer need not have.
                if let Some(owner) = state.ownership.owner()
                    && moves.len() < OPERATION_MOVES_MAX
                {
                    moves.push(PlannedMove { partition, from: Some(owner.clone()), to: None });
                }
                if let (Ownership::Held { member, .. }, Some(epoch)) =
                    (&state.ownership, state.epoch)
                {
                    let member = member.clone();
                    draft.push(Event::PartitionRevoked { group, partition, member, epoch });
                } else if state.is_backing_off() {
                    draft.push(Event::BackoffEnded { group, partition });
                }
            }
            moves
        }
        IntentId::Drain(members) => {
            let mut moves = Vec::new();
            for (name, member) in selected(group, members) {
                moves.extend(leaving(name, member));
                if !member.draining {
                    let (group, member) = (id.clone(), name.clone());
                    draft.push(Event::MemberDrained { group, member, draining: true });
                }
            }
            moves
        }
        IntentId::Pause(scope) => {
            let is_meant = |partition: &Partition| {
                let is_unit = |paused| group.is_unit(paused, *partition);
                group.covers(scope, *partition)
                    || matches!(scope, Scope::Partition(paused) if is_unit(*paused))
            };
            let owned = group.partitions.iter().filter(|(partition, _)| is_meant(partition));
            let paused = owned.filter_map(|(partition, state)| {
                let from = Some(state.ownership.owner()?.clone());
                Some(PlannedMove { partition: *partition, from, to: None })
            });
            paused.collect()
        }
        // What is on its way to a member does not get there any more.
        IntentId::Cordon(members) => {
            for (name, _) in selected(group, members).filter(|(_, member)| member.absence.is_none())
            {
                call_back(id, group, name, |_, _| true, draft);
            }
            Vec::new()
        }
        // The same, unless its owner was asked to stop already.
        IntentId::Freeze(scope) => {
            let stays = |partition, ownership: &Ownership| {
                let is_held = matches!(ownership, Ownership::Held { .. });
                is_held && group.covers(scope, partition) && group.pin(partition).is_none()
            };
            for name in group.derived.waiting.keys() {
                call_back(id, group, name, stays, draft);
            }
            Vec::new()
        }
        IntentId::Pin(_) | IntentId::Cap(_) => Vec::new(),
    }
}

/// Gives back to their owners what the target gives to `member` and it does not own yet.
fn call_back(
    id: &GroupId,
    group: &Group,
    member: &MemberId,
    is_meant: impl Fn(Partition, &Ownership) -> bool,
    draft: &mut Draft,
) {
    for partition in group.derived.waiting.get(member).into_iter().flatten() {
        let Some(state) = group.partitions.get(partition) else { continue };
        if is_meant(*partition, &state.ownership) {
            draft.push(Event::PartitionPlanned {
                group: id.clone(),
                partition: *partition,
                member: state.ownership.owner().cloned(),
            });
        }
    }
}
