//! Signed grant tokens.
//!
//! A token certifies that a coordinator granted one resource under one epoch to one member. The coordinator signs it,
//! the member sends it, and a receiving service verifies it offline with the coordinator's public key. If a service
//! requires a token to raise a fence, a caller cannot fence the owner with an epoch that was never granted.
//!
//! A token does not prove that its grant is current; the fence refuses an older epoch. Tokens expire, and the
//! coordinator renews them in time. A receiver allows its clock to differ from the signer's by [`CLOCK_ERROR_MAX`].
//!
//! | Part | Form |
//! |---|---|
//! | token | `BODY.SIGNATURE`, both URL-safe base64 without padding, at most [`TOKEN_BYTES_MAX`] |
//! | body | lines: `tenure-grant-1`, key id, cluster, resource, epoch, member, issued at, ends at (both Unix ms) |
//! | signature | Ed25519 over the body's bytes |

#![warn(missing_docs)]

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::{Signature, Signer as _};
use tenure_model::{Epoch, MemberId};

/// The maximum size of a token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 4096;

/// The default tolerance between the clocks of a receiver and the coordinator. A token is accepted for this long after
/// it expires.
pub const CLOCK_ERROR_MAX: Duration = Duration::from_secs(300);

/// Most keys that a key file has.
pub const KEYS_MAX: usize = 8;

/// First line of a body: its form and version.
const FORM: &str = "tenure-grant-1";

/// First word of a key file.
const KEY_FORM: &str = "tenure-signing-key-1";

/// First word of a public key's text.
const PUBLIC_FORM: &str = "ed25519:";

/// The content of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Cluster whose coordinator granted.
    pub cluster: String,
    /// Name of the fence: `group/topic id/partition`.
    pub resource: String,
    /// Epoch of the grant.
    pub epoch: Epoch,
    /// Holder.
    pub member: MemberId,
    /// When it was signed, in milliseconds since 1970 by the signer's clock. For audit; compared with nothing.
    pub issued_at_unix_ms: u64,
    /// When it expires, in milliseconds since 1970 by the signer's clock.
    pub ends_at_unix_ms: u64,
}

/// Names a key: the first eight bytes of the public key, in hexadecimal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(String);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An invalid key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Not a key file's text.
    #[error(
        "not a signing key: expected lines of `tenure-signing-key-1` and 32 bytes in URL-safe base64, at most {KEYS_MAX}"
    )]
    Signing,
    /// Not a public key's text.
    #[error("not a public key: expected `ed25519:` and 32 bytes in URL-safe base64")]
    Public,
}

/// Private key of a coordinator.
pub struct SigningKey {
    key: ed25519_dalek::SigningKey,
    id: KeyId,
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl SigningKey {
    /// Creates a key from 32 bytes, which must be cryptographically random.
    #[must_use]
    pub fn from_secret(secret: &[u8; 32]) -> Self {
        let key = ed25519_dalek::SigningKey::from_bytes(secret);
        let id = key_id(&key.verifying_key());
        Self { key, id }
    }

    /// Reads the text of a key file: the first key signs, and receivers trust all of them.
    ///
    /// # Errors
    ///
    /// [`KeyError::Signing`], also where there is no key.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, KeyError> {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let keys: Vec<Self> =
            lines.take(KEYS_MAX + 1).map(Self::parse).collect::<Result<_, _>>()?;
        if (1..=KEYS_MAX).contains(&keys.len()) { Ok(keys) } else { Err(KeyError::Signing) }
    }

    /// Reads one line of a key file.
    ///
    /// # Errors
    ///
    /// [`KeyError::Signing`] if the line is not a key.
    pub fn parse(line: &str) -> Result<Self, KeyError> {
        let secret = line.trim().strip_prefix(KEY_FORM).ok_or(KeyError::Signing)?;
        let secret = bytes_32(secret.trim()).ok_or(KeyError::Signing)?;
        Ok(Self::from_secret(&secret))
    }

