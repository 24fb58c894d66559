//! Authentication: the names in certificates, and the credentials of clients.
//!
//! A certificate names its holder in a URI subject alternative name, see [`CertificateName`]. [`Credentials`] are the
//! files of a client; [`Connector`] makes encrypted connections with them. The coordinator handles authorization.

mod channel;
mod connector;
mod credentials;
mod files;
mod name;
mod provider;

pub use channel::Channel;
pub use connector::{Connector, Line};
pub use credentials::Credentials;
pub use files::{
    FileError, KeyPair, expires_at, fingerprint, hosts, read_authorities, read_certificates,
    read_key_pair, read_secret,
};
pub use name::{CertificateName, Holder};
pub use provider::{MissingProvider, crypto_provider};
