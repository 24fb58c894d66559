//! What this process proves its memberships by.

use std::fmt;
use std::sync::{Arc, LazyLock};

/// Random bytes that authenticate a member's joins and other calls. They are never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<[u8]>);

impl Secret {
    /// The secret that all sessions and clients of this process share. It is generated on first use.
    #[must_use]
    pub fn of_this_process() -> Self {
        static SECRET: LazyLock<Secret> = LazyLock::new(|| Secret::new(rand::random()));
        SECRET.clone()
    }

    /// A secret of the caller's choice.
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes.into())
    }

    /// The bytes, for calls that are made by hand.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_vec()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