    /// The key's line in a key file. Secret.
    #[must_use]
    pub fn to_file_text(&self) -> String {
        format!("{KEY_FORM} {}\n", URL_SAFE_NO_PAD.encode(self.key.to_bytes()))
    }

    /// Names the key in tokens and logs.
    #[must_use]
    pub const fn id(&self) -> &KeyId {
        &self.id
    }

    /// What receivers verify with.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey { key: self.key.verifying_key(), id: self.id.clone() }
    }

    /// Signs a grant. The same claims give the same token.
    #[must_use]
    pub fn sign(&self, claims: &Claims) -> String {
        let Claims { cluster, resource, epoch, member, issued_at_unix_ms, ends_at_unix_ms } =
            claims;
        let epoch = epoch.get();
        let body = format!(
            "{FORM}\n{}\n{cluster}\n{resource}\n{epoch}\n{member}\n{issued_at_unix_ms}\n{ends_at_unix_ms}",
            self.id
        );
        let signature = self.key.sign(body.as_bytes());
        format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(&body),
            URL_SAFE_NO_PAD.encode(signature.to_bytes())
        )
    }
}

/// Public key of a coordinator. Its text is `ed25519:` and 43 characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    key: ed25519_dalek::VerifyingKey,
    id: KeyId,
}

impl PublicKey {
    /// Reads a public key's text.
    ///
    /// # Errors
    ///
    /// [`KeyError::Public`].
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let bytes = text.trim().strip_prefix(PUBLIC_FORM).and_then(bytes_32);
        let key = ed25519_dalek::VerifyingKey::from_bytes(&bytes.ok_or(KeyError::Public)?);
        let key = key.map_err(|_damaged| KeyError::Public)?;
        Ok(Self { id: key_id(&key), key })
    }

    /// Names the key in tokens and logs.
    #[must_use]
    pub const fn id(&self) -> &KeyId {
        &self.id
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PUBLIC_FORM}{}", URL_SAFE_NO_PAD.encode(self.key.as_bytes()))
    }
}

/// Why a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// Not of the form of a token.
    #[error("the token is malformed")]
    Malformed,
    /// Signed with a key that the receiver does not know.
    #[error("the token is signed with a key that is not known here")]
    UnknownKey,
    /// The signature does not fit the body.
    #[error("the token's signature does not fit")]
    Forged,
    /// The token was signed for another cluster, resource or epoch.
    #[error("the token is for another {what}")]
    Foreign {
        /// What differs.
        what: &'static str,
    },
    /// The token has expired.
    #[error(
        "the token ended {} s ago by the clock here: send the newest one of the grant, and compare the clocks",
        .ago.as_secs()
    )]
    Ended {
        /// The time since it expired.
        ago: Duration,
    },
}

/// The public keys that a receiver trusts: one for each coordinator node, and the next one while keys are changed.
/// Clones share them.
#[derive(Clone, Debug)]
pub struct KeyRing {
    keys: Arc<RwLock<Vec<PublicKey>>>,
    cluster: Option<String>,
    clock_error_max: Duration,
}

impl KeyRing {
    /// Ring of some keys.
    #[must_use]
    pub fn new(keys: Vec<PublicKey>) -> Self {
        let keys = Arc::new(RwLock::new(keys));
        Self { keys, cluster: None, clock_error_max: CLOCK_ERROR_MAX }
    }

