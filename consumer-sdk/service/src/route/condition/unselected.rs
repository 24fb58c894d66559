//! The error for a record that no handler selects.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use serde_json::value::RawValue;
use tenure_sdk::source::Record;

use super::{Condition, field, header};
use crate::json;

/// A description shows this much of a header or a field.
const VALUE_CHARS_MAX: usize = 80;

/// No handler's conditions hold for a record. Unlike [`skip`](crate::skip), this is no decision of the user's code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unselected {
    /// One for each header and field that a handler of the topic examines.
    pub(crate) conditions: Arc<[Condition]>,
    /// Whether the record's shape suggests that it was meant for one of the handlers.
    pub(crate) is_near_miss: bool,
}

impl Unselected {
    /// The reason of the record's dead letter.
    pub(crate) fn reason(&self, record: &Record) -> String {
        format!("{self}: {}", self.describe(record))
    }

    /// What the record has in the places that the conditions examine.
    pub(crate) fn describe(&self, record: &Record) -> String {
        let each = self.conditions.iter().map(|condition| match condition {
            Condition::Header(name, _) => {
                let found = header(record, name).map(|bytes| match str::from_utf8(bytes) {
                    Ok(text) => format!("{text:?}"),
                    Err(_) => format!("\"{}\"", bytes.escape_ascii()),
                });
                format!("header {name:?} is {}", shorten(found.as_deref()))
            }
            Condition::Field(path, _) => {
                let document = record.value.as_deref().and_then(|value| json::document(value).ok());
                let found = document.as_deref().and_then(|document| field(document, path));
                format!("field {path:?} is {}", shorten(found.map(RawValue::get)))
            }
        });
        each.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Unselected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let doubt = if self.is_near_miss { ", although it seems meant for one" } else { "" };
        write!(f, "no handler selects the record{doubt}")
    }
}

impl Error for Unselected {}

fn shorten(value: Option<&str>) -> String {
    let Some(text) = value else { return "absent".to_owned() };
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
