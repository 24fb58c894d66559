//! Connection URLs.

use redis::{Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, TlsCertificates};
use tenure_sdk::sink::{LoginValues, SinkError};

use crate::error::classify;

/// Creates a client for `redis://` or `rediss://USER:PASSWORD@HOST:PORT/DATABASE`.
///
/// `rediss://` verifies the server's certificate and host name. As in redis-py, the parameter `ssl_ca_certs` names a CA
/// file instead of the system's CAs, and `ssl_certfile` and `ssl_keyfile` name a client certificate.
///
/// # Errors
///
/// [`SinkError::Misconfigured`]. It never contains the password.
pub fn client(url: &str) -> Result<Client, SinkError> {
    let invalid = |problem: &str| SinkError::Misconfigured(format!("invalid Redis URL: {problem}"));
    let parsed = redis::parse_redis_url(url)
        .ok_or_else(|| invalid("check the scheme, the host and the port"))?;

    let (mut root_cert, mut certificate, mut key) = (None, None, None);
    for (name, path) in parsed.query_pairs() {
        let content = match &*name {
            "ssl_ca_certs" => &mut root_cert,
            "ssl_certfile" => &mut certificate,
            "ssl_keyfile" => &mut key,
            "ssl_cert_reqs" if path == "required" => continue,
            _ if name.starts_with("ssl") || name.starts_with("tls") => {
                return Err(invalid(&format!(
                    "replace {name} with ssl_ca_certs, ssl_certfile or ssl_keyfile"
                )));
            }
            _ => continue,
        };
        let pem = tenure_text::read(&*path).map_err(|error| invalid(&format!("{name} {error}")))?;
        *content = Some(pem.into_bytes());
    }

    let client_tls = match (certificate, key) {
        (Some(client_cert), Some(client_key)) => Some(ClientTlsConfig { client_cert, client_key }),
        (None, None) if root_cert.is_none() => return open(parsed),
        (None, None) => None,
        _ => return Err(invalid("ssl_certfile and ssl_keyfile must be set together")),
    };
    let client = Client::build_with_tls(parsed, TlsCertificates { client_tls, root_cert });
    open(client.map_err(|error| invalid(&error.to_string()))?.get_connection_info().clone())
}

pub(crate) fn with_login(client: &Client, login: LoginValues) -> Result<Client, SinkError> {
    let server = client.get_connection_info().clone();
    let mut settings = server.redis_settings().clone();
    if let Some(user) = login.user {
        settings = settings.set_username(user);
    }
    if let Some(password) = login.password {
        settings = settings.set_password(password);
    }
    open(server.set_redis_settings(settings))
}

pub(crate) fn open(server: impl IntoConnectionInfo) -> Result<Client, SinkError> {
    let client = Client::open(server).map_err(classify)?;
    if matches!(client.get_connection_info().addr(), ConnectionAddr::TcpTls { .. }) {
        // The driver panics in a program that has two providers and no default. An installed default stays.
        let provider = tenure_identity::crypto_provider()
            .map_err(|error| SinkError::Misconfigured(error.to_string()))?;
        drop(rustls::crypto::CryptoProvider::clone(&provider).install_default());
    }
    Ok(client)
}
