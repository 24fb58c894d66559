//! `tests/PROTECTIONS.md` covers every language and every loss in the changelog, and its tests exist.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The columns after the second, with the directory of their binding and a part of their rows in `service/contract.rs`.
const LANGUAGES: [(&str, &str, &str); 5] = [
    ("Rust", "service", "(Rust,"),
    ("Python", "python", "(Python,"),
    ("Java", "jvm", " jdbc(Java,"),
    ("Spring", "jvm", " spring_"),
    (NO_DATABASE, "service", "_no_database("),
];

const NO_DATABASE: &str = "Without a database";

const LOSSES: &str = "### Lost, repeated or changed records";

/// Tests run in the directory of their package.
fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap()
}

/// The cells of each protection.
fn rows() -> Vec<Vec<String>> {
    let header = format!("| Protection | Changelog | {} |", LANGUAGES.map(|it| it.0).join(" | "));
    let text = read("../PROTECTIONS.md");
    let tables = Vec::from_iter(text.split("\n## ").skip(1));
    assert!(!tables.is_empty() && tables.iter().all(|table| table.contains(&header)), "{header}");

    let lines =
        tables.iter().flat_map(|table| table.lines().filter(|line| line.starts_with("| ")).skip(1));
    let cells =
        |line: &str| line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect();
    lines.map(cells).collect()
}

/// Adds the name of each function in the source files under `directory`.
fn collect_functions(directory: &Path, names: &mut BTreeSet<String>) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.ends_with("target") && !path.ends_with("node_modules") {
            collect_functions(&path, names);
        } else if path.extension().is_some_and(|it| it == "rs" || it == "py" || it == "java") {
            let text = fs::read_to_string(&path).unwrap();
            let words = text.split('(').filter_map(|before| before.rsplit(' ').next());
            names.extend(words.map(str::to_owned));
        }
    }
}

/// Whether a driver whose row of `contract` contains `marker` runs `group` in CI.
fn runs_group(contract: &str, marker: &str, group: &str) -> bool {
    let drivers = contract.split_once("\ndrivers! {").unwrap().1.split(';');
    drivers.filter(|row| row.contains(marker)).any(|row| {
        let groups = row.split(['[', ']']).nth(1).unwrap();
        groups.split(',').any(|name| name.trim() == group)
    })
}

#[test]
fn every_binding_has_a_column() {
    let is_binding = |directory: &fs::DirEntry| {
        let manifest = fs::read_to_string(directory.path().join("Cargo.toml"));
        manifest.is_ok_and(|text| text.contains("\ntenure-host"))
    };
    let bindings =
        Vec::from_iter(fs::read_dir("../../consumer-sdk").unwrap().flatten().filter(is_binding));

    assert!(!bindings.is_empty());
    for name in bindings.iter().map(fs::DirEntry::file_name) {
        assert!(
            LANGUAGES.iter().any(|it| name == it.1),
            "{name:?} needs a column in tests/PROTECTIONS.md"
        );
    }
}

#[test]
fn every_language_has_a_test_or_a_reason_for_each_protection() {
    let contract = read("../service/contract.rs");
    let mut functions = BTreeSet::new();
    for directory in ["..", "../../cli", "../../consumer-sdk", "../../coordinator"] {
        collect_functions(Path::new(directory), &mut functions);
    }

    let mut gaps = Vec::new();
    for row in rows() {
        for (at, (language, _, marker)) in LANGUAGES.into_iter().enumerate() {
            let cell = row.get(at + 2).map_or("", String::as_str);
            let is_shown = match Vec::from_iter(cell.split('`'))[..] {
                ["", test, ""] => functions.contains(test),
                ["Contract ", group, ""] => runs_group(&contract, marker, group),
                ["As Rust"] => language != "Rust",
                ["As with one"] => language == NO_DATABASE,
                ["As Java"] => language == "Spring",
                _ => cell.starts_with("Not applicable: "),
            };
            if !is_shown {
                gaps.push(format!("{}, in {language}: {cell}", row[0]));
            }
        }
    }
    assert!(gaps.is_empty(), "{gaps:#?}");
}

#[test]
fn every_loss_in_the_changelog_has_a_protection() {
    let rows = rows();
    let quotes = Vec::from_iter(rows.iter().flat_map(|row| row[1].split('"').skip(1).step_by(2)));
    let changelog = read("../../CHANGELOG.md");
    let sections = changelog.split(LOSSES).skip(1).map(|rest| rest.split("\n#").next().unwrap());
    let entries =
        Vec::from_iter(sections.flat_map(str::lines).filter(|line| line.starts_with("- ")));

    let uncovered =
        entries.iter().filter(|entry| !quotes.iter().any(|quote| entry.contains(quote)));
    let outdated =
        quotes.iter().filter(|quote| !entries.iter().any(|entry| entry.contains(**quote)));
    assert_eq!(Vec::from_iter(uncovered.chain(outdated)), [] as [&&str; 0]);
}
