//! What a client identifies itself with, and knows nodes by.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::ClientConfig;
use tonic::metadata::{Ascii, MetadataValue};

use crate::files::{FileError, expires_at, read_authorities, read_key_pair};

/// A node refuses longer headers with a protocol error that names no cause.
const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// The files with which a client authenticates itself and verifies the nodes.
///
/// They are read for each new connection, so a renewed certificate or token needs no restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    authority: PathBuf,
    certificate: Option<(PathBuf, PathBuf)>,
    token: Option<PathBuf>,
    pub(crate) accepts_proxies: bool,
}

impl Credentials {
    /// Trusts nodes whose certificates were issued by an authority in this PEM file.
    #[must_use]
    pub fn new(authority: impl Into<PathBuf>) -> Self {
        Self { authority: authority.into(), certificate: None, token: None, accepts_proxies: false }
    }

    /// Identifies the client by a certificate and its key, both PEM.
    #[must_use]
    pub fn certificate(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { certificate: Some((certificate.into(), key.into())), ..self }
    }

    /// Identifies the client by the token in this file.
    #[must_use]
    pub fn token(self, token: impl Into<PathBuf>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Also trusts a server whose certificate matches the host and has no Tenure identity, such as an Ingress.
    ///
    /// For operators' commands only. A member must accept grants from nothing but a node.
    #[doc(hidden)]
    #[must_use]
    pub fn accepting_proxies(self) -> Self {
        Self { accepts_proxies: true, ..self }
    }

    /// Reads the files for one more connection.
    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, FileError> {
        let failed = |error: rustls::Error| FileError::new(&self.authority, error);
        let provider = crate::provider::crypto_provider()
            .map_err(|error| FileError::new(&self.authority, error))?;
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(failed)?
            .with_root_certificates(read_authorities(&self.authority)?);
        let mut config = match &self.certificate {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let pair = read_key_pair(certificate, key)?;
                check_expiry(certificate, expires_at(&pair.chain[0]))?;
                let failed = |error| FileError::new(certificate, error);
                config.with_client_auth_cert(pair.chain, pair.key).map_err(failed)?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// Value of the header that carries the token.
    ///
    /// # Errors
    ///
    /// [`FileError`] when the file cannot be read or has no token.
    pub fn authorization(&self) -> Result<Option<MetadataValue<Ascii>>, FileError> {
        let Some(path) = &self.token else { return Ok(None) };
        let text = tenure_text::read(path)?;
        let token = text.trim();
        if token.is_empty() {
            return Err(FileError::new(path, "has no token: `tenure certs token NAME` makes one"));
        }
        if token.len() > TOKEN_BYTES_MAX {
            let problem = format!("is too long for a token: {} bytes", token.len());
            return Err(FileError::new(path, problem));
        }
        let value = MetadataValue::try_from(format!("Bearer {token}"));
        let mut value = value.map_err(|_| FileError::new(path, "is more than a token"))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

/// The node would only end the connection; here the file can be named.
fn check_expiry(certificate: &Path, expires_at: Option<SystemTime>) -> Result<(), FileError> {
    match expires_at {
        Some(end) if end <= SystemTime::now() => Err(FileError::new(
            certificate,
            "the certificate has expired: `tenure certs` makes the next one",
        )),
        Some(_) | None => Ok(()),
    }
}
