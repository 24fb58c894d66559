//! A proxy that ends TLS with a certificate from the company's own CA.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::crypto::ring;
use rustls::pki_types::PrivateKeyDer;
use tenure_harness::process::tenure_bin;
use tenure_identity::{Connector, Credentials};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio_rustls::TlsAcceptor;
use tonic::codegen::Service as _;
use tonic::codegen::http::Uri;

use super::secured_node::{SecuredNode, client, connect};

const HOST: &str = "127.0.0.1";

/// It runs until the test ends.
struct Ingress {
    address: String,
    authority: PathBuf,
    token: PathBuf,
}

impl Ingress {
    /// Starts a proxy whose certificate has `host` and `uris`.
    async fn start(secured: &SecuredNode, host: &str, uris: &[&str]) -> Self {
        let listener = TcpListener::bind((HOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();

        let (pem, acceptor) = issue(host, uris);
        let authority = secured.file(&format!("company-{}.pem", address.port()));
        fs::write(&authority, pem).unwrap();
        let token = secured.file("ann.token");
        fs::write(&token, "ann").unwrap();

        let connector = Connector::new(Credentials::new(secured.file("authority.pem")));
        let node = secured.node.client_address();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(relay(stream, acceptor.clone(), connector.clone(), node));
            }
        });
        Self { address: address.to_string(), authority, token }
    }

    /// Runs a command as `ann`, and returns its exit code and its error output.
    async fn tenure(&self, line: &str) -> (Option<i32>, String) {
        let mut command = Command::new(tenure_bin());
        command.args(line.split(' ')).env("TENURE_COORDINATORS", &self.address);
        command.env("TENURE_AUTHORITY", &self.authority).env("TENURE_TOKEN_FILE", &self.token);

        let output = command.output().await.unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    }
}

/// Returns the certificate of a new CA, and a server with a certificate from it.
fn issue(host: &str, uris: &[&str]) -> (String, TlsAcceptor) {
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "Company CA");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority_key = KeyPair::generate().unwrap();
    let pem = authority.self_signed(&authority_key).unwrap().pem();

    let mut server = CertificateParams::new([host.to_owned()]).unwrap();
    for &uri in uris {
        server.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
    }
    let key = KeyPair::generate().unwrap();
    let certificate = server.signed_by(&key, &Issuer::new(authority, authority_key)).unwrap();

    let secret = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let mut config =
        rustls::ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], secret)
            .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    (pem, TlsAcceptor::from(Arc::new(config)))
}

async fn relay(
    stream: TcpStream,
    acceptor: TlsAcceptor,
    mut connector: Connector,
    node: SocketAddr,
) {
    let Ok(mut front) = acceptor.accept(stream).await else { return };
    let uri: Uri = format!("http://{node}").parse().unwrap();
    let Ok(back) = connector.call(uri).await else { return };
    drop(tokio::io::copy_bidirectional(&mut front, &mut back.into_inner()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_works_through_an_ingress_and_a_member_refuses_it() {
    let secured = SecuredNode::start(&client("ann", "admin", "*"), HOST).await;
    let ingress = Ingress::start(&secured, HOST, &["spiffe://company/ingress"]).await;

    for line in ["groups", "raise-epoch-floor 100 --reason test"] {
        let (code, error) = ingress.tenure(&format!("{line} --timeout-ms 120000")).await;
        assert_eq!(code, Some(0), "{line}: {error}");
    }

    let credentials = Credentials::new(&ingress.authority).token(&ingress.token);
    let error = connect(ingress.address.clone(), Some(credentials)).await.unwrap_err();
    assert!(error.contains("names no node"), "{error}");

    let (code, error) = ingress.tenure("lock nightly --wait-ms 5000 -- true").await;
    assert!(code != Some(0) && error.contains("names no node"), "{code:?}: {error}");
    secured.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_refuses_a_server_with_the_identity_of_a_client_or_of_another_host() {
    let secured = SecuredNode::start(&client("ann", "admin", "*"), HOST).await;
    let cases: [(&str, &[&str], &str); 5] = [
        (HOST, &["tenure://test/client/bob"], "which is not a node"),
        (HOST, &["tenure://test/node/1", "tenure://test/client/bob"], "exactly one URI"),
        (HOST, &["tenure://test/client/bob/"], "exactly one URI"),
        (HOST, &["TENURE://test/client/bob"], "exactly one URI"),
        ("elsewhere.example", &[], "is for another host"),
    ];

    for (host, uris, cause) in cases {
        let ingress = Ingress::start(&secured, host, uris).await;
        let (code, error) = ingress.tenure("groups --timeout-ms 120000").await;
        assert!(code == Some(1) && error.contains(cause), "{uris:?}: {code:?}: {error}");
    }
    secured.node.stop().await;
}