    /// Replaces the trusted keys in all clones, so that keys can be rotated without restarting the receiver.
    pub fn replace(&self, keys: Vec<PublicKey>) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
    }

    /// Trusts tokens of one cluster only.
    #[must_use]
    pub fn of_cluster(mut self, cluster: impl Into<String>) -> Self {
        self.cluster = Some(cluster.into());
        self
    }

    /// Sets the tolerated clock difference. Default [`CLOCK_ERROR_MAX`].
    #[must_use]
    pub const fn clock_error_max(mut self, most: Duration) -> Self {
        self.clock_error_max = most;
        self
    }

    /// Verifies a token that came with a resource and an epoch, now.
    ///
    /// # Errors
    ///
    /// [`TokenError`].
    pub fn verify(&self, token: &str, resource: &str, epoch: Epoch) -> Result<Claims, TokenError> {
        self.verify_at(token, resource, epoch, SystemTime::now())
    }

    /// As [`KeyRing::verify`], by another clock.
    ///
    /// # Errors
    ///
    /// [`TokenError`].
    fn verify_at(
        &self,
        token: &str,
        resource: &str,
        epoch: Epoch,
        now: SystemTime,
    ) -> Result<Claims, TokenError> {
        let claims = self.open(token)?;
        let cluster_differs = self.cluster.as_ref().is_some_and(|known| *known != claims.cluster);
        let foreign = [
            (cluster_differs, "cluster"),
            (claims.resource != resource, "resource"),
            (claims.epoch != epoch, "epoch"),
        ];
        match foreign.into_iter().find(|(differs, _)| *differs) {
            Some((_, what)) => Err(TokenError::Foreign { what }),
            None => {
                // A clock of before 1970 ends nothing.
                let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                let end = Duration::from_millis(claims.ends_at_unix_ms);
                match now.checked_sub(end) {
                    Some(ago) if ago >= self.clock_error_max => Err(TokenError::Ended { ago }),
                    Some(_) | None => Ok(claims),
                }
            }
        }
    }

    /// Verifies the signature and reads the body.
    fn open(&self, token: &str) -> Result<Claims, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        let (body, signature) = token.split_once('.').ok_or(TokenError::Malformed)?;
        let decode = |text| URL_SAFE_NO_PAD.decode(text).map_err(|_damaged| TokenError::Malformed);
        let (body, signature) = (decode(body)?, decode(signature)?);
        let body = std::str::from_utf8(&body).map_err(|_damaged| TokenError::Malformed)?;
        let signature =
            Signature::from_slice(&signature).map_err(|_damaged| TokenError::Malformed)?;
        let parts: Vec<&str> = body.split('\n').collect();
        let [FORM, key_id, cluster, resource, epoch, member, issued_at, ends_at] = parts[..] else {
            return Err(TokenError::Malformed);
        };
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let key = keys.iter().find(|key| key.id.0 == key_id).ok_or(TokenError::UnknownKey)?.key;
        drop(keys);
        key.verify_strict(body.as_bytes(), &signature).map_err(|_differs| TokenError::Forged)?;
        let time = |text: &str| text.parse().map_err(|_damaged| TokenError::Malformed);
        let epoch = epoch.parse().ok().and_then(|value| Epoch::new(value).ok());
        Ok(Claims {
            cluster: cluster.to_owned(),
            resource: resource.to_owned(),
            epoch: epoch.ok_or(TokenError::Malformed)?,
            member: MemberId::new(member).map_err(|_damaged| TokenError::Malformed)?,
            issued_at_unix_ms: time(issued_at)?,
            ends_at_unix_ms: time(ends_at)?,
        })
    }
}

fn key_id(key: &ed25519_dalek::VerifyingKey) -> KeyId {
    KeyId(key.as_bytes()[..8].iter().map(|byte| format!("{byte:02x}")).collect())
}

