//! Certificates for servers that require TLS.

use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::SecuredKafka;

const CA_NAME: &str = "Test CA";

/// A CA, and a server and a client certificate that it signed. Keys are PKCS #8; all files are PEM.
///
/// | File | Content |
/// |---|---|
/// | `ca.pem`, `ca.key` | the CA |
/// | `other-ca.pem` | an unrelated CA |
/// | `server.pem`, `server.key` | valid for `localhost` only, so `127.0.0.1` is a wrong host name |
/// | `client.pem`, `client.key` | the common name is [`Certificates::CLIENT`] |
#[derive(Debug)]
pub struct Certificates {
    files: Vec<(String, String)>,
    issuer: Issuer<'static, KeyPair>,
}

impl Certificates {
    /// Common name of the client certificate.
    pub const CLIENT: &str = "certified";

    /// The certificates of the secured broker that test processes share, or else those of this test process.
    #[must_use]
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<Certificates> =
            LazyLock::new(|| match env::var_os(SecuredKafka::SHARED_VARIABLE) {
                Some(directory) => Certificates::read(Path::new(&directory)),
                None => Certificates::generate().expect("the parameters are valid"),
            });
        &SHARED
    }

    /// Content of one file.
    #[must_use]
    pub fn pem(&self, file: &str) -> &str {
        &self.files.iter().find(|(name, _)| name == file).expect("the file is in the table").1
    }

    /// Issues another client certificate, and returns it with its key.
    #[must_use]
    pub fn client_until(&self, expires_at: SystemTime) -> (String, String) {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, Self::CLIENT);
        parameters.not_before = rcgen::date_time_ymd(1970, 1, 1);
        parameters.not_after =
            parameters.not_before + expires_at.duration_since(UNIX_EPOCH).unwrap_or_default();

        let key = KeyPair::generate().expect("the algorithm is supported");
        let certificate =
            parameters.signed_by(&key, &self.issuer).expect("the parameters are valid");
        (certificate.pem(), key.serialize_pem())
    }

    /// Writes all files into `directory`, readable by its owner only.
    pub fn write_to(&self, directory: &Path) {
        let owner = fs::metadata(directory).expect("the directory exists");
        for (name, pem) in &self.files {
            let path = directory.join(name);
            fs::write(&path, pem).expect("the directory is writable");
            fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("the file is ours");
            chown(&path, Some(owner.uid()), None).expect("the file is ours");
        }
    }

    fn read(directory: &Path) -> Self {
        let read = |name| fs::read_to_string(directory.join(name)).expect("the file was written");
        let names = [
            "ca.pem",
            "ca.key",
            "other-ca.pem",
            "server.pem",
            "server.key",
            "client.pem",
            "client.key",
        ];

        let key = KeyPair::from_pem(&read("ca.key")).expect("the key is valid");
        let files = names.map(|name| (name.to_owned(), read(name))).into();
        Self { files, issuer: Issuer::new(authority(CA_NAME), key) }
    }

    fn generate() -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let other_ca = authority("Other CA").self_signed(&KeyPair::generate()?)?;
        let mut files = vec![
            ("ca.pem".into(), authority(CA_NAME).self_signed(&key)?.pem()),
            ("ca.key".into(), key.serialize_pem()),
            ("other-ca.pem".into(), other_ca.pem()),
        ];
        let issuer = Issuer::new(authority(CA_NAME), key);

        for (file, name) in [("server", "localhost"), ("client", Self::CLIENT)] {
            let key = KeyPair::generate()?;
            let mut parameters = CertificateParams::new([name.to_owned()])?;
            parameters.distinguished_name.push(DnType::CommonName, name);
            files.push((format!("{file}.pem"), parameters.signed_by(&key, &issuer)?.pem()));
            files.push((format!("{file}.key"), key.serialize_pem()));
        }
        Ok(Self { files, issuer })
    }
}

fn authority(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}
