//! Certificates that are not good enough, and rights that end while they are used.

use std::net::SocketAddr;
use std::sync::Arc;

use rustls::crypto::ring;
use tenure_coordinator::{Node, NodeSettings};
use tenure_harness::wait::{TIMEOUT, eventually_async};
use tenure_identity::{Channel, Connector, read_authorities, read_key_pair};
use tenure_proto::raft::Packet;
use tenure_proto::raft::raft_client::RaftClient;
use tenure_proto::{Rpc, v1};
use tenure_sdk::session::Credentials;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use super::secured_node::{SecuredNode, call, client};

const STATUS: &str = "/tenure.v1.Cluster/Status";

/// Asks node 1 who it is, in the name of node `from`.
pub(crate) async fn ask_as_node(
    address: SocketAddr,
    credentials: Option<Credentials>,
    cluster: &str,
    from: u64,
) -> Result<(), Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = match credentials {
        None => endpoint.connect_lazy(),
        Some(credentials) => endpoint.connect_with_connector_lazy(Connector::new(credentials)),
    };
    let (cluster, body) = (cluster.to_owned(), vec![].into());
    let packet = Packet { format: 1, cluster, from, to: 1, body, ..Packet::default() };
    let asked = timeout(TIMEOUT, async { RaftClient::new(channel).identify(packet).await });
    asked.await.unwrap().map(|_answer| ())
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_others_open_nothing() {
    let access = client("ann", "admin", "*")
        + &client("old", "admin", "*")
        + "[[client]]\nname = \"billing\"\nrole = \"member\"\ngroups = [\"*\"]\n";
    let secured = SecuredNode::start(&access, "127.0.0.1").await;
    for arguments in
        [&["client", "ann"][..], &["client", "unlisted"], &["node", "2", "--host", "a"]]
    {
        secured.certs(arguments);
    }
    secured.certs(&["client", "old", "--days", "0"]);
    let ann = secured.connect(Some(secured.certificate("ann"))).await.unwrap();
    assert_eq!(call(&ann, STATUS, vec![]).await, Ok(()), "a good one works");

    let unlisted = secured.connect(Some(secured.certificate("unlisted"))).await.unwrap();
    let error = call(&unlisted, STATUS, vec![]).await.unwrap_err();
    assert!(error.message.contains("client/unlisted is not in the access file"), "{error:?}");
    let expired = secured.connect(Some(secured.certificate("old"))).await.unwrap_err();
    assert!(expired.contains("old.pem: the certificate has expired"), "{expired}");
    // The last second of a certificate counts.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    let alert = refused_by_server(&secured, "old").await;
    assert!(alert.contains("CertificateExpired"), "{alert}");

    // The raft port is for nodes, each in its own name.
    let raft = secured.node.raft_address();
    for credentials in [None, Some(secured.certificate("ann"))] {
        let error = ask_as_node(raft, credentials, "test", 2).await.unwrap_err();
        // How the client finds the connection closed depends on how far it was.
        let is_closed = matches!(error.code(), Code::Unavailable | Code::Unknown | Code::Cancelled);
        assert!(is_closed, "no node answers: {error}");
    }
    let node = || Some(secured.certificate("node-2"));
    let error = ask_as_node(raft, node(), "test", 3).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied, "{error}");
    ask_as_node(raft, node(), "test", 2).await.expect("a node may speak in its own name");

    // Another authority: neither side believes the other.
    std::fs::remove_file(secured.file("authority.key")).unwrap();
    secured.certs(&["authority", "--cluster", "other", "--renew"]);
    secured.certs(&["client", "billing"]);
    let refusal = async || match secured.connect(Some(secured.certificate("billing"))).await {
        Ok(foreign) => call(&foreign, STATUS, vec![]).await.unwrap_err().message,
        Err(error) => error,
    };
    eventually_async(refusal, |error| error.contains("tenure://other/client/billing")).await;
    secured.node.stop().await;
}

