//! Connections as they come in: encrypted, and with the certificate of the other end.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use rustls::crypto::ring;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tenure_identity::{
    CertificateName, FileError, Holder, KeyPair, Line, expires_at, fingerprint, read_authorities,
    read_key_pair,
};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;

use super::identity::Connection;
use super::identity::{Caller, Proof};
use super::permissions::Refusal;
use super::{Access, Current, Files};
use crate::net::admission::Admitted;

/// How long a client may take to prove itself.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(5);

/// First byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// Which of a node's ports a connection came in at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Clients,
    Nodes,
}

/// Loads the TLS files into `current`, unless they do not fit each other.
pub(super) fn load(
    current: &mut Current,
    files: &Files,
    cluster: &str,
    node: u64,
) -> Result<(), FileError> {
    let of = |path: &std::path::Path, problem: String| FileError { path: path.to_owned(), problem };
    let authorities = Arc::new(read_authorities(&files.authority)?);
    let pair = read_key_pair(&files.certificate, &files.key)?;
    let expires_at = expires_at(&pair.chain[0]);
    let wanted = CertificateName { cluster: cluster.to_owned(), holder: Holder::Node(node) };
    match CertificateName::of(&pair.chain[0]) {
        Some(name) if name == wanted => {}
        name => {
            let name = name.map_or_else(|| "nobody".to_owned(), |name| name.to_string());
            return Err(of(
                &files.certificate,
                format!("the certificate is for {name}, this node is {wanted}"),
            ));
        }
    }
    let config = |port| {
        let config = server_config(port, Arc::clone(&authorities), &pair);
        config.map(Arc::new).map_err(|problem| of(&files.certificate, problem))
    };
    current.tls = Some((config(Port::Clients)?, config(Port::Nodes)?));
    current.expires_at = expires_at;
    Ok(())
}

