//! Validates the requests of operators, and names their selections.

use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tenure_core::command::LetterChange;
use tenure_model::TopicName;
use tenure_model::letters::{BATCH_MAX, PAGE_MAX, REASON_BYTES_MAX, is_id};
use tenure_model::limits::NAME_BYTES_MAX;
use tenure_proto::convert::{Malformed, at_most, name};
use tenure_proto::v1;

const PAGE_DEFAULT: u32 = 50;

/// Returns the request as a member receives it.
pub(super) fn list(wire: &v1::ListLettersRequest) -> Result<v1::ListLettersRequest, Malformed> {
    let selection = selection(wire.selection.as_ref())?;
    at_most("limit", wire.limit as usize, PAGE_MAX as usize)?;
    if wire.content && selection.ids.len() != 1 {
        return Err(Malformed::new("content", "requires a selection with one ID"));
    }

    let position = wire.page_token.split_once('/').filter(|_| !wire.by_reason);
    let is_position =
        position.is_some_and(|(topic, id)| TopicName::new(topic).is_ok() && is_id(id));
    if !wire.page_token.is_empty() && !is_position {
        return Err(Malformed::new("page_token", "is not from a previous page of this list"));
    }

    let limit = if wire.limit == 0 { PAGE_DEFAULT } else { wire.limit };
    Ok(v1::ListLettersRequest {
        group: String::new(),
        selection: Some(selection),
        limit,
        ..wire.clone()
    })
}

pub(super) fn change(
    wire: &v1::ChangeLettersRequest,
    change: LetterChange,
) -> Result<v1::LetterSelection, Malformed> {
    let mut selection = selection(wire.selection.as_ref())?;
    selection.deferred |= change == LetterChange::Undo;
    if selects_all(&selection) && !wire.all {
        return Err(Malformed::new("selection", "has no condition: add one, or set `all`"));
    }
    Ok(selection)
}

/// Differs between selections. Observers read it in the history, so it quotes no reason.
pub(super) fn subject(selection: &v1::LetterSelection, change: Option<LetterChange>) -> String {
    let noun = match (change == Some(LetterChange::Undo), selection.deferred) {
        (true, _) => "retried letters",
        (false, true) => "deferred records",
        (false, false) => "letters",
    };
    if selects_all(selection) {
        return format!("all {noun}");
    }

    let scope = match (selection.ids.as_slice(), selection.topic.as_str(), selection.partition) {
        ([], "", _) => String::new(),
        ([], topic, None) => format!(" of {topic}"),
        ([], topic, Some(index)) => format!(" of {topic}/{index}"),
        ([id], ..) => format!(" {id}"),
        ([id, more @ ..], ..) => format!(" {id} and {} more", more.len()),
    };
    let hash = Sha256::digest(selection.encode_to_vec());
    let digest = hash.iter().take(4).fold(0_u32, |digest, byte| (digest << 8) | u32::from(*byte));
    format!("{noun}{scope} (selection {digest:08x})")
}

fn selects_all(selection: &v1::LetterSelection) -> bool {
    *selection == v1::LetterSelection { deferred: selection.deferred, ..Default::default() }
}

fn selection(wire: Option<&v1::LetterSelection>) -> Result<v1::LetterSelection, Malformed> {
    let Some(wire) = wire else { return Ok(v1::LetterSelection::default()) };

    at_most("selection.ids", wire.ids.len(), BATCH_MAX)?;
    if !wire.ids.iter().all(|id| is_id(id)) {
        return Err(Malformed::new("selection.ids", "has an ID that is not TOPIC_ID/INDEX/OFFSET"));
    }
    if !wire.topic.is_empty() || wire.partition.is_some() {
        name::<TopicName>("selection.topic", &wire.topic)?;
    }
    at_most("selection.matching", wire.matching.len(), REASON_BYTES_MAX)?;
    at_most("selection.reason_key", wire.reason_key().len(), NAME_BYTES_MAX)?;
    Ok(wire.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_without_a_condition_must_ask_for_all() {
        let request = |all| v1::ChangeLettersRequest { all, ..Default::default() };
        assert!(change(&request(false), LetterChange::Retry).is_err());
        let all = change(&request(true), LetterChange::Retry).unwrap();
        assert_eq!(subject(&all, None), "all letters");
    }

    #[test]
    fn subject_distinguishes_reasons_without_quoting_them() {
        let [one, other] = ["card of Ann", "card of Bob"].map(|text| {
            subject(&v1::LetterSelection { matching: text.into(), ..Default::default() }, None)
        });
        assert!(one != other && !one.contains("Ann"), "{one}");
    }
}
