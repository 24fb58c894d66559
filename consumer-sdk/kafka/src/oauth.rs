//! Tokens for SASL OAUTHBEARER.

use std::collections::BTreeMap;
use std::fmt;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tenure_sdk::sink::BoxError;

/// Property that names a file with the current token.
pub(crate) const TOKEN_FILE: &str = "tenure.oauth.token.file";
/// Property with a shell command that prints a token.
pub(crate) const TOKEN_COMMAND: &str = "tenure.oauth.token.command";

/// Assumed lifetime of a token that does not state when it expires.
const OPAQUE_LIFETIME: Duration = Duration::from_secs(60);
/// How long a token is reused although a broker has refused it, which limits the calls of the provider.
const REFUSED_REUSE: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Supplies tokens for `sasl.mechanism=OAUTHBEARER`. Closures implement this trait.
pub trait TokenProvider: Send + Sync + 'static {
    /// Returns a valid token.
    ///
    /// Called before the first connection and again before the token expires, on a thread without a tokio runtime.
    /// It may block, but must time out: the source delivers no records during a call.
    ///
    /// # Errors
    ///
    /// An error is reported as an authentication failure, and the call is repeated after 10 seconds.
    fn token(&self) -> Result<OAuthToken, BoxError>;
}

impl<F> TokenProvider for F
where
    F: Fn() -> Result<OAuthToken, BoxError> + Send + Sync + 'static,
{
    fn token(&self) -> Result<OAuthToken, BoxError> {
        self()
    }
}

/// A bearer token and its expiry time. `Debug` omits the token.
#[derive(Clone)]
pub struct OAuthToken {
    value: String,
    expires_at: SystemTime,
}

impl OAuthToken {
    /// Creates a token that is valid until `expires_at`.
    #[must_use]
    pub fn new(value: impl Into<String>, expires_at: SystemTime) -> Self {
        Self { value: value.into(), expires_at }
    }

    /// Parses the content of a token file or the output of a token command.
    fn parse(text: &str) -> Result<Self, BoxError> {
        let value = text.trim();
        if value.is_empty() || value.contains(char::is_whitespace) {
            return Err("expected one token and nothing else".into());
        }

        let expires_at = jwt_expiry(value).unwrap_or_else(|| SystemTime::now() + OPAQUE_LIFETIME);
        Ok(Self::new(value, expires_at))
    }

    fn to_native(&self) -> rdkafka::client::OAuthToken {
        let expires_at = self.expires_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        // librdkafka converts it to microseconds.
        let latest_ms = i64::MAX / 1000;
        rdkafka::client::OAuthToken {
            token: self.value.clone(),
            // Used in the client's log only: the broker takes the principal from the token.
            principal_name: "tenure".into(),
            lifetime_ms: i64::try_from(expires_at.as_millis()).unwrap_or(i64::MAX).min(latest_ms),
        }
    }
}

impl fmt::Debug for OAuthToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OAuthToken").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// Shares tokens among the clients of one source or sink, which may have one client per partition.
#[derive(Clone)]
pub struct Tokens(Arc<Mutex<Cache>>);

struct Cache {
    provider: Arc<dyn TokenProvider>,
    /// The last token, and until when it is reused.
    current: Option<(OAuthToken, SystemTime)>,
}

impl Tokens {
    /// Takes tokens from `provider`.
    #[must_use]
    pub fn new(provider: Arc<dyn TokenProvider>) -> Self {
        Self(Arc::new(Mutex::new(Cache { provider, current: None })))
    }

    /// Takes tokens from the file or the command that `properties` name.
    #[must_use]
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Self {
        let file = properties.get(TOKEN_FILE).cloned();
        let command = properties.get(TOKEN_COMMAND).cloned();
        Self::new(Arc::new(move || match (&file, &command) {
            (Some(file), None) => OAuthToken::parse(&tenure_text::read(file)?),
            (None, Some(command)) => OAuthToken::parse(&run(command)?),
            _ => Err(format!("set either {TOKEN_FILE} or {TOKEN_COMMAND}").into()),
        }))
    }

    /// Stops reusing a token that a broker has refused.
    pub(crate) fn note_refused(&self, refused: &str) {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((token, reuse_until)) = &mut cache.current
            && token.value == refused
        {
            *reuse_until = (SystemTime::now() + REFUSED_REUSE).min(*reuse_until);
        }
    }

    /// Whether another token than `refused` is available.
    pub(crate) fn has_other_than(&self, refused: &str) -> bool {
        self.note_refused(refused);
        let other = self.get().map(|current| current.token != refused);
        other.unwrap_or_else(|_| {
            // The next call must not follow at once.
            let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some((_, reuse_until)) = &mut cache.current {
                *reuse_until = SystemTime::now() + REFUSED_REUSE;
            }
            false
        })
    }

    pub(crate) fn get(&self) -> Result<rdkafka::client::OAuthToken, BoxError> {
        let mut cache = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((token, reuse_until)) = &cache.current
            && SystemTime::now() < *reuse_until
        {
            return Ok(token.to_native());
        }

        let token = cache.provider.token()?;
        let now = SystemTime::now();
        let lifetime = token.expires_at.duration_since(now).map_err(|_| "the token has expired")?;

        // A client asks again after 80% of the lifetime, and must get a new token then.
        let native = token.to_native();
        cache.current = Some((token, now + lifetime / 2));
        Ok(native)
    }
}

fn jwt_expiry(token: &str) -> Option<SystemTime> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(claims.get("exp")?.as_f64()?).ok()?)
}

/// The words by which a report of librdkafka shows that the token command may succeed next time.
pub(crate) const TIMED_OUT: &str = "timed out after";

/// Runs a token command. Errors omit the command and its output, which may contain secrets.
fn run(command: &str) -> Result<String, BoxError> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output =
        runtime.block_on(async { tokio::time::timeout(COMMAND_TIMEOUT, shell.output()).await });
    let output =
        output.map_err(|_| format!("{TOKEN_COMMAND} {TIMED_OUT} {COMMAND_TIMEOUT:?}"))??;

    if !output.status.success() {
        return Err(format!("{TOKEN_COMMAND} failed ({})", output.status).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_command(command: &str) -> Tokens {
        Tokens::from_properties(&[(TOKEN_COMMAND.into(), command.into())].into())
    }

    #[test]
    fn clients_share_one_token() {
        let tokens = from_command("echo token-$$");
        assert_eq!(tokens.get().unwrap().token, tokens.clone().get().unwrap().token);
    }

    #[test]
    fn unusable_tokens_are_reported_without_secrets() {
        let expired = format!("echo secret.{}.", URL_SAFE_NO_PAD.encode(r#"{"exp":1000}"#));
        for (command, expected) in [
            (expired.as_str(), "the token has expired"),
            ("echo two secrets", "expected one token and nothing else"),
            ("echo secret; exit 3", "tenure.oauth.token.command failed (exit status: 3)"),
        ] {
            assert_eq!(from_command(command).get().err().unwrap().to_string(), expected);
        }
    }
}