fn server_config(
    port: Port,
    authorities: Arc<RootCertStore>,
    pair: &KeyPair,
) -> Result<ServerConfig, String> {
    #[allow(deprecated, reason = "rustls deprecates ring from 0.23.48 on")]
    let provider = Arc::new(ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(authorities, Arc::clone(&provider));
    let verifier = match port {
        // Who has no certificate may have a token.
        Port::Clients => verifier.allow_unauthenticated(),
        Port::Nodes => verifier,
    };
    let verifier = verifier.build().map_err(|error| error.to_string())?;
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(verifier)
        .with_single_cert(pair.chain.clone(), pair.key.clone_key());
    let mut config = config.map_err(|error| error.to_string())?;
    config.alpn_protocols = match port {
        // Health checks and scripts often offer only the second.
        Port::Clients => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        Port::Nodes => vec![b"h2".to_vec()],
    };
    // A session that was taken up again would not show its certificate, which may have ended.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

impl Access {
    /// Clients as they come in.
    pub(crate) fn clients<I>(&self, incoming: I) -> BoxStream<'static, io::Result<Accepted>>
    where
        I: Stream<Item = io::Result<Admitted>> + Send + 'static,
    {
        self.accept(incoming, Port::Clients)
    }

    /// Other nodes as they come in.
    pub(crate) fn nodes<I>(&self, incoming: I) -> BoxStream<'static, io::Result<Accepted>>
    where
        I: Stream<Item = io::Result<Admitted>> + Send + 'static,
    {
        self.accept(incoming, Port::Nodes)
    }

    fn accept<I>(&self, incoming: I, port: Port) -> BoxStream<'static, io::Result<Accepted>>
    where
        I: Stream<Item = io::Result<Admitted>> + Send + 'static,
    {
        let access = self.clone();
        if self.0.files.is_none() {
            let plain = move |admitted: Admitted| {
                let address = admitted.peer_address();
                in_plain_text(
                    admitted,
                    Caller::new(Some(access.clone()), address, Proof::PlainText),
                )
            };
            return incoming.map(move |accepted| accepted.map(&plain)).boxed();
        }
        // Each client proves itself on its own time.
        let (proven, accepted) = mpsc::channel(64);
        tokio::spawn(async move {
            let mut incoming = pin!(incoming);
            loop {
                let next = tokio::select! {
                    next = incoming.next() => next,
                    () = proven.closed() => return,
                };
                let (access, proven) = (access.clone(), proven.clone());
                match next {
                    None => return,
                    Some(Err(error)) => drop(proven.send(Err(error)).await),
                    Some(Ok(stream)) => drop(tokio::spawn(async move {
                        if let Some(accepted) = access.prove(stream, port).await {
                            // The node may be stopping.
                            drop(proven.send(Ok(accepted)).await);
                        }
                    })),
                }
            }
        });
        ReceiverStream::new(accepted).boxed()
    }

    /// Lets the other end prove who it is; nothing where its connection is of no use.
    async fn prove(&self, admitted: Admitted, port: Port) -> Option<Accepted> {
        let address = admitted.peer_address();
        match timeout(HANDSHAKE_WAIT, self.handshake(admitted, address, port)).await {
            Ok(Ok(accepted)) => {
                let caller = &accepted.as_ref()?.caller().0;
                self.0.callers.lock().push(Arc::downgrade(caller));
                // The table may have changed before this connection was in the list of those that are ended then.
                let is_certified = matches!(caller.proof, Proof::Certificate { .. });
                let has_changed = is_certified && !caller.is_unchanged(&self.current().table);
                accepted.filter(|_| !has_changed)
            }
            Ok(Err(problem)) => {
                let port = match port {
                    Port::Clients => "connect",
                    Port::Nodes => "connect as a node",
                };
                self.0.audit.refused("unknown", address, port, None, &problem);
                None
            }
            Err(_elapsed) => None,
        }
    }

    async fn handshake(
        &self,
        admitted: Admitted,
        address: Option<SocketAddr>,
        port: Port,
    ) -> Result<Option<Accepted>, String> {
        let mut first = [0];
        let is_there = admitted.stream.peek(&mut first).await.map_err(|error| error.to_string())?;
        if is_there == 0 {
            // So does whoever only looks whether the port is open.
            return Ok(None);
        }
        let access = Some(self.clone());
        if first[0] != TLS_HANDSHAKE {
            // A client without encryption is told so as an answer to its calls.
            return if port == Port::Clients || self.0.trusts_network {
                let caller = Caller::new(access, address, Proof::PlainText);
                Ok(Some(in_plain_text(admitted, caller)))
            } else {
                Err("a node has to speak TLS".to_owned())
            };
        }
        let current = self.current();
        let (clients, nodes) = current.tls.as_ref().ok_or("there is no certificate")?;
        let config = match port {
            Port::Clients => clients,
            Port::Nodes => nodes,
        };
        let Admitted { stream, greeting, place } = admitted;
        let accepted = TlsAcceptor::from(Arc::clone(config)).accept(stream).await;
        let stream = accepted.map_err(|error| error.to_string())?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let proof = certificate.map_or(Proof::Encrypted, |certificate| {
            let fingerprint = fingerprint(certificate);
            let proven = self.holder(CertificateName::of(certificate)).and_then(|holder| {
                let identity = current.table.of_certificate(&holder, &fingerprint)?;
                Ok((holder, identity))
            });
            match proven {
                Ok((holder, identity)) => Proof::Certificate { holder, fingerprint, identity },
                Err(refusal) => Proof::Refused(refusal),
            }
        });
        match (&proof, port) {
            (Proof::Certificate { holder: Holder::Node(_), .. }, _) | (_, Port::Clients) => {}
            (Proof::Refused(refusal), Port::Nodes) => return Err(refusal.to_string()),
            (_, Port::Nodes) => return Err("the certificate is not of a node".to_owned()),
        }
        let caller = Caller::new(access, address, proof);
        // Whoever has encrypted a connection may still have nothing to say.
        Ok(Some(Connection::over(Box::new(stream), caller, Some(greeting), Some(place))))
    }

    fn holder(&self, name: Option<CertificateName>) -> Result<Holder, Refusal> {
        let cluster = &self.0.cluster;
        match name {
            Some(name) if name.cluster == *cluster => Ok(name.holder),
            Some(name) => Err(Refusal::Unidentified(format!(
                "the certificate is for {name}, this cluster is {cluster}"
            ))),
            None => Err(Refusal::Unidentified(format!(
                "the certificate has no identity: it needs the URI tenure://{cluster}/client/NAME"
            ))),
        }
    }
}

fn in_plain_text(admitted: Admitted, caller: Caller) -> Accepted {
    let Admitted { stream, greeting, place } = admitted;
    Connection::over(Box::new(stream), caller, Some(greeting), Some(place))
}

/// A connection whose other end is known.
pub(crate) type Accepted = Connection<Box<dyn Line>>;
