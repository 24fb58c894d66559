//! Creates Kafka clients for the source, the mirror, the sink and the `tenure` program. Not a stable interface.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::admin::AdminClient;
use rdkafka::client::{ClientContext, DefaultClientContext, OAuthToken};
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use tenure_sdk::repeats::{ANY_GROUP, is_new};

pub use crate::aliases::{canonical, warn_of_conflicts};
pub use crate::fault::{Fault, missing_acl};
pub use crate::oauth::Tokens;
use crate::oauth::{TOKEN_COMMAND, TOKEN_FILE};
use crate::repeats::Repeats;
use crate::{aliases, credentials};

/// How long a permanent fault outranks later connection errors. librdkafka repeats a report every 30 seconds.
const PERMANENT_FAULT_PRIORITY: Duration = Duration::from_secs(40);
/// How long a dropped [`RequestClient`] may stay open.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Builds a client configuration in which the user's `properties` override `defaults`. All have their [`canonical`] names.
#[must_use]
pub fn config(
    bootstrap: &str,
    defaults: &[(&str, &str)],
    properties: &BTreeMap<String, String>,
) -> ClientConfig {
    initialize_openssl();

    let mut config = ClientConfig::new();
    for (key, value) in defaults {
        config.set(canonical(key), *value);
    }
    for (key, value) in aliases::resolve(properties) {
        config.set(key, value);
    }
    config.set("bootstrap.servers", bootstrap).remove(TOKEN_FILE).remove(TOKEN_COMMAND);

    let uses_tls =
        config.get("security.protocol").is_some_and(|name| name.to_lowercase().ends_with("ssl"));
    if uses_tls && config.get("ssl.ca.location").or(config.get("ssl.ca.pem")).is_none() {
        config.set("ssl.ca.location", system_ca_location());
    }

    // Closed connections are reported only in the log, at this level.
    if !matches!(config.log_level, RDKafkaLogLevel::Debug) {
        config.set_log_level(RDKafkaLogLevel::Info);
    }
    config
}

/// Must precede the first client of the process, with or without TLS, because librdkafka takes random numbers from OpenSSL.
///
/// If librdkafka initialized OpenSSL, OpenSSL would free its state at exit, while a client's threads may still use it.
pub(crate) fn initialize_openssl() {
    openssl_sys::init();
}

/// Finds the system's CA certificates, whose location a vendored OpenSSL does not know.
fn system_ca_location() -> String {
    let from_environment = |name| std::env::var(name).ok().filter(|path| !path.is_empty());
    let named = from_environment(openssl_probe::ENV_CERT_FILE)
        .or_else(|| from_environment(openssl_probe::ENV_CERT_DIR));
    if let Some(path) = named {
        return path;
    }

    match openssl_probe::probe().cert_file {
        Some(path) => path.to_string_lossy().into_owned(),
        // librdkafka's own list of locations.
        None => "probe".into(),
    }
}

/// Creates a client.
///
/// # Errors
///
/// Names a rejected property but not its value, which may be a password under a misspelled name.
pub fn create<C: ClientContext, T: FromClientConfigAndContext<C>>(
    config: &ClientConfig,
    context: C,
) -> KafkaResult<T> {
    credentials::latest(config).create_with_context(context).map_err(|error| {
        if let KafkaError::ClientConfig(result, text, key, _value) = error {
            KafkaError::ClientConfig(result, text, key, String::new())
        } else if let Some(advice) = legacy_key_store_advice(config) {
            KafkaError::ClientCreation(format!("{error}; {advice}"))
        } else {
            error
        }
    })
}

/// Explains how to convert a PKCS#12 key store that is encrypted with RC2, which OpenSSL 3 does not read by default.
fn legacy_key_store_advice(config: &ClientConfig) -> Option<String> {
    /// The object identifier `pbeWithSHAAnd40BitRC2-CBC`.
    const RC2: [u8; 10] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x01, 0x06];

    let path = config.get("ssl.keystore.location")?;
    std::fs::read(path).ok()?.windows(RC2.len()).find(|bytes| *bytes == RC2)?;
    Some(format!(
        "the key store has a legacy encryption: with Java 17 or later, run `{}` and use client.p12",
        key_store_conversion(path)
    ))
}

