//! Offsets that operators move: see [`crate::reset`].

use std::fmt::Write as _;

use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{GroupId, OffsetMove, OffsetTarget, Partition, TopicName};

use super::operator::{Wish, acted, check_operator};
use super::ownership::find_partition;
use super::{Decided, Draft, check_limit};
use crate::command::{AdvanceReset, ResetOffsets};
use crate::event::{Event, OperatorAction};
use crate::rejection::Rejection;
use crate::reply::{PlannedMove, Reply};
use crate::reset::{OffsetReset, ResetStage};
use crate::state::{Group, Ownership, PartitionState, State};

impl State {
    pub(super) fn reset_offsets(&self, reset: &ResetOffsets) -> Decided {
        let ResetOffsets { operator, group: id, partitions, shift } = reset;
        let wish = Wish {
            action: OperatorAction::ResetOffsets,
            group: Some(id),
            subject: subject(partitions),
        };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;
        let group = self.group(id)?;
        check_limit("partitions in one request", partitions.len(), REQUEST_PARTITIONS_MAX)?;
        let last = if partitions.is_empty() { last_reset(id, group)? } else { Vec::new() };
        let (mut draft, mut moves, mut left_out) = (Draft::default(), Vec::new(), None);
        for (partition, to) in partitions.iter().chain(&last) {
            let state = find_partition(id, group, *partition)?;
            // Nobody is granted it again.
            let topic = group.topics.get(&partition.topic_id);
            if topic.is_some_and(|topic| topic.frozen_by.is_some()) {
                let what = format!("{partition} belongs to a previous topic ID");
                left_out = Some(Rejection::NothingToDo { what });
                continue;
            }
            if let Some(name) = self.resource_name(id, *partition) {
                check_resource(name, state, *to)?;
            }
            check_stopped(*partition, state, *to)?;
            let to = match to.map_or_else(|| undo(*partition, state), |to| Ok(Some(to))) {
                Ok(to) => to,
                Err(nothing) => {
                    left_out = Some(nothing);
                    continue;
                }
            };
            let last = state.offset_reset.as_deref();
            let before = last.and_then(|last| match last.stage {
                ResetStage::Waiting => last.before,
                ResetStage::Found(_) | ResetStage::Done(_) => Some(last.stage),
            });
            let reset = |to, stage, before| OffsetReset {
                request: operator.request.clone(),
                to,
                asked: self.moment(),
                stage,
                before,
                shift: shift.filter(|_| stage == ResetStage::Waiting),
                is_kept: false,
                cleared_count: None,
            };
            let reset = match to {
                Some(to) => Some(reset(to, ResetStage::Waiting, before)),
                None => {
                    before.filter(|before| Some(*before) != last.map(|last| last.stage)).and_then(
                        |before| Some(reset(OffsetTarget::At(before.found()?.to), before, None)),
                    )
                }
            };
            draft.push(Event::OffsetResetChanged {
                group: id.clone(),
                partition: *partition,
                reset,
            });
            if let (Ownership::Held { member, .. }, Some(epoch)) = (&state.ownership, state.epoch) {
                let (group, member) = (id.clone(), member.clone());
                draft.push(Event::PartitionRevoked { group, partition: *partition, member, epoch });
            }
            // What owners have failed at may have been the offset.
            if state.is_backing_off() || state.divergence.is_some() {
                draft.push(Event::BackoffEnded { group: id.clone(), partition: *partition });
            }
            crate::old_rules::replan_for_secretless_target(id, group, *partition, &mut draft);
            let next = group.target.get(partition);
            moves.push(PlannedMove {
                partition: *partition,
                from: state.ownership.owner().cloned(),
                to: next.filter(|next| group.members.contains_key(*next)).cloned(),
            });
        }
        match left_out {
            Some(nothing) if draft.events.is_empty() => Err(nothing),
            Some(_) | None => Ok(acted(operator, wish, group.epoch, moves, draft.finish(self))),
        }
    }

    /// Its owner goes on with a reset. Repeating a step does nothing.
    pub(super) fn advance_reset(&self, advance: &AdvanceReset) -> Decided {
        let AdvanceReset { group, member, partition, epoch, request, found, is_kept } = advance;
        let state = self.check_owner(group, member, *partition, *epoch)?;
        let reset = state.offset_reset.as_deref().filter(|reset| reset.request == *request);
        let stage = match (reset.map(|reset| reset.stage), found) {
            (Some(ResetStage::Waiting), Some(found)) => ResetStage::Found(*found),
            (Some(ResetStage::Found(found)), None) => ResetStage::Done(found),
            (Some(ResetStage::Found(known)), Some(found)) if known == *found => {
                return Ok((Reply::Done, Vec::new()));
            }
            (Some(ResetStage::Done(_)), None) => return Ok((Reply::Done, Vec::new())),
            (Some(_) | None, _) => {
                let what = format!("the reset {request} of {partition} does not wait for this");
                return Err(Rejection::NothingToDo { what });
            }
        };
        let is_kept = *is_kept && found.is_none();
        let cleared_count = match stage {
            ResetStage::Done(found) if state.is_cleared_by(found) => {
                found.from.map(|from| state.finished_count(from.get())).filter(|count| *count > 0)
            }
            ResetStage::Waiting | ResetStage::Found(_) | ResetStage::Done(_) => None,
        };
        let events = reset.map(|reset| Event::OffsetResetChanged {
            group: group.clone(),
            partition: *partition,
            reset: Some(OffsetReset { stage, is_kept, cleared_count, ..reset.clone() }),
        });
        Ok((Reply::Done, events.into_iter().collect()))
    }
}

