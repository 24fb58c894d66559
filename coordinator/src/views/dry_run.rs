//! Predicts the result of an operator command without changing the state.

use tenure_core::intent::IntentId;
use tenure_core::{Command, Context, Rejection, Reply, State};
use tenure_model::{GroupId, Index};

use crate::leader::planner_input::{self, Measured};
use crate::naming::with_topic_names;

/// Applies `command` to a copy of its group, in a state of nothing else, and looks at the answer and at what yields.
pub(crate) fn would_happen(
    state: &State,
    group: &GroupId,
    command: &Command,
    measured: Measured,
) -> Result<(Reply, Index, Vec<String>), Rejection> {
    if !matches!(command, Command::FenceForgotten { .. }) {
        state.group(group)?;
    }
    let mut copy = state.for_dry_run(group);
    let index = Index(state.applied.0 + 1);
    let context = Context { index, time: state.time, proposed_at: state.now };
    let reply = copy.apply(context, command).result?;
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
    Ok((reply, state.applied, contradictions(&copy, group, wanted(command).as_ref())))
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
