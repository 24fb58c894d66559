//! The number of dead letters in a group's database or topic.

use serde_json::{Value, json};
use tenure_proto::v1::StoredLetters;

use crate::render::length;

pub(crate) fn stored_json(stored: StoredLetters) -> Value {
    let mut json =
        json!({ "count": stored.count, "has_more": stored.has_more, "age_ms": stored.age_ms });
    if stored.in_topic {
        json["is_upper_bound"] = json!(stored.is_upper_bound);
        json["expires_in_ms"] = json!(stored.expires_in_ms);
        json["removed"] = json!(stored.removed);
        json["was_replaced"] = json!(stored.was_replaced);
    }
    json
}

/// `None` if there is no letter.
pub(crate) fn stored_line(stored: StoredLetters) -> Option<String> {
    let count = stored_cell(stored)?;
    let age = length(stored.age_ms);
    let place = if stored.in_topic { "Kafka" } else { "the database" };
    let expiry = stored
        .expires_in_ms
        .map(|ms| format!("; retention may remove the oldest in {}", length(ms)));
    Some(format!(
        "dead letters in {place}: {count}, counted {age} ago{}; `tenure letters list` shows them",
        expiry.unwrap_or_default()
    ))
}

fn stored_cell(stored: StoredLetters) -> Option<String> {
    let lower_bound = if stored.has_more { "more than " } else { "" };
    let bound = if stored.is_upper_bound { "at most " } else { lower_bound };
    (stored.count > 0).then(|| format!("{bound}{}", stored.count))
}

/// Adds the stored letters to the `cell` that counts those of the running members.
pub(crate) fn with_stored(cell: String, stored: Option<StoredLetters>) -> String {
    match stored.and_then(stored_cell) {
        None => cell,
        Some(count) if cell == "-" => format!("{count} stored"),
        Some(count) => format!("{cell}; {count} stored"),
    }
}
