//! Finds the partitions that an operator's `resume` retries.

use std::collections::BTreeMap;

use tenure_core::command::{ChangeIntent, OperatorContext, RetryPartitions};
use tenure_core::intent::{IntentId, Scope};
use tenure_core::{Command, State};
use tenure_model::GroupId;

use super::heard::{Heard, held_by};
use crate::leader::member_status::Phase;

/// The operator and the scope of a `resume`. `None` for any other command.
pub(crate) fn resumed(command: &Command) -> Option<(OperatorContext, Scope)> {
    if let Command::ResumeGroup { operator, .. } = command {
        return Some((operator.clone(), Scope::Group));
    }
    let Command::ChangeIntent(ChangeIntent {
        operator,
        id: IntentId::Pause(scope),
        lift: true,
        ..
    }) = command
    else {
        return None;
    };
    (*scope != Scope::Group).then(|| (operator.clone(), scope.clone()))
}

/// The command that retries what is parked or backing off in `scope`. `None` if nothing is, or if the `resume` has a pause or
/// a halt to end.
pub(crate) fn command(
    state: &State,
    id: &GroupId,
    (operator, scope): (OperatorContext, Scope),
    heard: Heard<'_>,
) -> Option<Command> {
    let group = state.groups.get(id)?;
    if group.halt.is_some() || group.intents.contains_key(&IntentId::Pause(scope.clone())) {
        return None;
    }

    let mut grants = BTreeMap::new();
    for (&partition, found) in &group.partitions {
        if !group.covers(&scope, partition)
            || found.is_stopped()
            || group.paused_by(partition).is_some()
        {
            continue;
        }
        let report = found.ownership.owner().and_then(|owner| heard.report(id, owner));
        let held = report.and_then(|report| held_by(report, partition, found));
        if found.is_backing_off() || held.is_some_and(|held| held.phase == Phase::Parked) {
            grants.extend(found.epoch.map(|epoch| (partition, epoch)));
        }
    }

    let retry = RetryPartitions { operator, group: id.clone(), scope, grants };
    (!retry.grants.is_empty()).then_some(Command::RetryPartitions(retry))
}
