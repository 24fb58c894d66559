//! The error for a record that no handler selects.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use tenure_sdk::details;
use tenure_sdk::source::Record;

use super::{Condition, header};
use crate::json::Document;

/// A description shows this much of a header or a field.
const VALUE_CHARS_MAX: usize = 80;

/// No handler's conditions hold for a record. Unlike [`skip`](crate::skip), this is no decision of the user's code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unselected {
    /// One for each header and field that a handler of the topic examines.
    pub(crate) conditions: Arc<[Condition]>,
    /// The conditions of the handler that the record's shape suggests it was meant for.
    pub(crate) nearly_met: Option<Vec<Condition>>,
}

impl Unselected {
    pub(crate) const fn is_near_miss(&self) -> bool {
        self.nearly_met.is_some()
    }

    /// The reason of the record's dead letter.
    pub(crate) fn reason(&self, record: &Record) -> String {
        details::join(self, self.describe(record))
    }

    /// What the record has in the places that the conditions examine.
    pub(crate) fn describe(&self, record: &Record) -> String {
        let document = Document::of(record);
        let each = self.conditions.iter().map(|condition| match condition {
            Condition::Header(name, _) => {
                let found = header(record, name).map(|bytes| match str::from_utf8(bytes) {
                    Ok(text) => format!("{text:?}"),
                    Err(_) => format!("\"{}\"", bytes.escape_ascii()),
                });
                format!("header {name:?} is {}", shorten(found.as_deref()))
            }
            Condition::Field(path, _) => {
                let found = document.field(path).ok().flatten();
                let found = found.map(|value| String::from_utf8_lossy(&value.text));
                format!("field {path:?} is {}", shorten(found.as_deref()))
            }
        });
        each.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Unselected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no handler selects the record")?;
        let Some(conditions) = &self.nearly_met else { return Ok(()) };
        let wanted = conditions_text(conditions);
        write!(f, ", although it seems meant for the one with {wanted}")
    }
}

impl Error for Unselected {}

/// The conditions of one handler, for operators.
pub(crate) fn conditions_text(conditions: &[Condition]) -> String {
    let each = conditions.iter().map(|condition| match condition {
        Condition::Header(name, values) => {
            let values = values.iter().map(|value| format!("\"{}\"", value.escape_ascii()));
            format!("header {name:?} = {}", alternatives(values))
        }
        Condition::Field(path, values) => {
            let values = values.iter().map(|value| format!("{value:?}"));
            format!("field {path:?} = {}", alternatives(values))
        }
    });
    each.collect::<Vec<_>>().join(" and ")
}

fn alternatives(values: impl Iterator<Item = String>) -> String {
    shorten(Some(&values.collect::<Vec<_>>().join(" or ")))
}

fn shorten(value: Option<&str>) -> String {
    let Some(text) = value else { return "absent".to_owned() };
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