/// What the last reset has moved, to go back.
fn last_reset(
    id: &GroupId,
    group: &Group,
) -> Result<Vec<(Partition, Option<OffsetTarget>)>, Rejection> {
    let resets = || {
        let all = group.partitions.iter();
        all.filter_map(|(partition, state)| Some((*partition, state.offset_reset.as_deref()?)))
    };
    let Some((_, last)) = resets().max_by_key(|(_, reset)| reset.asked) else {
        return Err(Rejection::NothingToDo { what: format!("no offset of group {id} was reset") });
    };
    let of_last = resets().filter(|(_, reset)| reset.request.whole() == last.request.whole());
    Ok(of_last.map(|(partition, _)| (partition, None)).collect())
}

/// Rejects a reset that is relative to an offset in a log that no longer exists.
fn check_stopped(
    partition: Partition,
    state: &PartitionState,
    to: Option<OffsetTarget>,
) -> Result<(), Rejection> {
    let (Some(divergence), Some(to)) = (&state.divergence, to) else { return Ok(()) };
    if divergence.is_resolved_by(to) {
        return Ok(());
    }
    let what = format!(
        "the log of {partition} was truncated: choose a new offset with `tenure offsets reset`"
    );
    Err(Rejection::Invalid { what })
}

/// A lock has no offset, and that of a schedule is a time: there are no records to look for.
fn check_resource(
    name: &TopicName,
    state: &PartitionState,
    to: Option<OffsetTarget>,
) -> Result<(), Rejection> {
    let what = if !state.has_offset() {
        format!("{name} is a lock: it has no offset to move")
    } else if matches!(to, None | Some(OffsetTarget::At(_))) {
        return Ok(());
    } else {
        format!("{name} has no records to search: specify the offset as a number")
    };
    Err(Rejection::Invalid { what })
}

/// Where the offset was before its last reset; nothing where that is just taken back, because no owner has begun with it, or
/// none gets further at a home that had no offset.
fn undo(partition: Partition, state: &PartitionState) -> Result<Option<OffsetTarget>, Rejection> {
    let nothing = |why| {
        let what = format!("the offset of {partition} {why}");
        Err(Rejection::NothingToDo { what })
    };
    let Some(reset) = &state.offset_reset else { return nothing("was never reset") };
    match reset.stage {
        ResetStage::Waiting | ResetStage::Found(OffsetMove { from: None, .. }) => Ok(None),
        ResetStage::Found(OffsetMove { from: Some(from), .. })
        | ResetStage::Done(OffsetMove { from: Some(from), .. }) => Ok(Some(OffsetTarget::At(from))),
        ResetStage::Done(OffsetMove { from: None, .. }) => {
            nothing("did not exist before its reset: reset it to earliest or latest")
        }
    }
}

/// Says in few words which partitions go where. Of many places it has a checksum: another wish has another one.
fn subject(partitions: &[(Partition, Option<OffsetTarget>)]) -> String {
    if partitions.is_empty() {
        return "of the last reset back".to_owned();
    }
    let named: Vec<Partition> = partitions.iter().map(|(partition, _)| *partition).collect();
    let text =
        |to: &Option<OffsetTarget>| to.map_or_else(|| "back".to_owned(), |to| format!("to {to}"));
    let first = partitions.first().map(|(_, to)| to);
    if let Some(first) = first.filter(|first| partitions.iter().all(|(_, to)| to == *first)) {
        return format!("{} {}", ranges(&named), text(first));
    }
    let places: String = partitions.iter().map(|(_, to)| text(to)).collect();
    let sum = const_fnv1a_hash::fnv1a_hash_str_64(&places);
    format!("{} to a place each ({sum:016x})", ranges(&named))
}

/// Names partitions in few words: `topic/0-7,9`, for each topic.
fn ranges(partitions: &[Partition]) -> String {
    let mut text = String::new();
    let mut rest = partitions;
    let mut last = None;
    while let Some(first) = rest.first() {
        let follows = |(at, one): (usize, &Partition)| {
            one.topic_id == first.topic_id
                && one.index.get() as usize == first.index.get() as usize + at
        };
        let count = rest.iter().enumerate().take_while(|one| follows(*one)).count();
        let separator = match last {
            None => format!("{}/", first.topic_id),
            Some(topic) if topic == first.topic_id => ",".to_owned(),
            Some(_) => format!(" {}/", first.topic_id),
        };
        // A String takes everything.
        let _written = write!(text, "{separator}{}", first.index);
        if count > 1 {
            let _written = write!(text, "-{}", rest[count - 1].index);
        }
        (rest, last) = (&rest[count..], Some(first.topic_id));
    }
    text
}
