//! The table in messages.md: what each fault is called, and what `tenure why` says of it.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use tenure_harness::wait::happens;

/// Words of the table that stand for something else in each case.
const PLACEHOLDERS: [&str; 11] = [
    "ADDRESS",
    "EPOCH",
    "ERROR",
    "GROUP",
    "MEMBER",
    "MEMBERS",
    "N",
    "OTHER",
    "PARTITION",
    "PERSON",
    "SINK",
];

fn rows() -> Vec<Vec<String>> {
    let rows = include_str!("messages.md").lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let cells = row.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().to_owned()).collect()
    })
    .collect()
}

/// The cause and the next step of a diagnosis, each with the items of its list.
fn cause_and_next(text: &str) -> [String; 2] {
    let diagnosis = text.split("\n\n").next().unwrap_or("").replace("\n  - ", "; ");
    let mut lines = diagnosis.lines();
    let [cause, next, evidence] = [(); 3].map(|()| lines.next().unwrap_or(""));
    [cause.to_owned() + evidence.strip_prefix("evidence:").unwrap_or(""), next.to_owned()]
}

/// Asks until the cause and the next step of an answer are those that the page has for `fault`.
pub(crate) fn says(fault: &str, mut ask: impl FnMut() -> Output) {
    let row = rows().into_iter().find(|row| row[0] == format!("`{fault}`"));
    let Some([_, cause, next]) = row.as_deref() else {
        panic!("messages.md has no row of three cells for `{fault}`")
    };
    let mut text = String::new();
    let is_said = happens(|| {
        let output = ask();
        text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let found = cause_and_next(&text);
        fits(cause, &found[0]) && fits(&format!("next: {next}"), &found[1])
    });
    assert!(is_said, "{cause}\nnext: {next}\n\nis not said:\n{text}");
}

/// Whether `text` is `pattern` with something in place of each placeholder.
fn fits(pattern: &str, text: &str) -> bool {
    let mut parts = vec![String::new()];
    for word in pattern.split_inclusive(|c: char| !c.is_ascii_alphanumeric() && c != '_') {
        let bare = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        if PLACEHOLDERS.contains(&bare) {
            parts.push(word[bare.len()..].to_owned());
        } else {
            parts.last_mut().unwrap().push_str(word);
        }
    }
    let Some(mut rest) = text.strip_prefix(&parts[0]) else { return false };
    let Some((last, between)) = parts[1..].split_last() else { return rest.is_empty() };
    for part in between {
        // At least one character stands for the placeholder.
        let Some(found) = rest.char_indices().nth(1).and_then(|(from, _)| rest[from..].find(part))
        else {
            return false;
        };
        let from = rest.char_indices().nth(1).map_or(0, |(from, _)| from);
        rest = &rest[from + found + part.len()..];
    }
    rest.len() > last.len() && rest.ends_with(last.as_str())
}

#[test]
fn placeholders_stand_for_something_and_the_rest_for_itself() {
    assert!(fits("MEMBER is silent for N s", "ann is silent for 12 s"));
    assert!(fits("`tenure uncap GROUP --reason TEXT`", "`tenure uncap billing --reason TEXT`"));
    for other in ["ann is silent for  s", "ann is silent", "ann was silent for 12 s", ""] {
        assert!(!fits("MEMBER is silent for N s", other), "{other}");
    }
    assert!(!fits("wait", "wait longer"));
}

#[test]
fn every_fault_of_the_page_has_a_test_of_its_name_and_no_test_lacks_a_row() {
    let this = std::env::current_exe().unwrap();
    let listed = Command::new(this).args(["--list", "faults::"]).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let tests = listed.lines().filter_map(|line| line.strip_suffix(": test"));
    let tests = tests.filter_map(|name| name.rsplit("::").next());
    let tests: BTreeSet<String> = tests.map(|name| name.replace('_', "-")).collect();
    let rows = rows().into_iter().map(|row| row[0].trim_matches('`').to_owned());
    assert_eq!(rows.collect::<BTreeSet<_>>(), tests);
    assert!(tests.len() >= 30, "{} faults", tests.len());
}
