//! What operators see of a reason. Matching and grouping use the same text, because repeated searches would reveal the rest.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use tenure_sdk::letters::wire;
use tenure_sdk::model::limits::NAME_BYTES_MAX;
use tenure_sdk::redact::redact_urls;

/// Letters of further groups count only toward the total.
const GROUPS_MAX: usize = 10_000;

/// The part of a reason that may leave the service.
pub(super) struct Reason {
    pub(super) text: String,
    pub(super) is_cut: bool,
}

impl Reason {
    pub(super) fn new(stored: &[u8], bytes_max: usize) -> Self {
        let mut text = redact_urls(&String::from_utf8_lossy(stored));
        let is_cut = text.len() > bytes_max;
        text.truncate(text.floor_char_boundary(bytes_max));
        Self { text, is_cut }
    }

    pub(super) fn is_selected_by(&self, selection: &wire::LetterSelection) -> bool {
        let wanted = &selection.matching;
        (wanted.is_empty() || fold_case(&self.text).contains(&fold_case(wanted)))
            && selection.reason_key.as_ref().is_none_or(|key| key == self.pattern().as_bytes())
    }

    /// The text with `#` for each word that has a digit, such as an ID.
    fn pattern(&self) -> String {
        let is_separator = |each: char| !each.is_alphanumeric() && each != '-';
        let start = &self.text[..self.text.floor_char_boundary(NAME_BYTES_MAX)];

        let mut pattern = String::new();
        for piece in start.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            pattern += if word.bytes().any(|byte| byte.is_ascii_digit()) { "#" } else { word };
            pattern += &piece[word.len()..];
        }
        pattern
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
