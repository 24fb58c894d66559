//! What a record must satisfy to reach a handler.

mod near_miss;
mod unselected;

use tenure_sdk::source::Record;

pub(super) use self::near_miss::nearly_holds;
pub(crate) use self::unselected::{Unselected, conditions_text};
use crate::json::tree::{Content, Tree};
use crate::route::delivery::Delivery;

/// Requires that a part of a record has one of several values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The last header with this name.
    Header(String, Vec<Vec<u8>>),
    /// The field of the JSON value at this path, whose parts are separated by dots.
    Field(String, Vec<String>),
}

impl Condition {
    /// Adds `self` to `conditions`. Values for the same header or field are alternatives.
    pub fn add_to(self, conditions: &mut Vec<Self>) {
        for known in conditions.iter_mut() {
            match (known, &self) {
                (Self::Header(one, values), Self::Header(other, more)) if one == other => {
                    return values.extend_from_slice(more);
                }
                (Self::Field(one, values), Self::Field(other, more)) if one == other => {
                    return values.extend_from_slice(more);
                }
                _ => {}
            }
        }
        conditions.push(self);
        // A header can exclude a record whose value is not JSON.
        conditions.sort_by_key(|condition| matches!(condition, Self::Field(..)));
    }

    /// Fails for a value that is not JSON, which must not be skipped unnoticed.
    pub(super) fn holds(&self, record: &Delivery) -> Result<bool, String> {
        match self {
            Self::Header(name, values) => {
                let found = header(record, name);
                Ok(values.iter().any(|value| found == Some(value)))
            }
            Self::Field(path, values) => {
                let found = record.document().field(path)?.map(text);
                Ok(values.iter().any(|value| found == Some(value.as_bytes())))
            }
        }
    }

    /// One condition for each value.
    pub(super) fn alternatives(&self) -> Vec<Self> {
        match self {
            Self::Header(name, values) => {
                values.iter().map(|value| Self::Header(name.clone(), vec![value.clone()])).collect()
            }
            Self::Field(path, values) => {
                values.iter().map(|value| Self::Field(path.clone(), vec![value.clone()])).collect()
            }
        }
    }

    /// Whether `self` holds for every record for which `other` does.
    pub(super) fn follows_from(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Header(name, wide), Self::Header(other, narrow)) => {
                name == other && narrow.iter().all(|value| wide.contains(value))
            }
            (Self::Field(path, wide), Self::Field(other, narrow)) => {
                path == other && narrow.iter().all(|value| wide.contains(value))
            }
            _ => false,
        }
    }
}

fn header<'r>(record: &'r Record, name: &str) -> Option<&'r [u8]> {
    record.headers.iter().rfind(|(found, _)| found == name)?.1.as_deref()
}

/// A string without its quotes, or any other value as it is written.
fn text(value: &Tree) -> &[u8] {
    if let Content::String(text) = value.content() { text.as_bytes() } else { &value.text }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::json::tree::tests::PARSED_BYTES;
    use crate::route::selection::Selection;
    use crate::testing::MessageBuilder;

    fn record(value: &str) -> Arc<Delivery> {
        MessageBuilder::new("events").payload(value).build(()).record
    }

    fn field(path: &str, value: &str) -> Condition {
        Condition::Field(path.into(), vec![value.into()])
    }

    #[test]
    fn record_is_parsed_once_for_all_conditions_near_misses_and_selections() {
        let value =
            format!(r#"{{"meta": {{"type": "other"}}, "text": "{}"}}"#, "x".repeat(100_000));
        let record = record(&value);

        for number in 0..40 {
            for path in ["meta.type".to_owned(), format!("field-{number}")] {
                let condition = field(&path, &format!("type-{number}"));
                assert_eq!(condition.holds(&record), Ok(false));
                assert!(!nearly_holds(&condition, &record));
                assert!(!Selection(vec![vec![condition]]).selects(&record));
            }
        }
        assert_eq!(field("meta.type", "other").holds(&record), Ok(true));
        assert_eq!(PARSED_BYTES.get() / value.len(), 1);
    }

    #[test]
    fn field_of_a_value_that_is_not_json_is_an_error() {
        for value in ["", "text", r#"{"type": "a""#, r#"{"type": "a"} 1"#, "[1,", "\0\0\0\0\x01a"] {
            assert!(field("type", "a").holds(&record(value)).is_err(), "{value}");
        }
        for value in ["7", "null", r#""a""#, r#"[{"type": "a"}]"#] {
            assert_eq!(field("type", "a").holds(&record(value)), Ok(false), "{value}");
        }
    }
}
