//! A user name and a password that change while the process runs.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use tokio::sync::Mutex;

use super::{BoxError, SinkError};
use crate::failure::describe;
use crate::repeats::ANY_GROUP;

/// The longest run of a command or a callback.
const FETCH_MAX: Duration = Duration::from_secs(10);

/// How long a result is reused, so that a pool that fills runs a command once.
const REUSE: Duration = Duration::from_secs(2);

/// Exit codes of a shell that cannot find or execute the command.
const NOT_EXECUTED: [i32; 2] = [126, 127];

/// Starts the message of each error that refused credentials or certificates cause.
///
/// It is text because such errors reach the consumer as text, also from other languages.
#[doc(hidden)]
pub const LOGIN_FAILED: &str = "login failed: ";

type Callback = dyn Fn() -> BoxFuture<'static, Result<String, BoxError>> + Send + Sync;

/// The source of a value that is read again for new connections. A final line break is not part of the value.
#[derive(Clone)]
pub struct Secret(Source);

#[derive(Clone)]
enum Source {
    File(PathBuf),
    Command(String),
    Callback(Arc<Callback>),
}

impl Secret {
    /// The content of a file, such as a mounted Kubernetes secret.
    #[must_use]
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(Source::File(path.into()))
    }

    /// The output of a shell command, which must finish within 10 seconds.
    #[must_use]
    pub fn command(command: impl Into<String>) -> Self {
        Self(Source::Command(command.into()))
    }

    /// The result of an async function, which must finish within 10 seconds.
    #[must_use]
    pub fn callback<F>(callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, BoxError>> + Send + 'static,
    {
        Self(Source::Callback(Arc::new(move || Box::pin(callback()))))
    }

    async fn read(&self, subject: &str) -> Result<String, Unreadable> {
        let fetch = async {
            match &self.0 {
                Source::File(path) => read_file(path),
                Source::Command(command) => run(command).await,
                Source::Callback(callback) => {
                    callback().await.map_err(|error| Unreadable::transient(describe(&*error)))
                }
            }
        };
        let fetched = tokio::time::timeout(FETCH_MAX, fetch).await.unwrap_or_else(|_| {
            Err(Unreadable::transient(format!("no result within {FETCH_MAX:?}")))
        });

        fetched.and_then(|text| single_line(&text)).map_err(|error| Unreadable {
            cause: format!("cannot read the {subject} from its {self:?}: {}", error.cause),
            ..error
        })
    }
}

/// Omits the path and the command, either of which may contain a secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Source::File(_) => "file",
            Source::Command(_) => "command",
            Source::Callback(_) => "callback",
        })
    }
}

/// Replaces the user name or the password of a database URL. The default replaces neither.
///
/// ```
/// use tenure_sdk::sink::{Login, Secret};
///
/// let login = Login::default().password(Secret::file("/run/secrets/database-password"));
/// ```
#[derive(Clone, Default)]
pub struct Login {
    user: Option<Secret>,
    password: Option<Secret>,
    last: Arc<Mutex<Option<Reading>>>,
}

// A panic in a callback leaves the cache unchanged. Released types that hold a login have these traits.
impl UnwindSafe for Login {}
impl RefUnwindSafe for Login {}

struct Reading {
    /// `None` once the values are known to be outdated.
    at: Option<Instant>,
    result: Result<LoginValues, Unreadable>,
}

/// The current values of a [`Login`]. `None` keeps the value of the URL.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginValues {
    /// The user name.
    pub user: Option<String>,
    /// The password or token.
    pub password: Option<String>,
}

impl Login {
    /// Sets the source of the user name.
    #[must_use]
    pub fn user(self, user: Secret) -> Self {
        Self { user: Some(user), password: self.password, last: Arc::default() }
    }

    /// Sets the source of the password.
    #[must_use]
    pub fn password(self, password: Secret) -> Self {
        Self { user: self.user, password: Some(password), last: Arc::default() }
    }

    /// Whether it replaces anything.
    #[must_use]
    pub const fn is_set(&self) -> bool {
        self.user.is_some() || self.password.is_some()
    }

