//! What a record must satisfy to reach a handler.

mod near_miss;
mod unselected;

use std::collections::HashMap;

use serde_json::value::RawValue;
use tenure_sdk::source::Record;

pub(super) use self::near_miss::nearly_holds;
pub(crate) use self::unselected::{Unselected, conditions_text};
use crate::json;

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
    pub(super) fn holds(&self, record: &Record) -> Result<bool, String> {
        match self {
            Self::Header(name, values) => {
                let found = header(record, name);
                Ok(values.iter().any(|value| found == Some(value)))
            }
            Self::Field(path, values) => {
                let Some(payload) = record.value.as_deref() else { return Ok(false) };
                let document: Box<RawValue> = json::document(payload)?;
                Ok(field(&document, path).is_some_and(|found| values.contains(&text(found))))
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

fn field<'v>(mut value: &'v RawValue, path: &str) -> Option<&'v RawValue> {
    for name in path.split('.') {
        value = serde_json::from_str::<HashMap<String, &RawValue>>(value.get()).ok()?.get(name)?;
    }
    Some(value)
}

/// A string without its quotes, or any other value as it is written.
fn text(value: &RawValue) -> String {
    serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned())
}