pub(crate) fn key_store_conversion(path: &str) -> String {
    let path = quoted(path);
    format!(
        "keytool -importkeystore -srckeystore {path} -destkeystore client.p12 -deststoretype PKCS12"
    )
}

pub(crate) fn quoted(path: &str) -> String {
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// Creates a short-lived admin client, whose OAuth token is not refreshed. Blocks.
///
/// # Errors
///
/// Fails if a property is rejected or no token is available.
pub fn admin(
    config: &ClientConfig,
    tokens: &Tokens,
) -> KafkaResult<AdminClient<DefaultClientContext>> {
    let admin: AdminClient<_> = create(config, DefaultClientContext)?;

    if config.get("sasl.mechanism") == Some("OAUTHBEARER") {
        let installed = tokens.get().and_then(|token| crate::ffi::set_token(admin.inner(), token));
        installed.map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
    }
    Ok(admin)
}

/// Supplies a client with OAuth tokens and records why it cannot connect. A request itself only times out.
///
/// Clones share their state.
#[derive(Clone)]
pub struct Context {
    tokens: Tokens,
    config: ClientConfig,
    /// Of the credentials that the client was created with.
    fingerprint: u64,
    /// The OAuth token that the client has. librdkafka keeps it until it is about to expire, even if it is refused.
    token: Arc<Mutex<Option<String>>>,
    fault: Arc<Mutex<Option<(Fault, Instant)>>>,
    repeats: Arc<Mutex<Repeats>>,
}

impl Context {
    /// Creates the context for a client with `config`.
    #[must_use]
    pub fn new(config: &ClientConfig, tokens: &Tokens) -> Self {
        let (config, fingerprint) = (config.clone(), credentials::fingerprint(config));
        let (token, fault) = (Arc::default(), Arc::default());
        Self { tokens: tokens.clone(), config, fingerprint, token, fault, repeats: Arc::default() }
    }

    /// Returns the most significant fault since [`Context::clear_fault`].
    pub fn fault(&self) -> Option<Fault> {
        self.lock().as_ref().map(|(fault, _)| fault.clone())
    }

    /// Returns the fault unless librdkafka has stopped repeating it.
    pub(crate) fn recent_fault(&self) -> Option<Fault> {
        let (fault, at) = self.lock().clone()?;
        (at.elapsed() < PERMANENT_FAULT_PRIORITY).then_some(fault)
    }

    /// Whether the client fails to connect, and a new one would have other credentials.
    pub(crate) fn is_outdated(&self) -> bool {
        let Some(fault) = self.recent_fault() else { return false };
        if fault.is_permanent {
            credentials::reload(&self.config);
        }
        let refused = self.token().clone().filter(|_| fault.is_permanent);
        credentials::fingerprint(&self.config) != self.fingerprint
            || refused.is_some_and(|token| self.tokens.has_other_than(&token))
    }

    /// Whether waiting for a response is pointless.
    pub fn has_permanent_fault(&self) -> bool {
        self.fault().is_some_and(|fault| fault.is_permanent)
    }

    /// Forgets the fault, after a request has succeeded.
    pub fn clear_fault(&self) {
        *self.lock() = None;
    }

    fn record(&self, fault: Fault) {
        if fault.is_permanent {
            credentials::reload(&self.config);
            let refused = self.token().clone();
            refused.inspect(|token| self.tokens.note_refused(token));
        }

        let mut current = self.lock();
        let has_priority = |(known, at): &(Fault, Instant)| {
            known.is_permanent && at.elapsed() < PERMANENT_FAULT_PRIORITY
        };
        if fault.is_permanent || !current.as_ref().is_some_and(has_priority) {
            *current = Some((fault, Instant::now()));
        }
    }

    fn token(&self) -> MutexGuard<'_, Option<String>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Fault, Instant)>> {
        self.fault.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether librdkafka also logs this warning when nothing is wrong.
fn is_expected(facility: &str, message: &str) -> bool {
    match facility {
        // Producers and consumers share one set of properties.
        "CONFWARN" => message.contains("will be ignored by this"),
        // A new broker is loading its transaction log, or is aborting a predecessor's transaction. The client retries.
        "GETPID" => ["Not coordinator", "load in progress", "another concurrent operation"]
            .iter()
            .any(|cause| message.contains(cause)),
        // A client that is closed during a login, as after a short lookup, reports the end of its own connection.
        "FAIL" => message.contains("Broker transport failure") && message.contains("state DOWN"),
        _ => false,
    }
}

impl ClientContext for Context {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        let is_failure = facility == "FAIL" && !matches!(level, RDKafkaLogLevel::Debug);
        if is_failure {
            self.record(Fault::from_report(message));
        }
        let repeats = || self.repeats.lock().unwrap_or_else(PoisonError::into_inner);
        // A running consumer counts for all clients. Without one, as in a command, each client limits itself.
        let is_repeat = is_failure
            && (!is_new(ANY_GROUP, "a connection to Kafka failed", message)
                || repeats().is_repeat(message, Instant::now()));

        let is_expected = is_expected(facility, message);
        let level = if is_expected || is_repeat { RDKafkaLogLevel::Debug } else { level };
        DefaultClientContext.log(level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(%error, reason, "kafka client error");

        match (error.rdkafka_error_code(), self.config.get("group.id")) {
            (Some(RDKafkaErrorCode::Authentication), _) => self.record(Fault::from_report(reason)),
            (Some(RDKafkaErrorCode::GroupAuthorizationFailed), Some(group)) => {
                self.record(Fault {
                    message: missing_acl("READ", "group", group),
                    is_permanent: true,
                });
            }
            _ => {}
        }
    }

    fn generate_oauth_token(&self, _config: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = self.tokens.get().map_err(|error| {
            tenure_sdk::warn_or_count!(ANY_GROUP, "cannot obtain an OAuth token for Kafka", error);
            error as Box<dyn Error>
        })?;
        *self.token() = Some(token.token.clone());
        Ok(token)
    }
}

impl ConsumerContext for Context {}

/// A client for blocking metadata and offset requests.
///
/// A background thread serves its events, so that tokens are refreshed while it is idle or waits for a response. That
/// thread also closes it: dropping does not block.
pub struct RequestClient(Arc<BaseConsumer<Context>>);

impl RequestClient {
    /// Creates the client without waiting for a broker.
    ///
    /// # Errors
    ///
    /// Fails if a property is rejected or no thread can be started.
    pub fn new(config: &ClientConfig, tokens: &Tokens) -> KafkaResult<Self> {
        let client: Arc<BaseConsumer<Context>> =
            Arc::new(create(config, Context::new(config, tokens))?);

        let polled = Arc::clone(&client);
        let serve_events = move || {
            while Arc::strong_count(&polled) > 1 {
                // The context has seen any error that this returns.
                drop(polled.poll(POLL_INTERVAL));
            }
        };
        std::thread::Builder::new()
            .name("tenure-kafka-events".into())
            .spawn(serve_events)
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        Ok(Self(client))
    }
}

impl Deref for RequestClient {
    type Target = BaseConsumer<Context>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// A long-lived [`RequestClient`] that is replaced when it cannot connect and its credentials were renewed.
pub(crate) struct RenewingClient(Mutex<Arc<RequestClient>>);

impl RenewingClient {
    pub(crate) fn new(config: &ClientConfig, tokens: &Tokens) -> KafkaResult<Self> {
        Ok(Self(Mutex::new(Arc::new(RequestClient::new(config, tokens)?))))
    }

    pub(crate) fn get(&self) -> Arc<RequestClient> {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let context = current.context();
        if context.is_outdated() {
            match RequestClient::new(&context.config, &context.tokens) {
                Ok(renewed) => *current = Arc::new(renewed),
                Err(error) => tenure_sdk::warn_or_count!(
                    ANY_GROUP,
                    "cannot use the changed kafka credentials",
                    error
                ),
            }
        }
        Arc::clone(&current)
    }
}