fn bytes_32(text: &str) -> Option<[u8; 32]> {
    URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Claims {
        Claims {
            cluster: "tenure".into(),
            resource: "billing/AAAAAAAAAAAAAAAAAAAAAA/3".into(),
            epoch: Epoch::new(7).unwrap(),
            member: MemberId::new("ann").unwrap(),
            issued_at_unix_ms: 1_700_000_000_000,
            ends_at_unix_ms: 1_700_086_400_000,
        }
    }

    /// So many seconds after the token of [`claims`] ended.
    fn after_end(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_086_400 + seconds)
    }

    fn key(secret: u8) -> SigningKey {
        SigningKey::from_secret(&[secret; 32])
    }

    fn verify(ring: &KeyRing, token: &str, epoch: u64) -> Result<Claims, TokenError> {
        ring.verify_at(token, &claims().resource, Epoch::new(epoch).unwrap(), after_end(0))
    }

    #[test]
    fn ended_token_is_refused_once_no_clock_can_be_blamed() {
        let ring = KeyRing::new(vec![key(1).public()]);
        let token = key(1).sign(&claims());
        let at = |seconds| {
            let Claims { resource, epoch, .. } = claims();
            ring.verify_at(&token, &resource, epoch, after_end(seconds))
        };
        assert_eq!(at(299), Ok(claims()));
        let refused = at(300).unwrap_err();
        assert_eq!(refused, TokenError::Ended { ago: CLOCK_ERROR_MAX });
        assert!(refused.to_string().contains("ended 300 s ago"), "{refused}");
    }

    #[test]
    fn ring_whose_keys_are_replaced_believes_the_new_ones_in_all_clones() {
        let ring = KeyRing::new(vec![key(1).public()]);
        let clone = ring.clone();
        ring.replace(vec![key(2).public()]);
        assert_eq!(verify(&clone, &key(2).sign(&claims()), 7), Ok(claims()));
        assert_eq!(verify(&clone, &key(1).sign(&claims()), 7), Err(TokenError::UnknownKey));
    }

    #[test]
    fn token_is_believed_for_its_own_resource_and_epoch_alone() {
        let ring = KeyRing::new(vec![key(2).public(), key(1).public()]);
        let token = key(1).sign(&claims());
        assert_eq!(verify(&ring, &token, 7), Ok(claims()));
        assert_eq!(verify(&ring, &token, 8), Err(TokenError::Foreign { what: "epoch" }));
        let elsewhere = "billing/AAAAAAAAAAAAAAAAAAAAAA/4";
        let other = ring.verify_at(&token, elsewhere, claims().epoch, after_end(0));
        assert_eq!(other, Err(TokenError::Foreign { what: "resource" }));
        let elsewhere = ring.of_cluster("staging");
        assert_eq!(verify(&elsewhere, &token, 7), Err(TokenError::Foreign { what: "cluster" }));
    }

    #[test]
    fn changed_body_and_unknown_key_are_refused() {
        let ring = KeyRing::new(vec![key(1).public()]);
        assert_eq!(verify(&ring, &key(2).sign(&claims()), 7), Err(TokenError::UnknownKey));
        let token = key(1).sign(&claims());
        let (body, signature) = token.split_once('.').unwrap();
        let body = String::from_utf8(URL_SAFE_NO_PAD.decode(body).unwrap()).unwrap();
        let raised = URL_SAFE_NO_PAD.encode(body.replace("\n7\n", "\n8\n"));
        let forged = format!("{raised}.{signature}");
        assert_eq!(verify(&ring, &forged, 8), Err(TokenError::Forged));
        for malformed in ["", ".", "a.b", "no dot", &"a".repeat(TOKEN_BYTES_MAX + 1)] {
            assert_eq!(verify(&ring, malformed, 7), Err(TokenError::Malformed), "{malformed}");
        }
    }

    #[test]
    fn keys_survive_their_text() {
        let text = format!("{}\n{}", key(3).to_file_text(), key(4).to_file_text());
        let kept = SigningKey::parse_file(&text).unwrap();
        let kept: Vec<PublicKey> = kept.iter().map(SigningKey::public).collect();
        assert_eq!(kept, [key(3).public(), key(4).public()]);
        assert_eq!(PublicKey::parse(&key(3).public().to_string()), Ok(key(3).public()));
        assert_eq!(PublicKey::parse("ed25519:AA"), Err(KeyError::Public));
        let too_many = key(3).to_file_text().repeat(KEYS_MAX + 1);
        for text in ["ed25519:AA", "", "\n", &too_many, &format!("{text}x")] {
            assert_eq!(SigningKey::parse_file(text).unwrap_err(), KeyError::Signing, "{text}");
        }
        assert!(!format!("{:?}", key(3)).contains(key(3).to_file_text().trim()));
    }
}
