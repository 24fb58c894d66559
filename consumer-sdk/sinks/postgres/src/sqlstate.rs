//! What a SQLSTATE means, whichever driver carries it.

/// Meaning of an error before COMMIT was sent: nothing was written.
///
/// | SQLSTATE | Meaning |
/// |---|---|
/// | 08xxx, 40xxx, 53xxx, 57xxx, 58xxx, 25006, 25P03, 25P04, 26000, 42P05, 55006, 55P03, 72000 | `Transient` |
/// | 21000, 22xxx except 2200H, 23xxx, 44000, 54000, P0xxx (raised by a function) | `Rejected` |
/// | everything else, such as 42xxx, 28xxx, 2200H (exhausted sequence), 25P02 (an earlier error was ignored) | `Misconfigured` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// May be tried again.
    Transient,
    /// The data is at fault.
    Rejected,
    /// An administrator must fix the setup.
    Misconfigured,
}

impl Meaning {
    /// Meaning of a SQLSTATE, five characters.
    #[must_use]
    pub fn of(code: &str) -> Self {
        match (code, code.get(..2).unwrap_or_default()) {
            ("25006" | "25P03" | "25P04" | "26000" | "42P05" | "55006" | "55P03" | "72000", _)
            | (_, "08" | "40" | "53" | "57" | "58") => Self::Transient,
            ("2200H", _) => Self::Misconfigured,
            ("54000", _) | (_, "21" | "22" | "23" | "44" | "P0") => Self::Rejected,
            _ => Self::Misconfigured,
        }
    }

    /// As [`Meaning::of`], for SQLSTATEs with several causes. The error's routine, unlike its message, is not translated.
    #[must_use]
    pub fn of_routine(code: &str, routine: Option<&str>) -> Self {
        match (code, routine) {
            _ if is_stale_session(code, routine) => Self::Transient,
            // Wraparound protection, and a table partition that has not been created yet.
            ("54000", Some("GetNewTransactionId" | "GetNewMultiXactId"))
            | ("23514", Some("ExecFindPartition")) => Self::Misconfigured,
            _ => Self::of(code),
        }
    }
}

/// Whether an error repeats until the connection is replaced: the server is read-only, or a prepared statement is invalid.
#[must_use]
pub fn is_stale_session(code: &str, routine: Option<&str>) -> bool {
    matches!(
        (code, routine),
        ("25006" | "26000" | "42P05", _)
            | ("0A000", Some("call_bool_check_hook" | "RevalidateCachedQuery"))
    )
}

/// A statement has timed out, or has been cancelled.
#[cfg(feature = "sdk")]
pub(crate) const QUERY_CANCELED: &str = "57014";

/// The server has ended this transaction to resolve a deadlock.
#[cfg(feature = "sdk")]
pub(crate) const DEADLOCK_DETECTED: &str = "40P01";

/// The transaction must be repeated because of its isolation level.
#[cfg(feature = "sdk")]
pub(crate) const SERIALIZATION_FAILURE: &str = "40001";

/// A statement has waited for `lock_timeout`.
#[cfg(feature = "sdk")]
pub(crate) const LOCK_NOT_AVAILABLE: &str = "55P03";

/// Whether the transaction has met a deadlock or a serialization failure.
#[cfg(feature = "sdk")]
pub(crate) fn is_conflict(code: &str) -> bool {
    matches!(code, SERIALIZATION_FAILURE | DEADLOCK_DETECTED)
}

/// Why a function of parallel keys has refused a call or a checkpoint.
#[cfg(feature = "sdk")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkerRefusal {
    Finished,
    LostCommits,
    OpenCall,
}

#[cfg(feature = "sdk")]
impl MarkerRefusal {
    pub(crate) fn of(code: &str) -> Option<Self> {
        match code {
            "TN004" => Some(Self::Finished),
            "TN006" => Some(Self::LostCommits),
            "TN007" => Some(Self::OpenCall),
            _ => None,
        }
    }
}

#[cfg(feature = "sdk")]
impl std::fmt::Display for MarkerRefusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Finished => "the record is already finished",
            Self::LostCommits => "the database has lost commits in a failover or a restore",
            Self::OpenCall => "an earlier call of the record is still open at the database",
        })
    }
}

#[cfg(feature = "sdk")]
impl std::error::Error for MarkerRefusal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqlstate_tells_what_may_be_tried_again_and_what_is_the_datas_fault() {
        for (code, meaning) in [
            ("40001", Meaning::Transient),
            ("57P01", Meaning::Transient),
            ("08006", Meaning::Transient),
            ("23505", Meaning::Rejected),
            ("25P02", Meaning::Misconfigured),
            ("25006", Meaning::Transient),
            ("25P04", Meaning::Transient),
            ("TN002", Meaning::Misconfigured),
            ("", Meaning::Misconfigured),
        ] {
            assert_eq!(Meaning::of(code), meaning, "{code}");
        }
    }
}
