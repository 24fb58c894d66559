//! Compares the facts about an interface, one per line, with those of a release.
//!
//! A line `NAME requires …` is a demand on the user. It may disappear, but a released `NAME` may not gain one. Every
//! other line must remain.

use std::collections::BTreeSet;

/// The facts that were removed, and the demands that a released item makes only now.
pub(crate) fn breaks<'a>(recorded: &'a str, current: &'a str) -> Vec<&'a str> {
    let [recorded, current] = [recorded, current].map(|text| BTreeSet::from_iter(text.lines()));
    let requirer = |line: &'a str| Some(line.split_once(" requires ")?.0);

    let removed = recorded.difference(&current).filter(|line| requirer(line).is_none());
    let added = current.difference(&recorded);
    let required = added.filter(|line| requirer(line).is_some_and(|name| recorded.contains(name)));
    removed.chain(required).copied().collect()
}

#[test]
fn only_removed_facts_and_new_demands_of_released_items_are_breaks() {
    let recorded = "kept\nkept requires lifted\nremoved";
    let current = "added\nadded requires anything\nkept\nkept requires more";

    assert_eq!(breaks(recorded, current), ["removed", "kept requires more"]);
}
