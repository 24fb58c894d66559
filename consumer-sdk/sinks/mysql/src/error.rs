//! What an error of MySQL or MariaDB means.

use std::error::Error as StdError;
use std::io::ErrorKind;

use sqlx::Error;
use sqlx::error::DatabaseError;
use sqlx::mysql::MySqlDatabaseError;
use tenure_sdk::details;
use tenure_sdk::sink::{ErrorClass, LOGIN_FAILED, Recorder, SinkError};

/// Numbers of what may pass.
const PASSING: [u16; 29] = [
    1021, 1037, 1038, 1040, 1041, 1047, 1053, 1114, 1158, 1159, 1160, 1161, 1180, 1181, 1203, 1205,
    1206, 1213, 1226, 1317, 1412, 1615, 1927, 1969, 3024, 3032, 3101, 3572, 4031,
];

const READ_ONLY: [u16; 3] = [1290, 1792, 1836];

/// Numbers of what the data does, beside what its SQLSTATE says.
const OF_DATA: [u16; 10] = [1118, 1153, 1242, 1265, 1366, 1390, 1525, 3819, 3988, 4025];

/// Faults of the schema that have a SQLSTATE of the data: an exhausted `AUTO_INCREMENT`, an ambiguous column.
const OF_SCHEMA: [u16; 2] = [167, 1052];

/// Errors whose message has only the names of tables, columns, routines and users. Any other may quote a statement.
const OF_NAMES: [u16; 8] = [167, 1052, 1054, 1142, 1143, 1146, 1305, 1364];

/// Meaning of an error before COMMIT was sent: nothing was written, once the transaction is rolled back.
///
/// | Number | Meaning |
/// |---|---|
/// | 1205 (lock wait), 1213 (deadlock), 1969, 3024 (statement took too long), 1317, 1927, 4031 (ended by the server), 1040, 1203, 1226 (too many connections), 1053 (shutdown), 3032 (offline mode), 1021, 1037, 1038, 1041, 1114, 1206 (out of something), 1047, 3101 (cluster), 1290, 1792, 1836 (read-only), 1412, 1615, 3572, 1180, 1181, 1158 to 1161; no number: the connection broke | `Transient` |
/// | SQLSTATE 22xxx, 23xxx, 45000; 1153 (packet too large), 1390 (too many parameters), 1525 (invalid date), 1118, 1242, 1265, 1366, 3819, 3988, 4025 | `Rejected` |
/// | everything else: 1146 (no such table), 1054, 1064, 1044, 1045, 1142, 1305, 1364 (a column without a default), 167, 1052 | `Misconfigured` |
#[must_use]
pub fn classify(error: Error) -> SinkError {
    Recorder::record_in_handler(match meaning_of(&error) {
        Meaning::Transient => SinkError::transient(error),
        Meaning::Rejected => SinkError::Rejected(Box::new(error)),
        Meaning::Misconfigured => SinkError::Misconfigured(describe(&error)),
    })
}

