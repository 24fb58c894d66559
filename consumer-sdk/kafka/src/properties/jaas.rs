//! Translates the SASL properties of the Java client.

use std::collections::BTreeMap;

use super::Properties;
use crate::oauth::{TOKEN_COMMAND, TOKEN_FILE};

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

pub(super) fn translate(properties: &mut Properties) {
    if let Some(entry) = properties.take(JAAS)
        && let Err(problem) = translate_entry(properties, &entry)
    {
        properties.reject(JAAS, problem);
    }

    // With this method the URL belongs to librdkafka, which supports it if it was built with curl.
    if properties.get("sasl.oauthbearer.method").is_none()
        && let Some(url) = properties.take(TOKEN_URL)
    {
        match url.strip_prefix("file://").or(url.strip_prefix("file:")) {
            Some(path) => properties.set(TOKEN_FILE, path),
            None => {
                properties.reject(TOKEN_URL, needs_token_command("only file: URLs are supported"))
            }
        }
    }

    for key in ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"] {
        if properties.take(key).is_some_and(|class| !class.starts_with("org.apache.kafka.")) {
            properties.reject(key, needs_token_command("Java classes cannot be loaded"));
        }
    }

    let uses_sasl = properties
        .get("security.protocol")
        .is_some_and(|name| name.to_lowercase().starts_with("sasl"));
    if uses_sasl
        && properties
            .get("sasl.mechanism")
            .or(properties.get("sasl.kerberos.service.name"))
            .is_none()
    {
        properties.reject(
            "sasl.mechanism",
            "missing; set it to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
        );
    }
}

fn needs_token_command(problem: &str) -> String {
    format!(
        "{problem}; use sasl.mechanism=OAUTHBEARER and set {TOKEN_COMMAND} to a command that prints a token"
    )
}

fn translate_entry(properties: &mut Properties, entry: &str) -> Result<(), String> {
    let (class, mut options) =
        parse(entry).ok_or("expected MODULE required name=\"value\" ...;")?;

    match class.rsplit('.').next() {
        Some("PlainLoginModule" | "ScramLoginModule") => {
            if options.get("tokenauth").is_some_and(|value| value == "true") {
                return Err("delegation tokens are not supported; use a password".into());
            }
            for name in ["username", "password"] {
                let value =
                    options.remove(name).ok_or_else(|| format!("the option {name} is missing"))?;
                properties.set(&format!("sasl.{name}"), value);
            }
            Ok(())
        }
        Some("OAuthBearerLoginModule")
            if options.keys().any(|name| name.starts_with("extension_")) =>
        {
            Err("SASL extensions are not supported; use PLAIN or SCRAM".into())
        }
        Some("OAuthBearerLoginModule") => Ok(()),
        Some("IAMLoginModule") => Err(needs_token_command("AWS_MSK_IAM is not supported")),
        _ => Err("only the PLAIN, SCRAM and OAUTHBEARER login modules are supported".into()),
    }
}

/// Parses `MODULE FLAG name=value ...;` into the module and its options.
fn parse(entry: &str) -> Option<(&str, BTreeMap<&str, String>)> {
    let (class, rest) = entry.trim().split_once(char::is_whitespace)?;
    let (_flag, mut rest) = value(rest)?;

    let mut options = BTreeMap::new();
    while !matches!(rest.trim(), "" | ";") {
        let (name, after_name) = rest.split_once('=')?;
        let (value, after_value) = value(after_name)?;
        options.insert(name.trim(), value);
        rest = after_value;
    }
    Some((class, options))
}

/// Splits a word or a quoted string off the start of `text`.
fn value(text: &str) -> Option<(String, &str)> {
    let text = text.trim_start();
    let mut characters = text.chars();
    let quote = characters.next()?;
    if quote != '"' && quote != '\'' {
        let (word, rest) = text.split_at(text.find([' ', '\t', '\n', ';']).unwrap_or(text.len()));
        return Some((word.to_owned(), rest));
    }

    let mut value = String::new();
    loop {
        match characters.next()? {
            '\\' => value.push(characters.next()?),
            end if end == quote => return Some((value, characters.as_str())),
            other => value.push(other),
        }
    }
}