    /// How long [`Login::read`] can take.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        let secrets = self.user.iter().chain(&self.password);
        secrets.filter(|secret| !matches!(secret.0, Source::File(_))).map(|_| FETCH_MAX).sum()
    }

    /// Returns values that are at most 2 seconds old. If reading fails, logs that and returns the previous values.
    ///
    /// # Errors
    ///
    /// If no reading has succeeded yet: [`SinkError::Transient`] for a command or a callback that fails, and otherwise
    /// [`SinkError::Misconfigured`].
    pub async fn read(&self) -> Result<LoginValues, SinkError> {
        let mut last = self.last.lock().await;
        if let Some(reading) =
            last.as_ref().filter(|reading| reading.at.is_some_and(|at| at.elapsed() < REUSE))
        {
            return Ok(reading.result.clone()?);
        }

        let result = match (self.fetch().await, last.take().map(|reading| reading.result)) {
            (Err(error), Some(Ok(previous))) => {
                crate::warn_or_count!(
                    ANY_GROUP,
                    "logging in with the previous credentials",
                    error.cause
                );
                Ok(previous)
            }
            (result, _) => result,
        };
        *last = Some(Reading { at: Some(Instant::now()), result: result.clone() });
        Ok(result?)
    }

    /// Whether the user name can change.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// The current user name, if a file has it. A command or a callback may create a user at each call.
    pub(super) fn user_in_file(&self) -> Option<String> {
        let Source::File(path) = &self.user.as_ref()?.0 else { return None };
        single_line(&read_file(path).ok()?).ok()
    }

    /// Makes the next [`Login::read`] fetch the values.
    pub(super) async fn expire(&self) {
        if let Some(reading) = &mut *self.last.lock().await {
            reading.at = None;
        }
    }

    async fn fetch(&self) -> Result<LoginValues, Unreadable> {
        let mut values = LoginValues::default();
        if let Some(user) = &self.user {
            values.user = Some(user.read("user name").await?);
        }
        if let Some(password) = &self.password {
            values.password = Some(password.read("password").await?);
        }
        Ok(values)
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).field("password", &self.password).finish()
    }
}

impl fmt::Debug for LoginValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginValues").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct Unreadable {
    cause: String,
    is_transient: bool,
}

impl Unreadable {
    fn transient(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), is_transient: true }
    }

    fn permanent(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), is_transient: false }
    }
}

impl From<Unreadable> for SinkError {
    fn from(Unreadable { cause, is_transient }: Unreadable) -> Self {
        if is_transient { Self::transient(cause) } else { Self::Misconfigured(cause) }
    }
}

/// The error omits the path, because a user may have set the password in its place.
fn read_file(path: &Path) -> Result<String, Unreadable> {
    tenure_text::read(path).map_err(|error| Unreadable::permanent(error.problem().to_string()))
}

/// The error omits the command and its output, which may contain secrets.
async fn run(command: &str) -> Result<String, Unreadable> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true);
    let output = shell.output().await.map_err(|error| Unreadable::transient(error.to_string()))?;

    if !output.status.success() {
        return Err(Unreadable {
            cause: format!("it failed ({}); run it in a shell to see its error", output.status),
            is_transient: !output.status.code().is_some_and(|code| NOT_EXECUTED.contains(&code)),
        });
    }
    String::from_utf8(output.stdout).map_err(|_| Unreadable::permanent("the output is not UTF-8"))
}

fn single_line(text: &str) -> Result<String, Unreadable> {
    let line = text.trim_end_matches(['\r', '\n']);
    if line.is_empty() {
        return Err(Unreadable::permanent("the value is empty"));
    }
    if line.contains(['\n', '\0']) {
        return Err(Unreadable::permanent("expected one line with the value and nothing else"));
    }
    Ok(line.to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    async fn password_of(secret: Secret) -> Result<String, SinkError> {
        Ok(Login::default().password(secret).read().await?.password.unwrap())
    }

    #[tokio::test]
    async fn only_the_final_line_break_is_removed() {
        let printed = password_of(Secret::command(r"printf ' a:b@c \r\n'")).await;
        assert_eq!(printed.unwrap(), " a:b@c ");
    }

    #[tokio::test]
    async fn unusable_values_are_reported_without_secrets() {
        for (secret, expected, is_transient) in [
            (Secret::command("echo hunter2; echo hunter2 >&2; exit 3"), "exit status: 3", true),
            (Secret::command("./hunter2"), "exit status: 127", false),
            (Secret::command("echo hunter2; echo hunter2"), "one line", false),
            (Secret::command("echo"), "empty", false),
            (Secret::file("hunter2"), "password from its file", false),
        ] {
            let error = password_of(secret).await.unwrap_err();
            let text = error.to_string();
            assert!(text.contains(expected) && !text.contains("hunter2"), "{text}");
            assert_eq!(matches!(error, SinkError::Transient { .. }), is_transient, "{text}");
        }
    }

    #[tokio::test]
    async fn value_is_reused_briefly_and_outlasts_a_failed_reading() {
        let calls = Arc::new(AtomicU32::new(0));
        let login = Login::default().password(Secret::callback(move || {
            let call = calls.fetch_add(1, Ordering::SeqCst);
            async move { if call == 1 { Err("down".into()) } else { Ok(call.to_string()) } }
        }));
        let read_after = async |age: Duration| {
            if let Some(reading) = &mut *login.last.lock().await {
                reading.at = Some(Instant::now() - age);
            }
            login.read().await.unwrap().password.unwrap()
        };

        for (age, expected) in [(REUSE, "0"), (Duration::ZERO, "0"), (REUSE, "0"), (REUSE, "2")] {
            assert_eq!(read_after(age).await, expected);
        }
    }
}
