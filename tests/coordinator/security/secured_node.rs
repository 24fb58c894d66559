//! One node that asks who calls, and calls of any kind.

use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::{Buf as _, BufMut as _};
use tempfile::TempDir;
use tenure_coordinator::{Node, NodeSettings};
use tenure_harness::process::tenure_bin;
use tenure_harness::wait::TIMEOUT;
use tenure_identity::fingerprint;
use tenure_proto::v1;
use tenure_sdk::session::{Channel, CoordinatorClient, Credentials};
use tokio::time::timeout;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};

/// A node, with the certificates and tokens of its clients.
pub(crate) struct SecuredNode {
    folder: TempDir,
    pub(crate) node: Node,
}

/// An entry of the access file, whose token is the name itself.
pub(crate) fn client(name: &str, role: &str, groups: &str) -> String {
    let token = fingerprint(name.as_bytes());
    format!(
        "[[client]]\nname = \"{name}\"\nrole = \"{role}\"\ngroups = [\"{groups}\"]\ntokens = [\"{token}\"]\n"
    )
}

impl SecuredNode {
    /// Starts node 1 of the cluster `test`, reached as `host`.
    pub(crate) async fn start(access: &str, host: &str) -> Self {
        Self::start_with(access, host, |_as_it_is| {}).await
    }

    /// As [`SecuredNode::start`], with other settings.
    pub(crate) async fn start_with(
        access: &str,
        host: &str,
        change: impl FnOnce(&mut NodeSettings),
    ) -> Self {
        let folder = TempDir::new().unwrap();
        certs(folder.path(), &["authority", "--cluster", "test"]);
        certs(folder.path(), &["node", "1", "--host", host]);
        std::fs::write(folder.path().join("access.toml"), access).unwrap();
        let file = |name: &str| Some(folder.path().join(name));
        let mut settings = NodeSettings {
            cluster: "test".to_owned(),
            data_dir: folder.path().join("data"),
            authority_file: file("authority.pem"),
            certificate_file: file("node-1.pem"),
            key_file: file("node-1.key"),
            access_file: file("access.toml"),
            ..NodeSettings::dev()
        };
        change(&mut settings);
        Self { node: Node::start(settings).await.unwrap(), folder }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs `tenure certs` in the folder of the files.
    pub(crate) fn certs(&self, arguments: &[&str]) {
        certs(self.folder.path(), arguments);
    }

    /// Replaces the access file, as docs/operate/security.md asks for.
    pub(crate) fn set_access(&self, text: &str) {
        std::fs::write(self.file("next"), text).unwrap();
        std::fs::rename(self.file("next"), self.file("access.toml")).unwrap();
    }

    /// Somebody who has the token of `name`.
    pub(crate) fn token(&self, name: &str) -> Credentials {
        let file = self.file(&format!("{name}.token"));
        std::fs::write(&file, name).unwrap();
        Credentials::new(self.file("authority.pem")).token(file)
    }

    /// Somebody who has the certificate in `NAME.pem`.
    pub(crate) fn certificate(&self, name: &str) -> Credentials {
        let (certificate, key) = (format!("{name}.pem"), format!("{name}.key"));
        Credentials::new(self.file("authority.pem"))
            .certificate(self.file(&certificate), self.file(&key))
    }

    pub(crate) async fn connect(
        &self,
        credentials: Option<Credentials>,
    ) -> Result<Channel, String> {
        connect(self.node.client_address().to_string(), credentials).await
    }
}

pub(crate) async fn connect(
    address: String,
    credentials: Option<Credentials>,
) -> Result<Channel, String> {
    let client = CoordinatorClient::identified(vec![address.clone()], credentials);
    client.connect(&address, TIMEOUT).await
}

/// Runs `tenure certs` in `folder`.
pub(crate) fn certs(folder: &Path, arguments: &[&str]) {
    let output = Command::new(tenure_bin())
        .arg("certs")
        .args(arguments)
        .arg("--dir")
        .arg(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Makes the call at `path` with a body of bytes, and waits for the first word of the answer.
pub(crate) async fn call(channel: &Channel, path: &str, body: Vec<u8>) -> Result<(), v1::Error> {
    send(channel, path, Request::new(body)).await
}

/// As [`call`], with the headers of `request`.
pub(crate) async fn send(
    channel: &Channel,
    path: &str,
    request: Request<Vec<u8>>,
) -> Result<(), v1::Error> {
    let asked = async {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = path.parse::<PathAndQuery>().unwrap();
        let mut answer = grpc.server_streaming(request, path, Bytes).await?.into_inner();
        answer.message().await.map(|_any| ())
    };
    let answer = timeout(TIMEOUT, asked).await.unwrap();
    answer.map_err(|status| tenure_proto::error_of_status(&status))
}

/// Messages as they are on the wire.
struct Bytes;

impl Codec for Bytes {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Bytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Bytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).to_vec()))
    }
}
