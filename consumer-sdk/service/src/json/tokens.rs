//! Splits a JSON text without interpreting it.

use std::ops::Range;

/// Finds the strings with their quotes, the bare words such as numbers, and the punctuation. The text may be invalid.
pub(super) fn tokens(json: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;

    std::iter::from_fn(move || {
        let start = end + json[end..].iter().position(|byte| !byte.is_ascii_whitespace())?;
        let rest = &json[start..];
        let length = match rest[0] {
            b'"' => string_length(rest).unwrap_or(rest.len()),
            _ => rest.iter().take_while(|byte| is_in_word(**byte)).count().max(1),
        };

        end = start + length;
        Some(start..end)
    })
}

const fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.')
}

/// `None` if the string at the start of `text` has no end.
fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += text.get(at..)?.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}
