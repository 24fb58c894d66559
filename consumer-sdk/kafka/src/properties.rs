//! Reads Kafka client properties in the formats of librdkafka and of the Java client.

mod jaas;
mod keys;
mod stores;
mod syntax;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use tracing::subscriber::{NoSubscriber, with_default};

use crate::credentials::{self, Inline};
use crate::oauth::{TOKEN_COMMAND, TOKEN_FILE};
use crate::settings::{KafkaSettings, refusal};

const POLL_RECORDS: &str = "max.poll.records";
const GROUP_ID: &str = "group.id";
const OFFSET_RESET: &str = "auto.offset.reset";

/// Everything that is unusable in a properties file. Contains no passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PropertiesError {
    path: Option<PathBuf>,
    problems: Vec<String>,
}

impl PropertiesError {
    /// Returns one description per problem.
    #[must_use]
    pub fn problems(&self) -> &[String] {
        &self.problems
    }
}

impl fmt::Display for PropertiesError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 30;

        match &self.path {
            Some(path) => write!(f, "{}:", path.display())?,
            None => f.write_str("Kafka properties:")?,
        }

        let separator = if self.problems.len() == 1 { " " } else { "\n  " };
        for problem in self.problems.iter().take(SHOWN_MAX) {
            write!(f, "{separator}{problem}")?;
        }
        if self.problems.len() > SHOWN_MAX {
            write!(f, "{separator}and {} more", self.problems.len() - SHOWN_MAX)?;
        }
        Ok(())
    }
}

impl std::error::Error for PropertiesError {}

impl KafkaSettings {
    /// Reads a librdkafka configuration file or a Java `client.properties`.
    ///
    /// JAAS entries, PEM stores and PKCS#12 key stores are translated. Properties that do not apply, such as
    /// deserializers and `group.id`, are logged and ignored. [`bootstrap`](Self::bootstrap) is empty if the file has no
    /// `bootstrap.servers`. If a broker refuses the file's credentials, clients read them from it again.
    ///
    /// # Errors
    ///
    /// [`PropertiesError`] lists every unusable property, or why the file cannot be read.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, PropertiesError> {
        ServiceProperties::from_file(path.as_ref()).map(ServiceProperties::into_client)
    }

    fn credentials(&self) -> Inline {
        credentials::inline(|key| self.extra.get(key).map(String::as_str))
    }

    /// Parses the content of a properties file, like [`KafkaSettings::from_file`].
    ///
    /// # Errors
    ///
    /// [`PropertiesError`] lists every unusable property.
    pub fn from_properties(text: &str) -> Result<Self, PropertiesError> {
        ServiceProperties::translate(syntax::parse(text)).map(ServiceProperties::into_client)
    }

    /// Takes properties by name, like [`KafkaSettings::from_file`]. Values are literal.
    ///
    /// # Errors
    ///
    /// [`PropertiesError`] lists every unusable property.
    pub fn from_pairs(
        pairs: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, PropertiesError> {
        ServiceProperties::from_pairs(pairs).map(ServiceProperties::into_client)
    }
}

/// The properties of a client, and those that a service applies itself. Not part of the public API.
#[derive(Debug)]
pub struct ServiceProperties {
    /// Contains no property that only the Java client has.
    pub client: KafkaSettings,
    /// `max.poll.records`, as it was written.
    pub poll_records: Option<String>,
    /// `group.id`.
    pub group_id: Option<String>,
    /// `auto.offset.reset`, as it was written.
    pub offset_reset: Option<String>,
}

impl ServiceProperties {
    /// As [`KafkaSettings::from_file`].
    pub fn from_file(path: &Path) -> Result<Self, PropertiesError> {
        let properties = Self::read(path)?;
        credentials::register(path, properties.client.credentials(), read_credentials);
        Ok(properties)
    }

