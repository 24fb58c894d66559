//! The `[[client]]` entries of an access file. An invalid value affects only its own client.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tenure_identity::Holder;
use tenure_text::excerpt;
use toml::Value;

use super::permissions::{Grant, Pattern, Role};

/// A valid entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) grant: Grant,
    /// `sha256:` and the hash of a token, in hexadecimal.
    pub(super) tokens: Vec<String>,
    /// One line for each thing that it grants. Nodes of all releases compare their hash.
    pub(super) rules: Vec<String>,
}

/// An unknown key refuses the whole file, because it may be a misspelled `revoked`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    client: Vec<Fields>,
    /// Read by `Revoked`.
    #[serde(default, rename = "revoked")]
    _revoked: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    name: Option<Value>,
    role: Option<Value>,
    groups: Option<Value>,
    tokens: Option<Value>,
    /// Read by `Revoked`.
    #[serde(default, rename = "revoked")]
    _revoked: IgnoredAny,
}

/// Returns the entries that apply, and an error for each invalid one. A client with an invalid entry keeps its `previous`
/// entries, if it has any.
pub(super) fn read(text: &str, previous: &[Entry]) -> Result<(Vec<Entry>, Vec<String>), String> {
    let File { client, .. } = toml::from_str(text).map_err(|error| excerpt(&error.to_string()))?;

    let mut valid = Vec::new();
    let mut errors = Vec::new();
    let mut invalid_names = BTreeSet::new();
    for (position, fields) in (1..).zip(&client) {
        match fields.validate() {
            Ok(entry) => valid.push(entry),
            Err(problem) => {
                let name = fields.name.as_ref().and_then(Value::as_str);
                let shown = name.map_or_else(|| position.to_string(), |name| format!("{name:?}"));
                errors.push(format!("client {}: {}", excerpt(&shown), excerpt(&problem)));
                invalid_names.extend(name);
            }
        }
    }

    // The kept entries come first, so that a token that has moved to another client belongs to that one.
    let kept = previous.iter().filter(|entry| invalid_names.contains(entry.name.as_str()));
    let kept_names: BTreeSet<&String> = kept.clone().map(|entry| &entry.name).collect();
    valid.retain(|entry| !kept_names.contains(&entry.name));
    Ok((kept.cloned().chain(valid).collect(), errors))
}

impl Fields {
    fn validate(&self) -> Result<Entry, String> {
        let name: String = required("name", self.name.as_ref())?;
        if !Holder::is_client_name(&name) {
            return Err("a name has letters, digits, '.', '_', '-', ':', '@' and '+'".to_owned());
        }

        let role: Role = required("role", self.role.as_ref())?;
        let groups: Vec<String> = required("groups", self.groups.as_ref())?;
        let patterns = groups.iter().map(|text| Pattern::parse(text)).collect::<Result<_, _>>()?;

        let tokens: Vec<String> = match &self.tokens {
            None => Vec::new(),
            tokens => required("tokens", tokens.as_ref())?,
        };
        if !tokens.iter().all(|token| is_token_hash(token)) {
            return Err("a token is written as `tenure certs token` prints it".to_owned());
        }

        let subjects = groups.iter().chain(&tokens).map(String::as_str).chain([""]);
        let rules = subjects.map(|subject| format!("{name} {role} {subject}")).collect();
        Ok(Entry { name, grant: Grant { role, groups: patterns }, tokens, rules })
    }
}

fn required<T: DeserializeOwned>(key: &str, value: Option<&Value>) -> Result<T, String> {
    let value = value.ok_or_else(|| format!("{key} is missing"))?;
    value.clone().try_into().map_err(|error| format!("{key}: {}", error.message()))
}

fn is_token_hash(token: &str) -> bool {
    token.strip_prefix("sha256:").is_some_and(|hash| {
        hash.len() == 64 && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    })
}
