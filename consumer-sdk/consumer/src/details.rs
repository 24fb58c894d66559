//! Separates what an error's text may quote of a record from what the coordinator may learn.
//!
//! Where an error leaves the user's code or a driver, its text becomes `SUMMARY; details: MESSAGE`. The summary has only
//! the type, the code and the place. Wrappers add their own words in front, so everything after the first separator is
//! private. Logs and tables keep the whole text. The bindings for Python and Java write the same separator.
//!
//! Public for Tenure's own crates only.

use std::error::Error;
use std::fmt::Display;
use std::sync::LazyLock;

use regex::Regex;

use crate::failure::causes;
use crate::redact::compile;

const SEPARATOR: &str = "; details: ";

/// Details also follow these words, as in the letters that any release has stored.
const INTRODUCTIONS: [&str; 4] =
    ["cannot decode JSON: ", "cannot deserialize: ", "invalid JSON: ", "panicked: "];

/// A summary quotes this many phrases of the details.
const PHRASES_MAX: usize = 3;

/// The parts of well-known messages that have only fixed words, and the names of a schema or a program.
static PHRASES: LazyLock<Regex> = LazyLock::new(|| {
    let phrases = [
        // PostgreSQL.
        r#"violates (unique|foreign key|check|not-null|exclusion) constraint( "NAME")?"#,
        r#"null value in column "NAME"|column "NAME" is of type"#,
        r#"(column|relation|schema) "NAME"( of relation "NAME")? does not exist"#,
        "permission denied for (table|view|schema|sequence|function) NAME",
        "deadlock detected|could not serialize access|(statement|lock) timeout|read-only transaction",
        "syntax error|invalid input syntax|division by zero|value too long|out of range",
        // MySQL.
        "Duplicate entry|for key 'NAME'|foreign key constraint fails",
        "Table 'NAME' doesn't exist|Column 'NAME' cannot be null",
        // SQLite.
        "(UNIQUE|NOT NULL|CHECK) constraint failed: NAME|FOREIGN KEY constraint failed",
        "no such (table|column): NAME|database is locked",
        // Other servers.
        "(?i-u:connection (refused|reset|closed)|timed out|(client|server) error|schema not found)",
        r"(status|status code|HTTP Error) [45][0-9]{2}(?-u:\b)",
        r"(?-u:\b)[45][0-9]{2} (Client Error|Server Error|Bad (Request|Gateway)|Unauthorized|Forbidden|Not Found)",
        r"(?-u:\b)[45][0-9]{2} (Too Many Requests|Internal Server Error|Service Unavailable|Gateway Time-?out)",
        // Decoders.
        "(missing|duplicate) field `NAME`|invalid (type|value|length)|unknown (variant|field)",
        "Cannot deserialize value of type `NAME`|Unrecognized (field|token)|magic byte",
        "at line [0-9]+ column [0-9]+",
        // Tenure.
        "would be rounded|is not an integer|starts with a schema registry ID",
        "the record (is UTF-16|is null|is too large|has no key|waits for a second opinion)",
        "a handler must not (end its transaction|send COMMIT)|unfenced write|declare it with `publishes`",
        r#"(header|field) "NAME" is absent"#,
    ];
    compile(&phrases.join("|").replace("NAME", "[[:word:].$-]{1,128}"))
});

/// The name of a type or a variant, at the start of the alternate `Debug` form.
static TYPE: LazyLock<Regex> =
    LazyLock::new(|| compile(r"\A([[:alpha:]][[:word:]:]{0,79})(?: \{\n|\(\n|\z)"));

/// In that form, the code of a database's error, or the variant in a field `kind`. No string has a raw line break there.
static CODE: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"\A(?:DbError|PgDatabaseError|MySqlDatabaseError|ServerError) \{(?s:.*?)",
        r#"\n {4}(?:code: (?:SqlState\([[:space:]]*E|")|number: )([0-9A-Z]{3,5})(?-u:\b)"#,
        r"|\n {4}kind: ([A-Z][[:alpha:]]{0,79})",
    ))
});

/// Joins a `summary` that quotes no record and the `details`, which may.
#[must_use]
pub fn join(summary: impl Display, details: impl Display) -> String {
    format!("{summary}{SEPARATOR}{details}")
}

/// Whether `text` has details.
#[must_use]
pub fn are_in(text: &str) -> bool {
    split(text).is_some()
}

/// Appends `suffix` to the summary of `text`.
#[must_use]
pub fn extend_summary(text: &str, suffix: &str) -> String {
    match split(text) {
        Some((summary, details)) => join(format_args!("{summary}{suffix}"), details),
        None => format!("{text}{suffix}"),
    }
}

