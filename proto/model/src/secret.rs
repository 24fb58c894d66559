//! What a membership is proven by.

use std::fmt;

use serde::{Deserialize, Serialize};

/// SHA-256 of the secret that a process chose with its join.
///
/// The replicated state stores only the hash, so a log or snapshot cannot be used to impersonate a member. Comparisons
/// need not take constant time, because a hash does not reveal its secret.
///
/// The default matches no known secret, so no caller can authenticate as such a member.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretHash(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretHash({:02x}{:02x}…)", self.0[0], self.0[1])
    }
}
