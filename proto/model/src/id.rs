//! Names that people and processes give.

use crate::limits::NAME_BYTES_MAX;

/// What is wrong with a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("{what} is empty: give it a name of 1 to {NAME_BYTES_MAX} bytes")]
    Empty {
        /// Kind of name.
        what: &'static str,
    },
    /// The name is longer than [`NAME_BYTES_MAX`].
    #[error("{what} has {size_bytes} bytes, at most {NAME_BYTES_MAX} are allowed")]
    TooLong {
        /// Kind of name.
        what: &'static str,
        /// Length found, in bytes.
        size_bytes: usize,
    },
    /// The name has a character outside `A-Z a-z 0-9 . _ - :`.
    #[error(
        "{what} has the character {found:?} at byte {at}: use letters, digits, '.', '_', '-' and ':'"
    )]
    Character {
        /// Kind of name.
        what: &'static str,
        /// The offending character.
        found: char,
        /// Its byte position.
        at: usize,
    },
}

/// The kind of name that may contain a `/`.
const LABEL: &str = "label";

pub(crate) fn check_name(what: &'static str, text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty { what });
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { what, size_bytes: text.len() });
    }
    let odd = text
        .char_indices()
        .filter(|(_, c)| !(what == LABEL && *c == '/'))
        .find(|(_, c)| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | ':')));
    match odd {
        Some((at, found)) => Err(NameError::Character { what, found, at }),
        None => Ok(()),
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $what:expr) => {
        $(#[$doc])*
        ///
        /// 1 to 249 bytes of ASCII letters, digits, `.`, `_`, `-` and `:`. Cheap to clone.
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(std::sync::Arc<str>);

        impl $type {
            /// Checks `text` and makes a name of it.
            ///
            /// # Errors
            ///
            /// [`NameError`](crate::NameError) when it is empty, too long or has an invalid character.
            pub fn new(text: &str) -> Result<Self, $crate::id::NameError> {
                $crate::id::check_name($what, text)?;
                Ok(Self(text.into()))
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $crate::name_table::write(&self.0, serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $crate::name_table::read($what, deserializer).map(Self)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl TryFrom<&str> for $type {
            type Error = $crate::id::NameError;
            fn try_from(text: &str) -> Result<Self, $crate::id::NameError> {
                Self::new(text)
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::id::NameError;
            fn from_str(text: &str) -> Result<Self, $crate::id::NameError> {
                Self::new(text)
            }
        }
    };
}
pub(crate) use name;

name!(
    /// Name of a group: consumers that share topics.
    GroupId,
    "group"
);
name!(
    /// Name of one running consumer, picked by the SDK; never used twice.
    MemberId,
    "member"
);
name!(
    /// Name that makes a member static: it survives the process.
    InstanceId,
    "instance id"
);
name!(
    /// Name of a label of a member, such as `rack`.
    ///
    /// Unlike other names it may also contain `/`, as in `topology.kubernetes.io/zone`.
    LabelName,
    LABEL
);
name!(
    /// Name of one request of an operator. The same id is the same request.
    RequestId,
    "request id"
);

impl RequestId {
    /// Separates the ID from the part number, in a request that is split across several messages.
    pub const PART: &str = ".part";

    /// The ID without its part number.
    #[must_use]
    pub fn whole(&self) -> &str {
        let part = self.as_str().rsplit_once(Self::PART);
        part.filter(|(_, part)| part.parse::<usize>().is_ok())
            .map_or(self.as_str(), |(whole, _)| whole)
    }
}
