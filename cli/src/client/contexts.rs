//! Contexts: names for clusters, with their addresses and the files to identify oneself by. They are in `contexts.toml` in
//! the user's configuration folder.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::files;

/// One cluster as its user reaches it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Context {
    pub(crate) coordinators: Vec<String>,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) token_file: Option<PathBuf>,
}

impl Context {
    /// Fills in what is not given from `other`. Certificate, key and token are one identity and are not mixed.
    pub(crate) fn or(self, other: Self) -> Self {
        let has_identity = self.certificate.is_some() || self.token_file.is_some();
        let identity = if has_identity { &self } else { &other };
        let (certificate, key) = (identity.certificate.clone(), identity.key.clone());
        let token_file = identity.token_file.clone();
        let has_address = !self.coordinators.is_empty();
        Self {
            coordinators: if has_address { self.coordinators } else { other.coordinators },
            authority: self.authority.or(other.authority),
            certificate,
            key,
            token_file,
        }
    }
}

/// The file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Contexts {
    pub(crate) in_use: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// The context of this name.
pub(crate) fn find(name: &str) -> Result<Context, String> {
    let Contexts { mut contexts, .. } = Contexts::read()?;
    contexts.remove(name).ok_or_else(|| unknown(name))
}

/// The context in use, if there is one.
pub(crate) fn in_use() -> Result<Option<Context>, String> {
    let Contexts { in_use, mut contexts } = Contexts::read()?;
    in_use.map(|name| contexts.remove(&name).ok_or_else(|| unknown(&name))).transpose()
}

pub(crate) fn unknown(name: &str) -> String {
    format!("there is no context {name:?}: `tenure context list` lists them")
}

impl Contexts {
    pub(crate) fn read() -> Result<Self, String> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let failed = |error: &dyn std::fmt::Display| {
            format!("{}: {error}: fix the file, or remove it", path.display())
        };
        match tenure_text::read(&path) {
            Ok(text) => toml::from_str(&text)
                .map_err(|error| failed(&tenure_text::excerpt(&error.to_string()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(failed(&error.problem())),
        }
    }

    pub(crate) fn write(&self) -> Result<(), String> {
        let path = path().ok_or("set HOME or XDG_CONFIG_HOME: contexts are kept there")?;
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let text = toml::to_string(self).map_err(|error| failed(&error))?;
        let folder = path.parent().unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder).map_err(|error| failed(&error))?;
        files::write(&path, &text, 0o600).map_err(|failure| failure.message)
    }
}

/// `contexts.toml`; nothing where no folder is named.
fn path() -> Option<PathBuf> {
    let named = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder = named("XDG_CONFIG_HOME").or_else(|| Some(named("HOME")?.join(".config")))?;
    Some(folder.join("tenure/contexts.toml"))
}
