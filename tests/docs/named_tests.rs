//! The tests that the table of failure cases cites.

use std::collections::BTreeSet;

use super::markdown::files;
use super::{assert_none, page, root};

#[test]
fn every_test_that_a_case_names_exists() {
    let mut tests = BTreeSet::new();
    for file in files(&root(), "rs") {
        let source = std::fs::read_to_string(file).unwrap();
        tests.extend(tests_in(&source).into_iter().map(str::to_owned));
    }

    let readme = page("tests/README.md");
    let (_, cases) = readme.split_once("\n## Failure cases\n").unwrap();
    let mut named = Vec::from_iter(cases.split('`').skip(1).step_by(2).map(str::to_owned));
    named.retain(|name| name.contains('_'));
    assert!(named.len() > 100, "the page names only {} tests", named.len());

    named.retain(|name| !tests.contains(name));
    assert_none("names that are not tests", &named);
}

#[test]
fn functions_and_fields_do_not_count_as_tests() {
    let source = "fn helper() {}\n#[tokio::test]\n#[allow(unused)]\nasync fn real() {}\n\
        // #[test]\nfn disabled() {}\ncontrols! {\nrow: Verify,\n}\nfield: u64,";
    assert_eq!(tests_in(source), ["real", "row"]);
}

/// Returns the functions with a test attribute, and the rows of the simulator's `controls!` table.
///
/// Scans lines, because a syntax tree omits the tests inside `proptest!`.
fn tests_in(source: &str) -> Vec<&str> {
    let mut tests = Vec::new();
    let mut lines = source.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if line == "#[test]" || line.starts_with("#[tokio::test") {
            tests.extend(lines.find_map(function_name));
        } else if line == "controls! {" {
            let rows = lines.by_ref().take_while(|row| *row != "}");
            tests.extend(rows.filter_map(|row| Some(row.split_once(':')?.0)));
        }
    }
    tests
}

fn function_name(line: &str) -> Option<&str> {
    line.trim_start_matches("async ").strip_prefix("fn ")?.split('(').next()
}
