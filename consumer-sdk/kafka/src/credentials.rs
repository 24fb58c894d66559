//! Detects renewed credentials. librdkafka reads them only when it creates a client.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rdkafka::ClientConfig;

/// Properties that name a file with credentials.
const LOCATIONS: [&str; 5] = [
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.crl.location",
    "ssl.key.location",
    "ssl.keystore.location",
];

/// Properties that contain credentials.
const INLINE: [&str; 7] = [
    "sasl.password",
    "sasl.username",
    "ssl.ca.pem",
    "ssl.certificate.pem",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.password",
];

/// The values of [`INLINE`].
pub(crate) type Inline = [Option<String>; INLINE.len()];

/// Reads the current credentials of a properties file; `None` if it is unusable.
pub(crate) type Read = fn(&Path) -> Option<Inline>;

struct PropertiesFile {
    path: PathBuf,
    read: Read,
    /// What the settings from this file contain.
    original: Inline,
    latest: Inline,
}

/// The files that settings were read from. The settings cannot carry a path: programs construct them field by field,
/// and pass their properties to other clients. So a file is found by the credentials that it supplied.
static FILES: Mutex<Vec<PropertiesFile>> = Mutex::new(Vec::new());

pub(crate) fn inline<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Inline {
    INLINE.map(|key| get(key).map(str::to_owned))
}

/// Notes that `path` supplied the credentials `original`.
pub(crate) fn register(path: &Path, original: Inline, read: Read) {
    let Ok(path) = std::path::absolute(path) else { return };
    if original.iter().all(Option::is_none) {
        return;
    }

    let mut files = files();
    files.retain(|file| file.path != path || file.original != original);
    files.push(PropertiesFile { path, read, latest: original.clone(), original });
}

/// Reads the properties file of `config` again, after a broker has refused its credentials.
pub(crate) fn reload(config: &ClientConfig) {
    if let Some(file) = file_of(&mut files(), config)
        && let Some(latest) = (file.read)(&file.path)
    {
        file.latest = latest;
    }
}

/// Returns `config` with the credentials of the last [`reload`].
pub(crate) fn latest(config: &ClientConfig) -> ClientConfig {
    let mut renewed = config.clone();
    if let Some(file) = file_of(&mut files(), config) {
        for (key, value) in INLINE.into_iter().zip(&file.latest) {
            match value {
                Some(value) => renewed.set(key, value),
                None => renewed.remove(key),
            };
        }
    }
    renewed
}

/// A hash of the credentials that a new client with `config` would use.
pub(crate) fn fingerprint(config: &ClientConfig) -> u64 {
    let (config, mut hasher) = (latest(config), DefaultHasher::new());
    inline(|key| config.get(key)).hash(&mut hasher);

    for path in LOCATIONS.iter().filter_map(|key| config.get(key)) {
        // Reading a pipe would take its content from librdkafka.
        for file in files_at(Path::new(path)).iter().filter(|file| file.is_file()) {
            std::fs::read(file).ok().hash(&mut hasher);
        }
    }
    hasher.finish()
}

/// The entries of a directory of CA certificates, or else `path` itself.
fn files_at(path: &Path) -> BTreeSet<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => [path.to_owned()].into(),
    }
}

/// `None` also if several files supplied the same credentials: the client must not get another's identity.
fn file_of<'a>(
    files: &'a mut [PropertiesFile],
    config: &ClientConfig,
) -> Option<&'a mut PropertiesFile> {
    let credentials = inline(|key| config.get(key));
    let mut found = files.iter_mut().filter(|file| file.original == credentials);
    found.next().filter(|_| found.next().is_none())
}

fn files() -> MutexGuard<'static, Vec<PropertiesFile>> {
    FILES.lock().unwrap_or_else(PoisonError::into_inner)
}
