//! Which topics a handler is for.

use anyhow::{Context, Result, bail};
use regex::bytes::{Regex, RegexBuilder};
use tenure_sdk::model::TopicName;

/// A topic's name, or a pattern. As in librdkafka, a pattern begins with `^` and need not match up to the end.
#[derive(Clone)]
pub(crate) enum Selector {
    Name(TopicName),
    Pattern(Regex),
}

impl Selector {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.starts_with('^') {
            // Names are ASCII, so `\d` and `\w` need no Unicode tables.
            let pattern = RegexBuilder::new(text).unicode(false).build();
            return pattern.map(Self::Pattern).context(format!("invalid topic pattern {text:?}"));
        }
        if text.contains(['*', '+', '?', '|', '(', '[', '\\', '$']) {
            bail!(
                "invalid topic name {text:?}: a pattern is a regular expression that begins with ^"
            );
        }
        text.parse().map(Self::Name).with_context(|| format!("invalid topic name {text:?}"))
    }

    pub(crate) const fn name(&self) -> Option<&TopicName> {
        match self {
            Self::Name(name) => Some(name),
            Self::Pattern(_) => None,
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Name(name) => name.as_str(),
            Self::Pattern(pattern) => pattern.as_str(),
        }
    }

    /// Whether `self` is known to match every topic that `other` does.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.as_str() == other.as_str() || other.name().is_some_and(|name| self.matches(name))
    }

    fn matches(&self, topic: &TopicName) -> bool {
        matches!(self, Self::Pattern(pattern) if pattern.is_match(topic.as_str().as_bytes()))
    }
}

/// The positions of the selectors that take `topic`: first its names, and then the patterns.
///
/// A service that read its own output by accident would never finish, so only a name subscribes to one of `outputs`.
pub(crate) fn select(
    selectors: &[Selector],
    outputs: &[TopicName],
    topic: &TopicName,
) -> Vec<usize> {
    let all = 0..selectors.len();
    let mut selected =
        Vec::from_iter(all.clone().filter(|at| selectors[*at].name() == Some(topic)));

    if !selected.is_empty() || !outputs.contains(topic) {
        selected.extend(all.filter(|at| selectors[*at].matches(topic)));
    }
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_precede_patterns_and_only_a_name_selects_an_output() {
        let selectors = [r"^orders\.", "orders.eu", r"^.*\.\d+$", "orders.audit"];
        let selectors = selectors.map(|text| Selector::parse(text).unwrap());
        let outputs = ["orders.done", "orders.audit"].map(|name| name.parse().unwrap());

        for (topic, expected) in [
            ("orders.eu", [1, 0].as_slice()),
            ("orders.7", &[0, 2]),
            ("refunds.7", &[2]),
            ("refunds.7.old", &[]),
            ("old.orders.eu", &[]),
            ("orders.done", &[]),
            ("orders.audit", &[3, 0]),
        ] {
            assert_eq!(select(&selectors, &outputs, &topic.parse().unwrap()), expected, "{topic}");
        }
    }

    #[test]
    fn error_says_how_to_write_a_pattern() {
        let error = |text| format!("{:#}", Selector::parse(text).err().unwrap());
        assert!(error("orders.*").ends_with("begins with ^"));
        assert!(error("^orders(").contains("unclosed group"));
    }
}
