//! Finds a text in a reason in any case, whatever the locale and the encoding of the database.

use std::collections::BTreeSet;

/// The reason in UTF-8, as the hexadecimal digits that [`pattern`] matches.
pub(super) const DIGITS: &str = "encode(convert_to(reason, 'UTF8'), 'hex')";

/// A regular expression that matches the [`DIGITS`] of a reason that contains `text`.
pub(super) fn pattern(text: &str) -> String {
    let groups = text.chars().map(|character| {
        let spellings = cases(character).into_iter().flat_map(|case| [escaped(&case), case]);
        let digits: BTreeSet<_> = spellings.map(|spelling| hex(&spelling)).collect();
        format!("(?:{})", Vec::from_iter(digits).join("|"))
    });
    format!("^(?:..)*{}", groups.collect::<String>())
}

fn cases(character: char) -> Vec<String> {
    let upper = character.to_uppercase().to_string();
    let mut cases = vec![character.to_string(), character.to_lowercase().to_string()];
    // Sigma has another lower case at the end of a word.
    cases.extend((upper == "Σ").then(|| "ς".to_owned()));
    cases.extend([upper.to_lowercase(), upper]);
    cases
}

/// As a service stores text in a database that is not in UTF-8.
fn escaped(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect()
}

fn hex(text: &str) -> String {
    super::render::to_hex(text.as_bytes())
}
