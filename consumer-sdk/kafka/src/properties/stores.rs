//! Translates the trust stores and key stores of the Java client.

use std::fs::File;
use std::io::{self, Read};

use super::Properties;
use crate::connect::{key_store_conversion, quoted};

const TRUST_STORE: &str = "ssl.truststore.location";
const KEY_STORE: &str = "ssl.keystore.location";

/// Properties that contain PEM text, with librdkafka's names for them.
const INLINE: [(&str, &str); 3] = [
    ("ssl.truststore.certificates", "ssl.ca.pem"),
    ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
    ("ssl.keystore.key", "ssl.key.pem"),
];

enum Format {
    Pem,
    Pkcs12,
    Jks,
}

pub(super) fn translate(properties: &mut Properties) {
    for key in ["ssl.ca.location", "ssl.certificate.location", "ssl.key.location"] {
        if let Some(path) = properties.get(key).filter(|path| *path != "probe")
            && let Err(error) = std::fs::metadata(path)
        {
            properties.reject(key, unreadable(path, &error));
        }
    }

    // The content decides: Java also opens a PKCS#12 file that is declared as JKS.
    for key in ["ssl.truststore.type", "ssl.keystore.type", "ssl.truststore.password"] {
        properties.take(key);
    }
    translate_trust_store(properties);
    translate_key_store(properties);

    for (from, to) in INLINE {
        if let Some(pem) = properties.take(from) {
            properties.set(to, restore_line_breaks(&pem));
        }
    }

    let host_name_check = "ssl.endpoint.identification.algorithm";
    if properties.get(host_name_check) == Some("") {
        properties.set(host_name_check, "none");
    }
}

fn translate_trust_store(properties: &mut Properties) {
    let Some(path) = properties.take(TRUST_STORE) else { return };
    match detect_format(&path) {
        Ok(Format::Pem) => properties.set("ssl.ca.location", path),
        Ok(Format::Jks | Format::Pkcs12) => {
            let command = format!("keytool -list -rfc -keystore {} > ca.pem", quoted(&path));
            properties.reject(
                TRUST_STORE,
                format!("only PEM trust stores are supported; run `{command}` and use ca.pem"),
            );
        }
        Err(error) => properties.reject(TRUST_STORE, unreadable(&path, &error)),
    }
}

fn translate_key_store(properties: &mut Properties) {
    let Some(path) = properties.take(KEY_STORE) else { return };
    match detect_format(&path) {
        Ok(Format::Pkcs12) => properties.set(KEY_STORE, path),
        Ok(Format::Pem) => {
            properties.take("ssl.keystore.password");
            properties.set("ssl.certificate.location", &path);
            properties.set("ssl.key.location", path);
        }
        Ok(Format::Jks) => {
            let command = key_store_conversion(&path);
            properties.reject(
                KEY_STORE,
                format!("JKS key stores are not supported; run `{command}` and use client.p12"),
            );
        }
        Err(error) => properties.reject(KEY_STORE, unreadable(&path, &error)),
    }
}

fn detect_format(path: &str) -> io::Result<Format> {
    let mut magic = Vec::new();
    File::open(path)?.take(4).read_to_end(&mut magic)?;
    match magic[..] {
        [] => Err(io::Error::other("the file is empty")),
        [0xfe, 0xed, 0xfe, 0xed] | [0xce, 0xce, 0xce, 0xce] => Ok(Format::Jks),
        [0x30, 0x80..=0x84, ..] => Ok(Format::Pkcs12),
        _ => Ok(Format::Pem),
    }
}

fn unreadable(path: &str, error: &io::Error) -> String {
    if path.contains("-----BEGIN") {
        return "expected a path, not PEM text".into();
    }
    format!("cannot read {path}: {error}")
}

/// Continued lines are joined without the line breaks that OpenSSL requires.
fn restore_line_breaks(pem: &str) -> String {
    let mut lines = Vec::new();
    for part in pem.split("-----") {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            lines.push(format!("-----{part}-----\n"));
        } else {
            let base64: Vec<char> = part.split_whitespace().flat_map(str::chars).collect();
            lines.extend(base64.chunks(64).map(|line| String::from_iter(line) + "\n"));
        }
    }
    lines.concat()
}
