//! Recognizes Diesel's errors. They have no source, so a wrapper leaves only their kind and their message.

use std::error::Error;

use diesel::result::Error as DieselError;
use tenure_sdk::sink::ErrorClass;

use crate::error::debug_fields;
use crate::library::ServerError;

/// The SQLSTATE of each kind that has only one.
const KINDS: [(&str, &str); 8] = [
    ("RestrictViolation", "23001"),
    ("NotNullViolation", "23502"),
    ("ForeignKeyViolation", "23503"),
    ("UniqueViolation", "23505"),
    ("CheckViolation", "23514"),
    ("ExclusionViolation", "23P01"),
    ("ReadOnlyTransaction", "25006"),
    ("SerializationFailure", "40001"),
];

/// How the server's English messages start, for the SQLSTATEs that need more than a retry.
const CODES: [(&str, &str); 14] = [
    ("cached plan must not change", "0A000"),
    ("value too long for type", "22001"),
    ("numeric field overflow", "22003"),
    ("smallint out of range", "22003"),
    ("integer out of range", "22003"),
    ("bigint out of range", "22003"),
    ("timestamp out of range", "22008"),
    ("division by zero", "22012"),
    ("invalid byte sequence for encoding", "22021"),
    ("invalid input ", "22P02"),
    ("unsupported Unicode escape sequence", "22P05"),
    ("deadlock detected", "40P01"),
    ("canceling statement due to statement timeout", "57014"),
    ("canceling statement due to user request", "57014"),
];

/// The same for the routines that change the meaning of a SQLSTATE. Diesel never reports a routine.
const ROUTINES: [(&str, &str); 4] = [
    ("cached plan must not change", "RevalidateCachedQuery"),
    ("cannot set transaction read-write mode", "call_bool_check_hook"),
    ("database is not accepting commands", "GetNewTransactionId"),
    ("no partition of relation", "ExecFindPartition"),
];

/// Tenure's own driver recognizes the messages of deadpool.
const MESSAGES: [(&str, ErrorClass); 2] = [
    ("Timed out in bb8", ErrorClass::Transient),
    ("The transaction manager is broken", ErrorClass::Transient),
];

pub(super) fn server_error(link: &(dyn Error + 'static)) -> Option<ServerError> {
    let error = if let Some(DieselError::DatabaseError(_, fields)) = link.downcast_ref() {
        ServerError::new(fields.sqlstate()?.as_str(), fields.message(), fields.details())
    } else {
        let (kind, message) = kind_and_message(link)?;
        ServerError::new(
            look_up(&KINDS, &kind).or_else(|| look_up(&CODES, &message))?,
            &message,
            None,
        )
    };

    let routine = look_up(&ROUTINES, &error.message);
    Some(error.with_routine(routine))
}

/// An error of the database whose SQLSTATE is unknown may be an outage, and must not make a dead letter.
pub(super) fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
    let unknown = kind_and_message(link);
    // A record needs more parameters than one statement can have.
    if unknown.as_ref().is_some_and(|(_, message)| message.starts_with("error encoding message")) {
        return Some(ErrorClass::Data);
    }

    if unknown.is_some() || debug_fields(link, "BadConnection(").is_some() {
        return Some(ErrorClass::Transient);
    }
    ErrorClass::of_message(link, &MESSAGES)
}

fn kind_and_message(link: &dyn Error) -> Option<(String, String)> {
    let fields = debug_fields(link, "DatabaseError(")?;
    let [kind, message, ..] = &*fields else { return None };
    Some((kind.clone(), message.strip_prefix('"')?.strip_suffix('"')?.to_owned()))
}

fn look_up(table: &[(&str, &'static str)], text: &str) -> Option<&'static str> {
    table.iter().find(|(start, _)| text.starts_with(start)).map(|(_, found)| *found)
}
