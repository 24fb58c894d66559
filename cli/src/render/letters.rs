//! The number of dead letters in a group's database.

use serde_json::{Value, json};
use tenure_proto::v1::StoredLetters;

use crate::render::length;

pub(crate) fn stored_json(stored: StoredLetters) -> Value {
    json!({ "count": stored.count, "has_more": stored.has_more, "age_ms": stored.age_ms })
}

/// `None` if there is no letter.
pub(crate) fn stored_line(stored: StoredLetters) -> Option<String> {
    let count = stored_cell(stored)?;
    let age = length(stored.age_ms);
    Some(format!(
        "dead letters in the database: {count}, counted {age} ago; `tenure letters list` shows them"
    ))
}

fn stored_cell(stored: StoredLetters) -> Option<String> {
    let bound = if stored.has_more { "more than " } else { "" };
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
