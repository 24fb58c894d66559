//! The subject and the target of operator actions, for watchers and the audit log.

use tenure_core::command::ResetOffsets;
use tenure_core::event::OperatorAction;
use tenure_core::intent::IntentId;
use tenure_core::state::Operation;
use tenure_core::{Command, State};
use tenure_model::{OffsetTarget, Timestamp};
use tenure_proto::v1;

use crate::naming::{partition_name, with_topic_names};

/// Partitions of a reset that an audit line names.
const NAMED_MAX: usize = 20;

const LAST_RESET: &str = "the last reset";
const PREVIOUS_OFFSETS: &str = "the previous offsets";
const SEPARATE_OFFSETS: &str = "one offset per partition";

/// A reset target with its time in ISO form. The `Display` text of [`OffsetTarget`] is replicated state and cannot change.
pub(super) fn target_text(to: OffsetTarget) -> String {
    match to {
        OffsetTarget::Since(time) => iso_time(time).unwrap_or_else(|| to.to_string()),
        OffsetTarget::Past(record) => format!("the record after {record}"),
        OffsetTarget::At(offset) | OffsetTarget::BackTo(offset) => offset.to_string(),
        OffsetTarget::Earliest | OffsetTarget::Latest => to.to_string(),
    }
}

fn iso_time(time: Timestamp) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(time.0.try_into().ok()?).ok()?;
    Some(format!("{time:.3}"))
}

/// An applied operation. The state holds its arguments as one sentence, in a form that the feature level freezes.
pub(super) fn operation_to_wire(state: &State, operation: &Operation) -> v1::Operated {
    let sentence = operation.subject.as_str();
    let (sentence, lasts_ms) =
        split_duration(sentence).map_or((sentence, None), |(rest, ms)| (rest, Some(ms)));
    let (subject, target) =
        split_target(operation.action, sentence).unwrap_or((sentence, String::new()));

    v1::Operated {
        request_id: operation.request.to_string(),
        action: operation.action.as_str().to_owned(),
        actor: operation.actor.clone(),
        reason: operation.reason.clone(),
        subject: match &operation.group {
            Some(group) => with_topic_names(state, group, subject),
            None => subject.to_owned(),
        },
        target,
        expires_unix_ms: lasts_ms.map(|lasts_ms| operation.time.0.saturating_add(lasts_ms)),
    }
}

fn split_duration(sentence: &str) -> Option<(&str, u64)> {
    let (rest, lasts_ms) = sentence.strip_suffix(" ms")?.rsplit_once(" for ")?;
    Some((rest, lasts_ms.parse().ok()?))
}

#[allow(clippy::wildcard_enum_match_arm, reason = "other actions have no target")]
fn split_target(action: OperatorAction, sentence: &str) -> Option<(&str, String)> {
    let (subject, target) = match action {
        OperatorAction::Move => sentence.split_once(" to ")?,
        OperatorAction::Cap => sentence.rsplit_once(" at ")?,
        OperatorAction::ResetOffsets => match sentence.strip_suffix(" back") {
            Some("of the last reset") => (LAST_RESET, PREVIOUS_OFFSETS),
            Some(subject) => (subject, PREVIOUS_OFFSETS),
            None => {
                return sentence
                    .split_once(" to ")
                    .map(|(subject, to)| (subject, stored_target(to)));
            }
        },
        _ => return None,
    };
    Some((subject, target.to_owned()))
}

fn stored_target(text: &str) -> String {
    if text.starts_with("a place each") {
        return SEPARATE_OFFSETS.to_owned();
    }
    match text.strip_suffix(" ms since 1970").and_then(|unix_ms| unix_ms.parse().ok()) {
        Some(unix_ms) => target_text(OffsetTarget::Since(Timestamp(unix_ms))),
        None => {
            text.trim_start_matches("back to ").replace("past the record at", "the record after")
        }
    }
}

/// The action, subject and target of a requested command, which may yet be refused.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "other commands concern a whole group, and their call names the action"
)]
pub(crate) fn requested(
    state: &State,
    command: &Command,
) -> Option<(OperatorAction, String, String)> {
    Some(match command {
        Command::MovePartition(pin) => (
            OperatorAction::Move,
            partition_name(state, &pin.group, pin.partition),
            pin.to.to_string(),
        ),
        Command::ChangeIntent(change) => (
            change.id.action(change.lift),
            with_topic_names(state, &change.group, &change.id.subject()),
            change.most.map_or_else(String::new, |most| most.to_string()),
        ),
        Command::FenceForgotten { .. } => {
            (OperatorAction::Fence, IntentId::Fence.subject(), String::new())
        }
        Command::ResetOffsets(reset) => {
            (OperatorAction::ResetOffsets, reset_subject(state, reset), reset_target(reset))
        }
        Command::EvictMember(evict) => {
            let member = evict.member.as_ref().map_or("former owners", |member| member.as_str());
            (OperatorAction::Evict, member.to_owned(), String::new())
        }
        _ => return None,
    })
}

fn reset_subject(state: &State, reset: &ResetOffsets) -> String {
    let named = reset.partitions.iter().take(NAMED_MAX);
    let names: Vec<String> =
        named.map(|(partition, _)| partition_name(state, &reset.group, *partition)).collect();
    match reset.partitions.len() {
        0 => LAST_RESET.to_owned(),
        1..=NAMED_MAX => names.join(" "),
        count => format!("{} and {} more", names.join(" "), count - NAMED_MAX),
    }
}

fn reset_target(reset: &ResetOffsets) -> String {
    let first = reset.partitions.first().and_then(|(_, to)| *to);
    if reset.partitions.iter().any(|(_, to)| *to != first) {
        return SEPARATE_OFFSETS.to_owned();
    }
    first.map_or_else(|| PREVIOUS_OFFSETS.to_owned(), target_text)
}
