//! A JSON text whose parts are each parsed once, when they are first needed.

use std::fmt;
use std::sync::OnceLock;

use bytes::Bytes;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// A value as it is written. It may be invalid.
pub(crate) struct Tree {
    pub(crate) text: Bytes,
    content: OnceLock<Content>,
}

/// The outermost level of a JSON text.
pub(crate) enum Content {
    /// Sorted by name. Repeated names keep their order.
    Object(Vec<(String, Tree)>),
    Array(Vec<Tree>),
    String(String),
    /// Another value, or no JSON at all.
    Other,
}

impl Tree {
    pub(crate) fn new(text: impl Into<Bytes>) -> Self {
        Self { text: text.into(), content: OnceLock::new() }
    }

    pub(crate) fn content(&self) -> &Content {
        self.content.get_or_init(|| self.parse().unwrap_or(Content::Other))
    }

    /// The last member with this name.
    pub(crate) fn member(&self, name: &str) -> Option<&Self> {
        let Content::Object(members) = self.content() else { return None };
        let end = members.partition_point(|(other, _)| other.as_str() <= name);
        members[..end].last().filter(|(found, _)| found == name).map(|(_, value)| value)
    }

    fn parse(&self) -> serde_json::Result<Content> {
        #[cfg(test)]
        tests::PARSED_BYTES.set(tests::PARSED_BYTES.get() + self.text.len());

        let part = |raw: &RawValue| Self::new(self.text.slice_ref(raw.get().as_bytes()));

        Ok(match self.text.trim_ascii_start().first() {
            Some(b'{') => {
                let mut deserializer = serde_json::Deserializer::from_slice(&self.text);
                let mut members = deserializer.deserialize_map(Members)?;
                deserializer.end()?;

                members.sort_by(|(one, _), (other, _)| one.cmp(other));
                Content::Object(members.into_iter().map(|(name, raw)| (name, part(raw))).collect())
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_slice(&self.text)?;
                Content::Array(items.into_iter().map(part).collect())
            }
            Some(b'"') => Content::String(serde_json::from_slice(&self.text)?),
            _ => Content::Other,
        })
    }
}

struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        pub(crate) static PARSED_BYTES: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn last_of_repeated_names_counts() {
        let tree = Tree::new(r#"{"b": 1, "a": 2, "\u0062": 3, "c": 4}"#);

        assert_eq!(tree.member("b").unwrap().text, "3");
        assert!(tree.member("ab").is_none());
    }
}
