//! What operators see of a reason, and how they select and group records by it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use tenure_sdk::details;
use tenure_sdk::letters::wire;
use tenure_sdk::model::limits::NAME_BYTES_MAX;
use tenure_sdk::redact::redact_urls;

use super::Disclosure;

/// Letters of further groups count only toward the total.
const GROUPS_MAX: usize = 10_000;

/// The part of a reason that a route discloses.
pub(super) struct Reason {
    pub(super) text: String,
    pub(super) is_cut: bool,
}

impl Reason {
    /// With a limit, the reason also loses the secrets of its URLs. Its details are as private as its record.
    pub(super) fn new(stored: &str, disclosure: Disclosure) -> Self {
        let Some(bytes_max) = disclosure.reason_bytes_max() else {
            return Self { text: stored.to_owned(), is_cut: false };
        };

        let summary = if disclosure.has_records() { None } else { details::remove(stored) };
        let mut text = redact_urls(summary.as_deref().unwrap_or(stored));
        let is_cut = text.len() > bytes_max;
        text.truncate(text.floor_char_boundary(bytes_max));
        Self { text, is_cut }
    }

    /// The start of the text with `#` for each word that has a digit, such as an ID. Without details, it is the same on every route.
    fn pattern(&self) -> String {
        let is_separator = |each: char| !each.is_alphanumeric() && each != '-';
        let text = redact_urls(&self.text);
        let start = &text[..text.floor_char_boundary(NAME_BYTES_MAX)];

        let mut pattern = String::new();
        for piece in start.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            pattern += if word.bytes().any(|byte| byte.is_ascii_digit()) { "#" } else { word };
            pattern += &piece[word.len()..];
        }
        pattern
    }
}

/// A selection's conditions on reasons.
#[derive(Clone)]
pub(super) struct Filter {
    /// The wanted text as it was typed, in lower case.
    typed: String,
    /// The same after [`unescape`].
    unescaped: String,
    key: Option<Vec<u8>>,
}

impl Filter {
    /// `None` if the selection has no such condition.
    pub(super) fn of(selection: &wire::LetterSelection) -> Option<Self> {
        let wire::LetterSelection { matching, reason_key, .. } = selection;
        (!matching.is_empty() || reason_key.is_some()).then(|| Self {
            typed: fold_case(matching),
            unescaped: fold_case(&unescape(matching)),
            key: reason_key.clone(),
        })
    }

    pub(super) fn selects(&self, reason: &Reason) -> bool {
        // The text may come from a list through the cluster, which hides the secrets of URLs and the details.
        let is_in_redacted =
            || self.typed.contains("***") && self.is_in(&redact_urls(&reason.text));
        let is_in_summary = || details::remove(&reason.text).is_some_and(|text| self.is_in(&text));

        (self.is_in(&reason.text)
            || is_in_redacted()
            || is_in_summary()
            || self.names_group_of(reason))
            && self.key.as_ref().is_none_or(|key| key == reason.pattern().as_bytes())
    }

    fn is_in(&self, text: &str) -> bool {
        fold_case(text).contains(&self.typed)
            || fold_case(&unescape(text)).contains(&self.unescaped)
    }

    /// Only the whole pattern selects a group, so that a `#` in any other text stays that character.
    fn names_group_of(&self, reason: &Reason) -> bool {
        self.typed.contains('#')
            && fold_case(&unescape(&reason.pattern())).trim() == self.unescaped.trim()
    }
}

/// The numbers of letters by pattern.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<String, wire::ReasonCount>);

impl Groups {
    pub(super) fn add(&mut self, reason: Reason) {
        let has_room = self.0.len() < GROUPS_MAX;
        match self.0.entry(reason.pattern()) {
            Entry::Occupied(mut group) => {
                // Equal reasons keep their numbers, which may be error codes.
                if group.get().reason != reason.text {
                    group.get_mut().reason = group.key().clone();
                }
                group.get_mut().count += 1;
            }
            Entry::Vacant(group) if has_room => {
                let key = group.key().clone().into_bytes();
                group.insert(wire::ReasonCount { reason: reason.text, count: 1, key });
            }
            Entry::Vacant(_) => {}
        }
    }

    pub(super) fn largest(self, limit: usize) -> Vec<wire::ReasonCount> {
        let mut groups = Vec::from_iter(self.0.into_values());
        groups.sort_by_key(|group| std::cmp::Reverse(group.count));
        groups.truncate(limit);
        groups
    }
}

/// Sigma has another lower case at the end of a word.
fn fold_case(text: &str) -> String {
    text.to_lowercase().replace('ς', "σ")
}

/// Resolves the escapes with which a table prints control characters, and with which a database that is not in UTF-8 stores
/// other characters.
fn unescape(text: &str) -> String {
    let mut pieces = text.split('\\');
    let mut units = Vec::from_iter(pieces.next().unwrap_or_default().encode_utf16());

    for piece in pieces {
        let (unit, rest) = split_escape(piece).unwrap_or((b'\\'.into(), piece));
        units.push(unit);
        units.extend(rest.encode_utf16());
    }
    String::from_utf16_lossy(&units)
}

/// Returns the UTF-16 unit for which the text after a backslash stands, and the rest of that text.
fn split_escape(piece: &str) -> Option<(u16, &str)> {
    let (digits, rest) = match piece.split_at_checked(1)? {
        ("n", rest) => return Some((b'\n'.into(), rest)),
        ("r", rest) => return Some((b'\r'.into(), rest)),
        ("t", rest) => return Some((b'\t'.into(), rest)),
        ("u", rest) if rest.starts_with('{') => rest[1..].split_once('}')?,
        ("u", rest) => rest.split_at_checked(4)?,
        _ => return None,
    };
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selects(matching: &str, reason: &str) -> bool {
        let selection = wire::LetterSelection { matching: matching.into(), ..Default::default() };
        Filter::of(&selection).unwrap().selects(&Reason::new(reason, Disclosure::Whole))
    }

    #[test]
    fn text_selects_the_reasons_that_contain_it_or_the_group_that_it_names() {
        for (matching, reason, expected) in [
            ("CURRENCY", "order 7 has no currency", true),
            ("order # has no currency", "order 7 has no currency", true),
            ("order # has no currency", "order 7 has no currency code", false),
            ("order #", "order 7 has no currency", false),
            ("order #", "order #7", true),
            (r"# errors\nprice\u{1b}", "2 errors\nprice\u{1b}", true),
            ("//***@h/?*** is", "https://ann:pw@h/?key=k is gone", true),
            (
                "JSON: unknown variant, at line",
                "cannot decode JSON: unknown variant `x` at line 1 column 3",
                true,
            ),
            ("new", r"C:\new", true),
            ("über 😀", r"\u00dcber \ud83d\ude00", true),
            (r"\u{", r"a\u", false),
        ] {
            assert_eq!(selects(matching, reason), expected, "{matching} in {reason}");
        }
    }
}
