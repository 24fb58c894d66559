//! Assembles a state from the records of an old snapshot.

use std::sync::Arc;

use prost::Message as _;
use tenure_core::State;
use tenure_core::event::OperatorAction;
use tenure_core::history::{ChangeKind, Changes};
use tenure_core::intent::{Intent, IntentId, Selector};
use tenure_core::state::{Group, Operation};
use tenure_model::{GroupId, Index, MemberId, Timestamp};
use tenure_proto::stored as old;
use tenure_proto::stored::snapshot_record::Record;

use super::values::{self, Converted};

pub(super) fn convert(mut bytes: &[u8]) -> Converted<State> {
    let mut state = State::default();
    let mut groups: Vec<(GroupId, Group)> = Vec::new();

    while !bytes.is_empty() {
        let record = old::SnapshotRecord::decode_length_delimited(&mut bytes)?.record;
        let group = groups.last_mut().map(|(_, group)| group).ok_or("a record has no group");
        match record.ok_or("unknown record")? {
            Record::Header(header) => {
                state.epoch_counter = header.epoch_counter;
                state.applied = Index(header.applied);
                state.now = Timestamp(header.now_unix_ms);
                state.changes.compacted = Index(header.changes_compacted.unwrap_or(header.applied));
            }
            Record::Group(group) => groups.push((group.group.parse()?, values::group(group)?)),
            Record::Member(member) => add_member(group?, member)?,
            Record::Topic(topic) => {
                group?.topics.insert(values::topic_id(&topic.topic_id)?, values::topic(&topic)?);
            }
            Record::Partition(partition) => add_partition(group?, partition)?,
            Record::Operation(operation) => {
                state.operations.push_back(Arc::new(values::operation(operation)?));
            }
            Record::Change(change) => state.changes.newest.push_back(values::change(&change)?),
        }
    }

    for (id, mut group) in groups {
        attribute_intents(&state, &id, &mut group);
        state.groups.insert(id, Arc::new(group));
    }
    name_resources(&mut state);
    Ok(state)
}

fn add_member(group: &mut Group, member: old::Member) -> Converted<()> {
    let id: MemberId = member.member.parse()?;
    if member.draining {
        group.intents.insert(IntentId::Drain(Selector::Member(id.clone())), intent(None));
    }
    group.members.insert(id, values::member(member)?);
    Ok(())
}

fn add_partition(group: &mut Group, partition: old::PartitionState) -> Converted<()> {
    let id = values::partition(partition.partition.as_ref())?;
    if let Some(member) = values::optional(&partition.target)? {
        group.target.insert(id, member);
    }
    if let Some(member) = values::optional(&partition.pin)? {
        group.intents.insert(IntentId::Pin(id), intent(Some(member)));
    }
    group.partitions.insert(id, values::partition_state(partition)?);
    Ok(())
}

fn intent(to: Option<MemberId>) -> Intent {
    let (actor, reason) = ("unknown".to_owned(), "set before the migration".to_owned());
    Intent { to, most: None, actor, reason, until: None }
}

/// Copies the actor and the reason of each intent from its operation, if the history still has it.
fn attribute_intents(state: &State, id: &GroupId, group: &mut Group) {
    for operation in state.operations.iter().filter(|found| found.group.as_ref() == Some(id)) {
        if let Some(created) = created_intent(operation, &state.changes)
            && let Some(intent) = group.intents.get_mut(&created)
        {
            intent.actor.clone_from(&operation.actor);
            intent.reason.clone_from(&operation.reason);
        }
    }
}

fn created_intent(operation: &Operation, changes: &Changes) -> Option<IntentId> {
    if operation.action == OperatorAction::Move {
        return Some(IntentId::Pin(operation.moves.first()?.partition));
    }

    // An operation does not name its member; the change before it does.
    let drain =
        ChangeKind::Operated { request: operation.request.clone(), action: OperatorAction::Drain };
    let position = changes.newest.iter().rposition(|change| change.kind == drain)?;
    let before = &changes.newest[position.checked_sub(1)?];
    let ChangeKind::MemberDrained { member, .. } = &before.kind else { return None };
    Some(IntentId::Drain(Selector::Member(member.clone())))
}

/// The changes of a lock carry its name, because an unused lock is removed.
fn name_resources(state: &mut State) {
    let mut changes = std::mem::take(&mut state.changes.newest);
    for change in &mut changes {
        if let (Some(group), Some((partition, _))) = (&change.group, change.kind.grant()) {
            change.topic = state.resource_name(group, partition).cloned();
        }
    }
    state.changes.newest = changes;
}
