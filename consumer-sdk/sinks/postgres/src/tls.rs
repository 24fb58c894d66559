//! The TLS modes of libpq on rustls.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tenure_sdk::sink::BoxError;
use tokio_postgres::Socket;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::url::PostgresUrl;

/// How long the system's CAs are reused. Parsing them costs more than a handshake.
const SYSTEM_REUSE: Duration = Duration::from_secs(5);

/// Connector that reads the files of a URL for each connection, so that renewed certificates need no restart.
#[derive(Clone, Debug)]
pub(crate) struct Tls(pub(crate) PostgresUrl);

impl MakeTlsConnect<Socket> for Tls {
    type Stream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;
    type TlsConnect = <MakeRustlsConnect as MakeTlsConnect<Socket>>::TlsConnect;
    type Error = BoxError;

    fn make_tls_connect(&mut self, host: &str) -> Result<Self::TlsConnect, BoxError> {
        let mut connector = MakeRustlsConnect::new(self.client_config()?);
        Ok(MakeTlsConnect::<Socket>::make_tls_connect(&mut connector, host)?)
    }
}

impl Tls {
    pub(crate) fn client_config(&self) -> Result<ClientConfig, BoxError> {
        let provider = tenure_identity::crypto_provider()?;
        let verifier = Verifier {
            roots: self.roots()?,
            checks_host: self.0.get("sslmode") == Some("verify-full"),
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));

        let mut config = match self.0.get("sslcert").zip(self.0.get("sslkey")) {
            Some((chain, key)) => builder
                .with_client_auth_cert(read_certificates("sslcert", chain)?, read_key(key)?)
                .map_err(|error| format!("sslcert {chain} with sslkey {key}: {error}"))?,
            None => builder.with_no_client_auth(),
        };
        // Required for sslnegotiation=direct.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(config)
    }

    /// The trusted CAs; `None` in the modes that encrypt without verifying.
    fn roots(&self) -> Result<Option<Arc<RootCertStore>>, String> {
        if !matches!(self.0.get("sslmode"), Some("verify-ca" | "verify-full")) {
            return Ok(None);
        }
        Ok(Some(match self.0.get("sslrootcert") {
            Some(path) => store(read_certificates("sslrootcert", path)?),
            None => system_store(),
        }))
    }
}

fn system_store() -> Arc<RootCertStore> {
    static LAST: Mutex<Option<(Instant, Arc<RootCertStore>)>> = Mutex::new(None);

    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    last.take_if(|(at, _)| at.elapsed() >= SYSTEM_REUSE);
    let load = || (Instant::now(), store(rustls_native_certs::load_native_certs().certs));
    Arc::clone(&last.get_or_insert_with(load).1)
}

fn store(certificates: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    Arc::new(store)
}

fn read_certificates(parameter: &str, path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = tenure_text::read(path).map_err(|error| format!("{parameter} {error}"))?;
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) | Err(_) => Err(format!("{parameter} {path} is not a PEM certificate")),
    }
}

fn read_key(path: &str) -> Result<PrivateKeyDer<'static>, String> {
    let pem = tenure_text::read(path).map_err(|error| format!("sslkey {error}"))?;
    PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| format!("sslkey {path} is not an unencrypted PEM private key"))
}

#[derive(Debug)]
struct Verifier {
    roots: Option<Arc<RootCertStore>>,
    checks_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };

        let certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        if self.checks_host {
            verify_server_name(&certificate, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
