//! Files with certificates and keys, all PEM.

use std::fmt::Display;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use sha2::{Digest as _, Sha256};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// A file of certificates or keys that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong, with the next step.
    pub problem: String,
}

impl FileError {
    pub(crate) fn new(path: &Path, problem: impl Display) -> Self {
        Self { path: path.to_owned(), problem: problem.to_string() }
    }
}

impl From<tenure_text::ReadError> for FileError {
    fn from(error: tenure_text::ReadError) -> Self {
        Self::new(error.path(), error.problem())
    }
}

/// A certificate, with those between it and the authority, and its key.
#[derive(Debug)]
pub struct KeyPair {
    /// The holder's own certificate first.
    pub chain: Vec<CertificateDer<'static>>,
    /// Its secret.
    pub key: PrivateKeyDer<'static>,
}

/// Reads the certificates of the trusted authorities.
///
/// # Errors
///
/// [`FileError`] when there is none in the file, or one cannot be read.
pub fn read_authorities(path: &Path) -> Result<RootCertStore, FileError> {
    let mut authorities = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        authorities.add(certificate).map_err(|error| FileError::new(path, error))?;
    }
    Ok(authorities)
}

/// Reads all certificates in a file.
///
/// # Errors
///
/// [`FileError`] when there is none in it, or one cannot be read.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    // Bundles have comments between the certificates, in any encoding.
    let text = tenure_text::read_lossy(path)?;
    let read: Result<_, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates: Vec<_> = read.map_err(|error| FileError::new(path, error))?;
    if certificates.is_empty() {
        return Err(FileError::new(path, "has no certificate: specify a PEM file"));
    }
    Ok(certificates)
}

/// Reads a certificate and its key.
///
/// # Errors
///
/// [`FileError`], also where everybody on the machine may read the key.
pub fn read_key_pair(certificate: &Path, key: &Path) -> Result<KeyPair, FileError> {
    let chain = read_certificates(certificate)?;
    let secret = read_secret(key)?;
    let read = PrivateKeyDer::from_pem_slice(secret.as_bytes());
    Ok(KeyPair { chain, key: read.map_err(|error| FileError::new(key, error))? })
}

/// Reads a key of whatever kind.
///
/// # Errors
///
/// [`FileError`], also where everybody on the machine may read it.
pub fn read_secret(path: &Path) -> Result<String, FileError> {
    let metadata = std::fs::metadata(path).map_err(|error| FileError::new(path, error))?;
    if metadata.permissions().mode() & 0o007 != 0 {
        let problem =
            "everybody on this machine may read or change this key: run `chmod 600` on it";
        return Err(FileError::new(path, problem));
    }
    Ok(tenure_text::read(path)?)
}

/// When `certificate` expires, or `None` if it cannot be parsed.
#[must_use]
pub fn expires_at(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    // The library tells the end of a certificate only to whom it is too late.
    let far_future = UnixTime::since_unix_epoch(Duration::from_secs(u64::from(u32::MAX) * 60));
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let usage = KeyUsage::client_auth();
    match certificate.verify_for_usage(&[], &[], &[], far_future, usage, None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            Some(SystemTime::UNIX_EPOCH + Duration::from_secs(not_after.as_secs()))
        }
        Ok(_) | Err(_) => None,
    }
}

/// The host names and IP addresses for which `certificate` is valid.
#[must_use]
pub fn hosts(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = x509_cert::Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some((_critical, SubjectAltName(names)))) = parsed.tbs_certificate.get() else {
        return Vec::new();
    };

    names.iter().filter_map(host).collect()
}

/// Whether `certificate` certainly has no `tenure:` URI, not even a malformed one.
pub(crate) fn has_no_identity(certificate: &CertificateDer<'_>) -> bool {
    let Ok(parsed) = x509_cert::Certificate::from_der(certificate) else { return false };
    let Ok(Some((_critical, SubjectAltName(names)))) = parsed.tbs_certificate.get() else {
        return false;
    };

    !names.iter().any(is_identity)
}

fn is_identity(name: &GeneralName) -> bool {
    let GeneralName::UniformResourceIdentifier(uri) = name else { return false };
    uri.as_str().to_ascii_lowercase().starts_with("tenure:")
}

fn host(name: &GeneralName) -> Option<String> {
    if let GeneralName::DnsName(name) = name {
        return Some(name.to_string());
    }

    let GeneralName::IpAddress(octets) = name else { return None };
    let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
    Some(v4.or(v6).ok()?.to_string())
}

/// What a certificate or a token is called in the access file.
#[must_use]
pub fn fingerprint(secret: &[u8]) -> String {
    use std::fmt::Write as _;
    Sha256::digest(secret).iter().fold("sha256:".to_owned(), |mut text, byte| {
        // Writing to a text cannot fail.
        let _written = write!(text, "{byte:02x}");
        text
    })
}
