//! What an exception of the other language means. The tables are those of the Rust sinks.

use tenure::sdk::sink::{ErrorClass, SinkError};
use tenure_sink_postgres::{Meaning, is_stale_session};
use tenure_sink_sqlite::class_of_name;

use crate::call::Failure;

impl Failure {
    /// `None` unless a database error caused it.
    pub(crate) fn class(&self) -> Option<ErrorClass> {
        let code = self.code.as_deref()?;
        let of_postgres = || Meaning::of_routine(code, self.routine.as_deref()).into();
        Some(class_of_name(code, self.detail.as_deref()).unwrap_or_else(of_postgres))
    }

    pub(crate) fn is_lost_connection(&self) -> bool {
        self.code.as_deref().is_some_and(|code| code.starts_with("08") || code.starts_with("57P"))
    }

    pub(crate) fn is_stale_session(&self) -> bool {
        self.code.as_deref().is_some_and(|code| is_stale_session(code, self.routine.as_deref()))
    }

    /// The index of the one among the causes of an exception that decides its class. An outage takes precedence, so that
    /// it never makes a dead letter.
    #[must_use]
    pub fn decisive(causes: &[Self]) -> usize {
        causes.iter().position(Self::is_transient).unwrap_or(0)
    }

    /// Whether it is a database error that may not recur, such as a deadlock or a lost connection.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.class() == Some(ErrorClass::Transient)
    }
}

/// For the failure of one of Tenure's own statements.
impl From<Failure> for SinkError {
    fn from(failure: Failure) -> Self {
        match failure.class() {
            Some(ErrorClass::Data) => Self::Rejected(failure.into()),
            Some(ErrorClass::Misconfigured) => Self::Misconfigured(failure.message),
            Some(_) | None => Self::transient(failure),
        }
    }
}