/// The class of one link of a handler's error chain, if it comes from the driver.
pub(crate) fn class_of(error: &(dyn StdError + 'static)) -> Option<ErrorClass> {
    let meaning = if let Some(error) = error.downcast_ref() {
        meaning_of(error)
    } else if let Some(boxed) = error.downcast_ref::<Box<dyn DatabaseError>>() {
        of_server(boxed.try_downcast_ref()?)
    } else if let Some(cause) = error.downcast_ref() {
        of_server(cause)
    } else if let Some(meaning) = of_server_message(&error.to_string()) {
        meaning
    } else {
        return ErrorClass::of_sqlx_message(error);
    };

    Some(match meaning {
        Meaning::Transient => ErrorClass::Transient,
        Meaning::Rejected => ErrorClass::Data,
        Meaning::Misconfigured => ErrorClass::Misconfigured,
    })
}

/// Meaning of an error of a statement over the fence table.
pub(crate) fn of_fence(error: Error) -> SinkError {
    let fix = match number(&error) {
        Some(1146) => {
            "the fence is not installed: call migrate(), or run what `tenure sink sql mysql` prints"
        }
        Some(1142 | 1143) => {
            "have an administrator run what `tenure sink sql mysql` prints, and grant SELECT, INSERT and UPDATE on its tables"
        }
        Some(1305) => {
            "the handler ended the transaction: remove its COMMIT, ROLLBACK or DDL statement, and return the error of a deadlock"
        }
        Some(_) | None => return classify(error),
    };
    SinkError::Misconfigured(format!("{}; {fix}", describe(&error)))
}

pub(crate) fn is_read_only(error: &SinkError) -> bool {
    let SinkError::Transient { source, .. } = error else { return false };
    source.downcast_ref().and_then(number).is_some_and(|number| READ_ONLY.contains(&number))
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the driver's enum is not exhaustive")]
fn meaning_of(error: &Error) -> Meaning {
    if let Some(cause) = database_error(error) {
        return of_server(cause);
    }

    match error {
        _ if is_tls(error) => Meaning::Misconfigured,
        Error::Io(_)
        | Error::Protocol(_)
        | Error::PoolTimedOut
        | Error::PoolClosed
        | Error::WorkerCrashed => Meaning::Transient,
        Error::ColumnDecode { source, .. }
            if source.to_string().starts_with("mismatched types") =>
        {
            Meaning::Misconfigured
        }
        Error::Encode(_) | Error::Decode(_) | Error::ColumnDecode { .. } | Error::RowNotFound => {
            Meaning::Rejected
        }
        _ => Meaning::Misconfigured,
    }
}

fn of_server(error: &MySqlDatabaseError) -> Meaning {
    meaning(error.number(), error.code().unwrap_or_default())
}

/// Reads the number and the SQLSTATE from the message that sqlx gives an error of the server.
fn of_server_message(text: &str) -> Option<Meaning> {
    let (number, rest) = text.strip_prefix("error returned from database: ")?.split_once(" (")?;
    let (state, _) = rest.split_once("): ")?;
    Some(meaning(number.parse().ok()?, state))
}

/// sqlx reports a refused certificate as invalid data.
fn is_tls(error: &Error) -> bool {
    let is_certificate = |cause: &std::io::Error| {
        cause.kind() == ErrorKind::InvalidData
            && cause.to_string().to_ascii_lowercase().contains("certificate")
    };
    matches!(error, Error::Tls(_)) || matches!(error, Error::Io(cause) if is_certificate(cause))
}

fn describe(error: &Error) -> String {
    let fix = match number(error) {
        Some(1045 | 1698 | 3159) => "; check the user name, the password and ssl-mode",
        Some(1820 | 1862 | 3118 | 4151) => "; the password has expired, or the account is locked",
        Some(1044 | 1049) => "; check the database name and the user's grants",
        None if is_tls(error) => {
            "; check ssl-mode, that ssl-ca is the server's CA, and that its certificate names this host"
        }
        Some(_) | None => "",
    };
    let start = if fix.is_empty() { "" } else { LOGIN_FAILED };
    match database_error(error) {
        Some(cause) if fix.is_empty() && !OF_NAMES.contains(&cause.number()) => {
            details::join(format_args!("error {}", cause.number()), cause.message())
        }
        Some(cause) => format!("{start}{} ({}){fix}", cause.message(), cause.number()),
        None => format!("{start}{error}{fix}"),
    }
}

pub(crate) fn number(error: &Error) -> Option<u16> {
    database_error(error).map(MySqlDatabaseError::number)
}

fn database_error(error: &sqlx::Error) -> Option<&MySqlDatabaseError> {
    error.as_database_error()?.try_downcast_ref::<MySqlDatabaseError>()
}

#[derive(Debug, PartialEq, Eq)]
enum Meaning {
    Transient,
    Rejected,
    Misconfigured,
}

fn meaning(number: u16, state: &str) -> Meaning {
    let class = state.get(..2).unwrap_or_default();
    if PASSING.contains(&number) || READ_ONLY.contains(&number) {
        Meaning::Transient
    } else if OF_SCHEMA.contains(&number) {
        Meaning::Misconfigured
    } else if OF_DATA.contains(&number) || ["22", "23", "45"].contains(&class) {
        Meaning::Rejected
    } else {
        Meaning::Misconfigured
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_pass_is_told_from_what_someone_must_look_at() {
        for (number, state, expected) in [
            (1205, "HY000", Meaning::Transient),
            (1213, "40001", Meaning::Transient),
            (1969, "70100", Meaning::Transient),
            (3032, "HY000", Meaning::Transient),
            (1525, "HY000", Meaning::Rejected),
            (1062, "23000", Meaning::Rejected),
            (1406, "22001", Meaning::Rejected),
            (3988, "HY000", Meaning::Rejected),
            (1644, "45000", Meaning::Rejected),
            (1146, "42S02", Meaning::Misconfigured),
            (1045, "28000", Meaning::Misconfigured),
            (1836, "HY000", Meaning::Transient),
            (1305, "42000", Meaning::Misconfigured),
        ] {
            assert_eq!(meaning(number, state), expected, "{number}");
        }
    }
}
