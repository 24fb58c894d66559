//! What an error of Redis means.

use redis::{ErrorKind, RedisError, ServerErrorKind};
use tenure_sdk::sink::{LOGIN_FAILED, SinkError};

/// Codes at the head of a refusal that may pass: out of memory, too few replicas, a disk that fails, a long script,
/// a server that starts, a failover.
const PASSING: [&str; 10] = [
    "OOM",
    "NOREPLICAS",
    "MISCONF",
    "BUSY",
    "LOADING",
    "TRYAGAIN",
    "CLUSTERDOWN",
    "MASTERDOWN",
    "READONLY",
    "UNBLOCKED",
];

/// How Redis 6, 7.0 and 7.2 report a missing permission.
const DENIED: [&str; 3] = ["NOPERM", "user executing the script", "ACL failure in script"];

/// Meaning of a call that the server refused, or that never left this process: nothing was written.
pub(crate) fn classify(error: RedisError) -> SinkError {
    let (text, code) = (error.to_string(), error.code().unwrap_or_default());
    let fix = if text.to_ascii_lowercase().contains("certificate") || text.contains("UnknownCA") {
        "; check ssl_ca_certs, ssl_certfile, and that the server's certificate names this host"
    } else if error.kind() == ErrorKind::AuthenticationFailed
        || ["NOAUTH", "WRONGPASS"].contains(&code)
    {
        "; check the user name and the password"
    } else if code == "NOPERM" || is_denied(&text) {
        ACL_FIX
    } else if error.is_io_error()
        || is_passing(code)
        || error.kind() == ErrorKind::Server(ServerErrorKind::NoScript)
    {
        return SinkError::transient(error);
    } else {
        ""
    };
    let start = if fix.is_empty() || fix == ACL_FIX { "" } else { LOGIN_FAILED };
    SinkError::Misconfigured(format!("{start}{text}{fix}"))
}

const ACL_FIX: &str = "; allow the command and the key with ACL SETUSER";

/// Meaning of a command's refusal inside the script, before anything was written.
pub(crate) fn refusal(text: String) -> SinkError {
    if is_passing(code_of(&text)) {
        SinkError::transient(text)
    } else if is_denied(&text) {
        SinkError::Misconfigured(format!("{text}{ACL_FIX}"))
    } else {
        SinkError::Rejected(text.into())
    }
}

/// Meaning of an error that a custom script raised before anything was written. Unless a value caused it, the script is wrong.
pub(crate) fn raised(text: String) -> SinkError {
    let is_of_value =
        ["WRONGTYPE", "value is not", "overflow"].iter().any(|words| text.contains(words));
    if is_of_value || is_passing(code_of(&text)) || is_denied(&text) {
        return refusal(text);
    }
    SinkError::Misconfigured(format!("the script failed: {text}"))
}

/// Whether the server is no longer the primary. Redis 6 puts the code of an error in a script after its own words.
pub(crate) fn is_demoted(text: &str) -> bool {
    ["READONLY", "MASTERDOWN", "UNBLOCKED"].iter().any(|code| text.contains(code))
}

fn code_of(text: &str) -> &str {
    let text = if text.starts_with("@user_script") {
        text.splitn(3, ": ").last().unwrap_or(text)
    } else {
        text
    };
    text.trim_start_matches('-').split(' ').next().unwrap_or_default()
}

fn is_denied(text: &str) -> bool {
    DENIED.iter().any(|words| text.contains(words))
}

/// Whether the outcome is not known: it was sent, and no answer came.
pub(crate) fn is_lost(error: &RedisError) -> bool {
    error.is_io_error() || error.kind() == ErrorKind::Parse
}

fn is_passing(code: &str) -> bool {
    PASSING.contains(&code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_pass_is_told_from_what_the_data_did() {
        for text in ["OOM command not allowed", "-NOREPLICAS Not enough", "MISCONF Redis is"] {
            let meaning = refusal(text.into());
            assert!(matches!(meaning, SinkError::Transient { .. }), "{meaning}");
        }
        let meaning = refusal("WRONGTYPE Operation against a key".into());
        assert!(matches!(meaning, SinkError::Rejected(_)), "{meaning}");
    }
}
