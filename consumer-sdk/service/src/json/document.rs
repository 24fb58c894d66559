//! The value of a record, as conditions examine it.

use serde_json::value::RawValue;
use tenure_sdk::source::Record;

use super::json_parts;
use super::tree::{Content, Tree};

pub(crate) struct Document {
    /// Without a prefix. It is empty for a tombstone.
    pub(crate) whole: Tree,
    /// The payload if `whole` is an envelope, or why the value is not JSON.
    payload: Result<Option<Tree>, String>,
}

impl Document {
    pub(crate) fn of(record: &Record) -> Self {
        let value = record.value.as_ref().map(|value| value.to_bytes()).unwrap_or_default();
        let (json, payload) = match json_parts(&value) {
            Ok(parts) => parts,
            Err(cause) => return Self { whole: Tree::new(""), payload: Err(cause.into()) },
        };

        let whole = Tree::new(value.slice_ref(json));
        let payload = match payload {
            Some(payload) => Ok(Some(Tree::new(payload.json))),
            None if record.value.is_some() && matches!(whole.content(), Content::Other) => {
                let checked = serde_json::from_slice::<&RawValue>(json);
                checked.map(|_| None).map_err(|error| error.to_string())
            }
            None => Ok(None),
        };
        Self { whole, payload }
    }

    /// The field at `path`, whose parts are separated by dots. Fails for a value that is not JSON.
    pub(crate) fn field(&self, path: &str) -> Result<Option<&Tree>, String> {
        let root = self.payload.as_ref().map_err(String::clone)?.as_ref().unwrap_or(&self.whole);
        Ok(path.split('.').try_fold(root, Tree::member))
    }
}