/// What the node answers to a client that does not look at its own certificate.
async fn refused_by_server(secured: &SecuredNode, name: &str) -> String {
    let file = |end: &str| secured.file(&format!("{name}.{end}"));
    let pair = read_key_pair(&file("pem"), &file("key")).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(read_authorities(&secured.file("authority.pem")).unwrap())
        .with_client_auth_cert(pair.chain, pair.key)
        .unwrap();
    let stream = TcpStream::connect(secured.node.client_address()).await.unwrap();
    let host = "127.0.0.1".try_into().unwrap();
    let connecting = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(host, stream);
    let spoken = async {
        let mut stream = connecting.await?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        stream.read_to_end(&mut vec![]).await
    };
    timeout(TIMEOUT, spoken).await.unwrap().unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn health_check_needs_neither_http_2_nor_a_host_header() {
    let secured = SecuredNode::start(&client("ann", "admin", "*"), "127.0.0.1").await;
    let mut config =
        rustls::ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(read_authorities(&secured.file("authority.pem")).unwrap())
            .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let stream = TcpStream::connect(secured.node.client_address()).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect("127.0.0.1".try_into().unwrap(), stream).await.unwrap();

    stream.write_all(b"GET /live HTTP/1.0\r\n\r\n").await.unwrap();

    let mut status = [0; 12];
    timeout(TIMEOUT, stream.read_exact(&mut status)).await.unwrap().unwrap();
    assert_eq!(&status, b"HTTP/1.0 200");
    secured.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_believed_by_its_host_and_authority_alone() {
    let secured = SecuredNode::start(&client("ann", "admin", "*"), "elsewhere.example").await;
    let error = secured.connect(Some(secured.token("ann"))).await.unwrap_err();
    assert!(error.contains("is for another host"), "{error}");
    secured.certs(&["node", "1", "--host", "127.0.0.1"]);
    // The new certificate counts without a restart.
    eventually_async(
        async || secured.connect(Some(secured.token("ann"))).await.err(),
        Option::is_none,
    )
    .await;

    let other = tempfile::TempDir::new().unwrap();
    let mut certs = std::process::Command::new(tenure_harness::process::tenure_bin());
    certs.args(["certs", "authority", "--dir"]).arg(other.path()).output().unwrap();
    let credentials = Credentials::new(other.path().join("authority.pem"));
    let error = secured.connect(Some(credentials)).await.unwrap_err();
    assert!(error.contains("an authority that this client does not trust"), "{error}");
    secured.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_client_loses_its_open_connections() {
    let (ann, bob) = (client("ann", "observer", "*"), client("bob", "observer", "*"));
    let secured = SecuredNode::start(&(ann.clone() + &bob), "127.0.0.1").await;
    let mut streams = Vec::new();
    for name in ["ann", "bob"] {
        let channel = secured.connect(Some(secured.token(name))).await.unwrap();
        let mut ownership = v1::ownership_client::OwnershipClient::new(channel.clone());
        let request = v1::WatchRequest::default();
        let mut stream = ownership.watch(request).await.unwrap().into_inner();
        stream.message().await.unwrap().unwrap();
        streams.push((channel, stream));
    }
    secured.set_access(&bob);
    let (mut of_bob, mut of_ann) = (streams.pop().unwrap(), streams.pop().unwrap());
    let ended = async { while let Ok(Some(_progress)) = of_ann.1.message().await {} };
    timeout(TIMEOUT, ended).await.expect("the watch of a revoked client ends");
    let path = format!("/tenure.v1.{}", Rpc::OwnershipListGroups.name().replace('.', "/"));
    let mut error = call(&of_ann.0, &path, vec![]).await.unwrap_err();
    // The first call may still meet the connection that ended.
    if error.code == "UNKNOWN" {
        error = call(&of_ann.0, &path, vec![]).await.unwrap_err();
    }
    assert_eq!(error.code, "UNAUTHENTICATED", "{error:?}");
    timeout(TIMEOUT, of_bob.1.message()).await.unwrap().expect("the others go on");
    secured.node.stop().await;
}

/// While a cluster moves to TLS, nodes that know it and nodes that do not know it reach each other.
#[tokio::test(flavor = "multi_thread")]
async fn connections_go_on_without_encryption_only_where_that_is_asked_for() {
    let plain = tempfile::TempDir::new().unwrap();
    let settings = NodeSettings { data_dir: plain.path().join("data"), ..NodeSettings::dev() };
    let plain = Node::start(settings).await.unwrap();
    let secured = SecuredNode::start(&client("ann", "admin", "*"), "127.0.0.1").await;
    let status = async |connector: Connector| {
        let endpoint = Endpoint::from_shared(format!("http://{}", plain.client_address())).unwrap();
        let channel = endpoint.connect_with_connector(connector).await.map_err(|_error| ())?;
        Ok(call(&Channel::new(channel, None), STATUS, vec![]).await)
    };
    let connector = Connector::new(secured.token("ann"));
    assert_eq!(status(connector.clone()).await, Err(()), "encryption is not given up silently");
    assert_eq!(status(connector.or_plain_text(true)).await, Ok(Ok(())));
    plain.stop().await;
    secured.node.stop().await;
}
