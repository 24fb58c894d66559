//! Connection URLs.

use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use tenure_sdk::sink::SinkError;

/// Reads `mysql://USER:PASSWORD@HOST:PORT/DATABASE` with the parameters `ssl-mode`, `ssl-ca`, `ssl-cert` and `ssl-key`.
///
/// As in the `mysql` client, `ssl-ca` alone implies `VERIFY_CA`. Unlike sqlx's parser, this one refuses a misspelt TLS
/// parameter, which would leave the connection unverified.
///
/// # Errors
///
/// [`SinkError::Misconfigured`]. It never contains the password.
pub fn connect_options(url: &str) -> Result<MySqlConnectOptions, SinkError> {
    let invalid = |problem: &str| SinkError::Misconfigured(format!("invalid MySQL URL: {problem}"));
    let options: MySqlConnectOptions =
        url.parse().map_err(|error: sqlx::Error| invalid(&error.to_string()))?;

    let (mut has_mode, mut has_ca) = (false, false);
    for pair in url.split_once('?').map_or("", |(_, query)| query).split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let is_file =
            ["ca", "cert", "key"].iter().any(|end| name.starts_with("ssl") && name.ends_with(end));
        // The driver's error would not name the file.
        if is_file
            && !value.contains(['%', '+'])
            && let Err(error) = std::fs::File::open(value)
        {
            return Err(invalid(&format!("{name} {value}: {error}")));
        }

        match name {
            "ssl-mode" | "sslmode" => has_mode = true,
            "ssl-ca" | "sslca" => has_ca = true,
            "ssl-cert" | "sslcert" | "ssl-key" | "sslkey" => {}
            name if is_about_tls(name) => {
                return Err(invalid(&format!(
                    "replace {name} with ssl-mode, ssl-ca, ssl-cert or ssl-key"
                )));
            }
            _ => {}
        }
    }

    Ok(if has_ca && !has_mode { options.ssl_mode(MySqlSslMode::VerifyCa) } else { options })
}

fn is_about_tls(name: &str) -> bool {
    ["ssl", "tls", "cert"].iter().any(|word| name.to_ascii_lowercase().contains(word))
}
