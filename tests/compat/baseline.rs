//! Compares the facts about an interface, one per line, with those of the last release.
//!
//! A line `NAME requires …` is a demand on the user. It may disappear, but a released `NAME` may not gain one. Every
//! other line must remain. `tests/compat/breaks.txt` lists the intended exceptions.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::release::read_or_record;

pub(crate) fn file(name: &str) -> PathBuf {
    std::path::absolute("baseline").unwrap().join(name)
}

/// Reads an interface of the last release. With `TENURE_RECORD`, `record` produces the file if it is missing.
pub(crate) fn recorded(name: &str, record: impl FnOnce() -> String) -> String {
    read_or_record(&file(name), record)
}

/// Checks that `current` breaks the interface `name` exactly as intended.
#[track_caller]
pub(crate) fn assert_kept(name: &str, record: impl FnOnce() -> String, current: &str) {
    assert_intended(name, &breaks(&recorded(name, record), current));
}

/// Checks that `found` are the breaks that `breaks.txt` lists for the interface `name`.
#[track_caller]
pub(crate) fn assert_intended(name: &str, found: &[&str]) {
    let intended = intended_breaks(include_str!("breaks.txt"), name);
    assert_eq!(BTreeSet::from_iter(found.iter().copied()), intended, "the breaks of {name}");
}

fn intended_breaks<'a>(list: &'a str, name: &str) -> BTreeSet<&'a str> {
    list.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).collect()
}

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
