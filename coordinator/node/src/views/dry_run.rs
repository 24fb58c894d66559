//! Predicts the result of an operator command without changing the state.

use sha2::{Digest as _, Sha256};
use tenure_core::event::OperatorAction;
use tenure_core::intent::IntentId;
use tenure_core::state::Group;
use tenure_core::{Command, Context, Event, Rejection, Reply, State};
use tenure_model::{GroupId, Index};

use crate::leader::planner_input::{self, Measured};
use crate::naming::with_topic_names;

/// The reply to `command`, the index at which it holds, the intents that yield, and the token that confirms it.
pub(crate) fn would_happen(
    state: &State,
    group: &GroupId,
    command: &Command,
    measured: Measured,
) -> Result<(Reply, Index, Vec<String>, String), Rejection> {
    if !matches!(command, Command::FenceForgotten { .. }) {
        state.group(group)?;
    }
    let (copy, reply, token) = apply_to_copy(state, group, command)?;
    // Where partitions go because of intents and evictions is the next plan's answer.
    // For a fence, owners are asked for what they have, whatever the next plan gives them.
    let is_fence = wanted(command) == Some(IntentId::Fence);
    let is_planned_later = matches!(
        command,
        Command::ChangeIntent(_) | Command::EvictMember(_) | Command::ResumeGroup { .. }
    ) && !is_fence;
    let reply = if let Reply::Operated { request, group_epoch, .. } = &reply
        && is_planned_later
    {
        let moves =
            planner_input::next_moves(group, state.group(group)?, copy.group(group)?, measured);
        Reply::Operated { request: request.clone(), group_epoch: *group_epoch, moves }
    } else {
        reply
    };
    Ok((reply, state.applied, contradictions(&copy, group, wanted(command).as_ref()), token))
}

/// The token that a dry run of `command` would return; `None` if the command would be rejected.
pub(crate) fn current_token(state: &State, group: &GroupId, command: &Command) -> Option<String> {
    apply_to_copy(state, group, command).ok().map(|(_, _, token)| token)
}

/// Detects a change of `text`. It is no secret, and grants nothing.
pub(crate) fn digest(text: &str) -> String {
    let hash = Sha256::digest(text);
    let digest = hash.iter().take(8).fold(0_u64, |digest, byte| (digest << 8) | u64::from(*byte));
    format!("{digest:016x}")
}

/// Applies `command` to a state that has only its group. Returns that state, the reply and the token.
fn apply_to_copy(
    state: &State,
    id: &GroupId,
    command: &Command,
) -> Result<(State, Reply, String), Rejection> {
    let mut copy = state.for_dry_run(id);
    let index = Index(state.applied.0 + 1);
    let context = Context { index, time: state.time, proposed_at: state.now };
    let applied = copy.apply(context, command);
    let reply = applied.result?;

    // Two pending resets of one partition differ only in their requests, and an undo must not cancel the later one.
    let last = state.operations.iter().rfind(|done| done.group.as_ref() == Some(id));
    let before = state.group(id).ok();
    let effects = Vec::from_iter(applied.events.iter().filter_map(|event| effect(event, before)));
    let token = digest(&format!("{id} {:?} {effects:?}", last.map(|done| done.index)));
    Ok((copy, reply, token))
}

/// The part of `event` that a confirmation must not change.
///
/// It omits the current owners, because a failing partition keeps changing them while an operator tries to pause or skip it.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other events follow from these")]
fn effect(event: &Event, before: Option<&Group>) -> Option<String> {
    Some(match event {
        // Its subject has the estimates of a shift, which advance with the group.
        Event::OperatorActed { action: OperatorAction::ResetOffsets, .. } => return None,
        Event::OperatorActed { action: OperatorAction::Rebalance, moves, .. } => {
            format!("{:?}", Vec::from_iter(moves.iter().map(|step| (step.partition, &step.to))))
        }
        Event::OperatorActed { action, subject, .. } => format!("{} {subject}", action.as_str()),
        Event::OffsetResetChanged { partition, reset, .. } => {
            let target = reset.as_ref().map(|reset| (reset.stage, reset.shift.ok_or(reset.to)));
            format!("{partition} {target:?}")
        }
        Event::RolloutOverridden { .. } => {
            let new = before?.members.iter().filter(|(_, member)| member.is_new());
            format!("{:?}", Vec::from_iter(new.map(|(name, _)| name)))
        }
        Event::GroupRemoved { .. } => before?.partitions.len().to_string(),
        Event::IntentLifted { .. } | Event::TopicRemoved { .. } => format!("{event:?}"),
        _ => return None,
    })
}

/// The intent that a command makes.
#[allow(clippy::wildcard_enum_match_arm, reason = "all others make none")]
pub(crate) fn wanted(command: &Command) -> Option<IntentId> {
    match command {
        Command::MovePartition(wish) => Some(IntentId::Pin(wish.partition)),
        Command::FenceForgotten { .. } => Some(IntentId::Fence),
        Command::ChangeIntent(change) if !change.lift => Some(change.id.clone()),
        _ => None,
    }
}

/// Which intents yield to the one that was made, or make it yield.
pub(crate) fn contradictions(
    state: &State,
    group: &GroupId,
    wanted: Option<&IntentId>,
) -> Vec<String> {
    let (Ok(found), Some(wanted)) = (state.group(group), wanted) else { return Vec::new() };
    let found = found.contradictions(wanted);
    found.iter().map(|found| with_topic_names(state, group, &found.to_string())).collect()
}
