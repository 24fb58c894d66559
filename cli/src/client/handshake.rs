//! Tells a certificate failure from a cluster that is down.

use std::io;
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use tenure_identity::{Connector, Credentials, FileError, expires_at, read_certificates};
use tenure_model::ErrorCode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::codegen::Service as _;

use crate::error::Failure;

const WAIT: Duration = Duration::from_secs(1);

/// Fails if certificates prevent a connection and no address may accept one.
pub(crate) async fn check(
    addresses: &[String],
    credentials: Option<&Credentials>,
) -> Result<(), Failure> {
    let Some(credentials) = credentials else { return Ok(()) };

    let attempt = |address| tokio::time::timeout(WAIT, handshake(address, credentials));
    let mut verdict = Ok(());
    for outcome in join_all(addresses.iter().map(String::as_str).map(attempt)).await {
        match outcome {
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                verdict = Err(explain(&error))
            }
            Ok(Err(_unreachable)) => {}
            Ok(Ok(())) | Err(_) => return Ok(()),
        }
    }
    verdict
}

async fn handshake(address: &str, credentials: &Credentials) -> io::Result<()> {
    let uri = format!("http://{address}").parse().map_err(io::Error::other)?;
    let mut connection = Connector::new(credentials.clone()).call(uri).await?.into_inner();

    // With TLS 1.3, a refusal of the client's certificate arrives after the handshake. Otherwise the node responds to the
    // HTTP/2 preface.
    let sent = connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    connection.read_u8().await.map_err(|error| {
        io::Error::new(error.kind(), format!("{address} refuses the client certificate: {error}"))
    })?;
    sent
}

fn explain(error: &io::Error) -> Failure {
    let Some(file) = error.get_ref().and_then(|cause| cause.downcast_ref::<FileError>()) else {
        return Failure::refused(ErrorCode::Unauthenticated, error)
            .next("inspect the certificates with `tenure certs show FILE`");
    };

    let expiry = read_certificates(&file.path).ok().and_then(|chain| expires_at(&chain[0]));
    if expiry.is_some_and(|end| end <= SystemTime::now()) {
        let path = file.path.display();
        return Failure::refused(
            ErrorCode::Unauthenticated,
            format!("{path}: the certificate has expired"),
        )
        .next("renew it with `tenure certs client NAME`");
    }
    Failure::usage(file)
}