    /// As [`KafkaSettings::from_pairs`].
    pub fn from_pairs(
        pairs: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, PropertiesError> {
        Self::translate(Properties { values: pairs.into_iter().collect(), ..Properties::default() })
    }

    fn into_client(self) -> KafkaSettings {
        if self.poll_records.is_some() {
            tracing::warn!(
                key = POLL_RECORDS,
                "property of the Java client is ignored; in a service, set TENURE_BATCH_RECORDS"
            );
        }
        for (key, value) in [(GROUP_ID, &self.group_id), (OFFSET_RESET, &self.offset_reset)] {
            if value.is_some() {
                tracing::warn!(key, reason = refusal(key), "kafka property is ignored");
            }
        }
        self.client
    }

    fn read(path: &Path) -> Result<Self, PropertiesError> {
        let in_file = |problems| PropertiesError { path: Some(path.to_owned()), problems };

        let text = tenure_text::read_lossy(path);
        let text = text.map_err(|error| in_file(vec![error.problem().to_owned()]))?;
        Self::translate(syntax::parse(&text)).map_err(|error| in_file(error.problems))
    }

    fn translate(mut properties: Properties) -> Result<Self, PropertiesError> {
        for (from, to) in keys::RENAMED {
            properties.rename(from, to);
        }

        let mut settings =
            KafkaSettings::new(properties.take("bootstrap.servers").unwrap_or_default());
        if let Some(client_id) = properties.take("client.id") {
            settings.client_id = client_id;
        }

        let poll_records = properties.take(POLL_RECORDS);
        let group_id = properties.take(GROUP_ID);
        let topic_offset_reset = properties.take("topic.auto.offset.reset");
        let offset_reset = properties.take(OFFSET_RESET).or(topic_offset_reset);

        jaas::translate(&mut properties);
        stores::translate(&mut properties);
        properties.translate_tls_versions();
        properties.limit_poll_interval();
        properties.remove_inapplicable();
        properties.check_with_librdkafka();

        if !properties.problems.is_empty() {
            return Err(PropertiesError { path: None, problems: properties.problems });
        }
        settings.extra = properties.values;
        Ok(Self { client: settings, poll_records, group_id, offset_reset })
    }
}

fn read_credentials(path: &Path) -> Option<Inline> {
    // Ignored properties were logged the first time.
    let read = || ServiceProperties::read(path).ok();
    let settings = path.is_file().then(|| with_default(NoSubscriber::new(), read))??;
    Some(settings.client.credentials()).filter(|found| found.iter().any(Option::is_some))
}

/// Properties during their translation to librdkafka's names.
#[derive(Default)]
struct Properties {
    values: BTreeMap<String, String>,
    problems: Vec<String>,
}

impl Properties {
    fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Removes a property and returns its value unless it is empty.
    fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).filter(|value| !value.is_empty())
    }

    fn set(&mut self, key: &str, value: impl Into<String>) {
        self.values.insert(key.to_owned(), value.into());
    }

    fn rename(&mut self, from: &str, to: &str) {
        if let Some(value) = self.take(from) {
            if self.get(to).is_some_and(|other| other != value) {
                tracing::warn!(key = to, "kafka property is ignored: {from} is also set");
            }
            self.set(to, value);
        }
    }

    fn reject(&mut self, key: &str, problem: impl fmt::Display) {
        self.values.remove(key);
        self.problems.push(format!("{key}: {problem}"));
    }

    /// librdkafka has no property for the TLS version. Offering only a cipher suite that needs a pre-shared key excludes
    /// TLS 1.2, and does not affect TLS 1.3.
    fn translate_tls_versions(&mut self) {
        const KEY: &str = "ssl.enabled.protocols";
        if self.get(KEY).is_some_and(|versions| versions.trim() == "TLSv1.3") {
            self.take(KEY);
            self.set("ssl.cipher.suites", "PSK-AES256-GCM-SHA384");
        }
    }

    /// Applications of the Java client turn the limit off with `Integer.MAX_VALUE`, which librdkafka refuses.
    fn limit_poll_interval(&mut self) {
        const KEY: &str = "max.poll.interval.ms";
        const LONGEST_MS: u64 = 86_400_000;
        if self.get(KEY).and_then(|text| text.trim().parse::<u64>().ok()) > Some(LONGEST_MS) {
            self.set(KEY, LONGEST_MS.to_string());
        }
    }

    fn remove_inapplicable(&mut self) {
        for (key, _) in self.values.extract_if(.., |key, _| refusal(key).is_some()) {
            tracing::warn!(key, reason = refusal(&key), "kafka property is ignored");
        }
        for (key, _) in self.values.extract_if(.., |key, _| keys::is_ignored(key)) {
            tracing::warn!(key, "property of the Java client is ignored");
        }
    }

    fn check_with_librdkafka(&mut self) {
        for (key, value) in self.values.clone() {
            if key == TOKEN_FILE || key == TOKEN_COMMAND {
                continue;
            }
            match ClientConfig::new().set(&key, value).create_native_config() {
                Ok(_) => {}
                Err(KafkaError::ClientConfig(_, text, ..)) if text.starts_with("No such") => {
                    self.reject(&key, "unknown property; correct or remove it");
                }
                Err(KafkaError::ClientConfig(_, text, ..)) => self.reject(&key, text.trim()),
                Err(_) => self.reject(&key, "the value contains a NUL character"),
            }
        }
    }
}

#[cfg(test)]
mod tests;