/// Replaces the details of `text` with the well-known phrases in them. `None` if it has no details.
#[must_use]
pub fn remove(text: &str) -> Option<String> {
    let (summary, details) = split(text)?;

    let mut phrases = Vec::new();
    for phrase in PHRASES.find_iter(details).map(|found| found.as_str()) {
        if phrases.len() < PHRASES_MAX && !phrases.contains(&phrase) {
            phrases.push(phrase);
        }
    }

    if phrases.is_empty() {
        return Some(summary.to_owned());
    }
    Some(format!("{summary}: {}", phrases.join(", ")))
}

/// The type and the code of the root cause of `error`. `None` for a mere message.
///
/// `anyhow` hides an error's type, but forwards its alternate `Debug` form.
#[must_use]
pub fn root_type(error: &(dyn Error + 'static)) -> Option<String> {
    let root = causes(error).last()?;
    let debug = format!("{root:#?}");

    // A `Debug` form that repeats the message may begin with data.
    if debug == root.to_string() {
        return None;
    }

    let name = TYPE.captures(&debug)?.get(1)?.as_str();
    let code = CODE.captures(&debug).and_then(|found| found.get(1).or_else(|| found.get(2)));
    Some(code.map_or_else(|| name.to_owned(), |code| format!("{name} ({})", code.as_str())))
}

/// The summary and the details of `text`.
fn split(text: &str) -> Option<(&str, &str)> {
    let after = |words: &str| {
        let end = text.find(words)? + words.len();
        Some((text[..end].trim_end_matches(": "), &text[end..]))
    };

    let splits = INTRODUCTIONS.into_iter().filter_map(after).chain(text.split_once(SEPARATOR));
    splits.min_by_key(|(summary, _)| summary.len())
}

/// Whether the texts for the coordinator keep their details. By default they do.
#[derive(Clone, Debug, Default)]
pub(crate) struct Withholding {
    /// The name of the process whose log has the details, if they are withheld.
    pub(crate) client: Option<String>,
}

impl Withholding {
    pub(crate) fn apply(&self, text: &mut String) {
        if let Some(client) = &self.client
            && let Some(summary) = remove(text)
        {
            *text = format!("{summary} (details in the log of {client})");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt, io};

    use super::*;

    #[test]
    fn only_the_summary_and_known_phrases_remain() {
        for (text, expected) in [
            ("record 7: KeyError at a.py:3; details: '4111'", "record 7: KeyError at a.py:3"),
            ("Error; details: 4111; details: 4111", "Error"),
            ("handler panicked: no customer 4111", "handler panicked"),
            (
                "DbError (23505); details: duplicate key value violates unique constraint \"bills_pkey\"\n\
                 DETAIL: Key (card)=(4111) already exists.",
                "DbError (23505): violates unique constraint \"bills_pkey\"",
            ),
            (
                "Error (1062); details: Duplicate entry '4111' for key 'bills.card'",
                "Error (1062): Duplicate entry, for key 'bills.card'",
            ),
            (
                "cannot decode JSON: unknown variant `4111`, expected `card` at line 1 column 16",
                "cannot decode JSON: unknown variant, at line 1 column 16",
            ),
            ("HttpError; details: status 500 from https://h/4111", "HttpError: status 500"),
            ("E; details: 429 Client Error: slow for url: /4111", "E: 429 Client Error"),
            ("E; details: HTTP Error 503: 4111", "E: HTTP Error 503"),
        ] {
            assert_eq!(remove(text).unwrap(), expected);
        }
        assert_eq!(remove("order 7 has no currency"), None);
    }

    #[test]
    fn advice_precedes_the_details() {
        assert_eq!(extend_summary("Error; details: 4111", "; wait"), "Error; wait; details: 4111");
        assert_eq!(extend_summary("panicked: 4111", "; wait"), "panicked; wait; details: 4111");
        assert_eq!(extend_summary("timeout", "; wait"), "timeout; wait");
    }

    #[test]
    fn type_is_named_without_the_data_of_the_error() {
        #[derive(Debug, thiserror::Error)]
        #[error("{message} ({code})")]
        struct ServerError {
            message: &'static str,
            code: &'static str,
        }

        #[derive(Debug, thiserror::Error)]
        #[error("promotion {code} has expired")]
        struct Expired {
            code: &'static str,
        }

        #[derive(thiserror::Error)]
        #[error("Alice")]
        struct Verbatim;

        impl fmt::Debug for Verbatim {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        let forged = ServerError { message: "\n    code: \"41111\"", code: "23505" };
        let cases: [(Box<dyn Error>, Option<&str>); 5] = [
            (forged.into(), Some("ServerError (23505)")),
            (Expired { code: "41111" }.into(), Some("Expired")),
            (io::Error::new(io::ErrorKind::TimedOut, "4111").into(), Some("Custom (TimedOut)")),
            ("Alice".into(), None),
            (Verbatim.into(), None),
        ];
        for (error, expected) in cases {
            assert_eq!(root_type(&*error).as_deref(), expected);
        }
    }
}
