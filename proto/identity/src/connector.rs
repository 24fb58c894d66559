//! Encrypted connections to nodes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{AlertDescription, CertificateError, Error as TlsError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;

use crate::credentials::Credentials;
use crate::files::has_no_identity;
use crate::name::{CertificateName, Holder};

/// A connection, encrypted or not.
pub trait Line: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Line for S {}

/// Makes connections for `tonic`'s endpoints, whose addresses are written `http://HOST:PORT`.
#[derive(Clone, Debug)]
pub struct Connector {
    credentials: Credentials,
    /// Name of the cluster that the node must be of; nothing: any that the authority signs for.
    cluster: Option<String>,
    takes_plain_text: bool,
}

impl Connector {
    /// Connections to nodes, as the files of `credentials` are at that moment.
    #[must_use]
    pub const fn new(credentials: Credentials) -> Self {
        Self { credentials, cluster: None, takes_plain_text: false }
    }

    /// Only nodes of `cluster`.
    #[must_use]
    pub fn of_cluster(self, cluster: &str) -> Self {
        Self { cluster: Some(cluster.to_owned()), ..self }
    }

    /// Sets whether to fall back to plaintext if a node does not support TLS, for a cluster that is migrating to TLS.
    #[must_use]
    pub fn or_plain_text(self, allowed: bool) -> Self {
        Self { takes_plain_text: allowed, ..self }
    }

    async fn connect(&self, uri: &Uri) -> io::Result<Box<dyn Line>> {
        let host = uri.host().unwrap_or_default();
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = uri.port_u16().ok_or(io::ErrorKind::InvalidInput)?;
        let open = async || {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            Ok::<_, io::Error>(stream)
        };
        let config = self.credentials.config().map_err(unauthenticated)?;
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = match TlsConnector::from(config).connect(name, open().await?).await {
            Ok(stream) => stream,
            Err(error) if self.takes_plain_text && speaks_no_tls(&error) => {
                return Ok(Box::new(open().await?));
            }
            Err(error) => return Err(explained(host, error)),
        };
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        self.check(host, certificate)?;
        Ok(Box::new(stream))
    }

    /// A client's certificate does not make a node of its holder.
    fn check(&self, host: &str, certificate: Option<&CertificateDer<'_>>) -> io::Result<()> {
        let problem = match certificate.and_then(CertificateName::of) {
            Some(CertificateName { cluster, holder: Holder::Node(_) }) => match &self.cluster {
                Some(own) if *own != cluster => {
                    format!("is of the cluster {cluster}, not of {own}")
                }
                Some(_) | None => return Ok(()),
            },
            Some(name) => format!("is for {name}, which is not a node"),
            // It has several identities or a malformed one, so it may belong to a client.
            None if !certificate.is_some_and(has_no_identity) => {
                "names no node: it needs exactly one URI tenure://CLUSTER/node/ID".to_owned()
            }
            // A proxy has ended TLS. The handshake has verified its issuer and its host.
            None if self.credentials.accepts_proxies => return Ok(()),
            None => "names no node: it needs the URI tenure://CLUSTER/node/ID; members and nodes cannot \
                     connect through a proxy that ends TLS"
                .to_owned(),
        };
        Err(unauthenticated(format!("the certificate of {host} {problem}")))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Line>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect(&uri).await.map(TokioIo::new) })
    }
}

/// Certificate failures have the kind `InvalidData`, like those of the TLS library. It sets them apart from network faults.
fn unauthenticated(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

/// What the library says, if the error is one of encryption.
fn tls_error(error: &io::Error) -> Option<&TlsError> {
    error.get_ref()?.downcast_ref()
}

/// Whether the other end answered with something else, or nothing.
fn speaks_no_tls(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(TlsError::InvalidMessage(_)))
        || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// The error with the next step.
#[allow(clippy::wildcard_enum_match_arm, reason = "errors of another crate, which may grow")]
fn explained(host: &str, error: io::Error) -> io::Error {
    let text = match tls_error(&error) {
        Some(TlsError::InvalidCertificate(problem)) => match problem {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                format!("the certificate of {host} has expired: the node needs a new one")
            }
            CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
                "the certificate of {host} was issued by an authority that this client does not trust: specify that \
                 authority's certificate, or check the address"
            ),
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!("the certificate of {host} is for another host: use a name that is in it")
            }
            problem => format!("the certificate of {host} is refused: {problem}"),
        },
        Some(TlsError::AlertReceived(alert)) => refused_by_node(host, *alert),
        _ if speaks_no_tls(&error) => {
            format!(
                "{host} does not use TLS on this port: omit the certificates, or check the address"
            )
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

fn refused_by_node(host: &str, alert: AlertDescription) -> String {
    format!("{host} refuses this client's certificate: {alert:?}")
}
