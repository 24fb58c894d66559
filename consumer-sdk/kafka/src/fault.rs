//! Explains connection and authorization failures.

use std::fmt;

use tenure_sdk::sink::LOGIN_FAILED;

/// Why a client cannot use the brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// The cause and, if known, the fix.
    pub message: String,
    /// Whether the fault lasts until credentials, certificates or ACLs are changed.
    pub is_permanent: bool,
}

impl Fault {
    /// Interprets librdkafka's report of a failed connection. Its error codes do not distinguish a rejected
    /// handshake from an interrupted one.
    pub(crate) fn from_report(report: &str) -> Self {
        // The timing would make every repetition a different message.
        let report = report.rsplit_once(" (after ").map_or(report, |(report, _)| report);
        let report = report
            .split_once("]: ")
            .filter(|_| report.starts_with("[thrd:"))
            .map_or(report, |(_, rest)| rest);
        let after = |marker| report.split_once(marker).map(|(_, rest)| rest);

        let message = if report.contains("certificate verify failed") {
            "the Kafka broker's certificate is not trusted or does not match its host name: \
             set ssl.ca.location to its CA certificate and use a host name that it lists"
                .to_owned()
        } else if report.contains(" alert ")
            && (report.contains("certificate") || report.contains("unknown ca"))
        {
            "Kafka requires a client certificate that it trusts: check ssl.certificate.location and ssl.key.location"
                .to_owned()
        } else if let Some(cause) = after("OAUTHBEARER token: ") {
            let message = format!("no OAuth token for Kafka: {cause}");
            // The token command is slow once, for example while its node starts many processes.
            if cause.contains(crate::oauth::TIMED_OUT) {
                return Self { message, is_permanent: false };
            }
            message
        } else if report.contains("Unsupported SASL mechanism") {
            let supported = after("supported mechanisms: ").unwrap_or("the broker's mechanisms");
            format!("Kafka rejects the SASL mechanism: set sasl.mechanism to one of {supported}")
        } else if let Some(cause) = after("SASL authentication error: ")
            && !cause.contains("Local: ")
        {
            format!(
                "Kafka authentication failed: check the user name and password, or the token ({cause})"
            )
        } else {
            let message = format!(
                "cannot connect to Kafka: check the address and security.protocol ({report})"
            );
            return Self { message, is_permanent: false };
        };
        Self { message: format!("{LOGIN_FAILED}{message}"), is_permanent: true }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Describes a missing ACL, such as `READ` on the `topic` `orders`.
#[must_use]
pub fn missing_acl(operation: &str, resource_type: &str, name: &str) -> String {
    format!(
        "Kafka denies access to {resource_type} {name}: check the name, or add an ACL that allows {operation} on it"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_command_is_retried_after_a_timeout_and_not_after_a_failure() {
        let is_permanent = |cause| {
            let report = format!("Failed to acquire SASL OAUTHBEARER token: the command {cause}");
            Fault::from_report(&report).is_permanent
        };

        assert!(!is_permanent("timed out after 10s"));
        assert!(is_permanent("failed (exit status: 1)"));
    }

    #[test]
    fn interrupted_handshake_is_not_blamed_on_credentials() {
        for report in [
            "b:1/1: SSL handshake failed: Disconnected: connection reset by peer",
            "b:1/1: SASL authentication error: SaslAuthenticateRequest failed: Local: Broker transport failure",
        ] {
            let fault =
                Fault::from_report(&format!("[thrd:b:1/1]: {report} (after 3ms in state DOWN)"));
            assert!(
                !fault.is_permanent && fault.message.ends_with(&format!("({report})")),
                "{fault:?}"
            );
        }
    }
}
