//! `./try` and each command of `tests/run` give a dependency the same features, so that it is compiled once.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

const REMEDY: &str = "enable the missing features under [dependencies] in tests/sinks/Cargo.toml";

/// Each package that the selection reaches, with its features after a `|`.
fn resolve(selection: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--no-default-features", "--prefix=none", "--format={p}|{f}"]);
    // Without a target, the tree merges a build dependency with the library of the same name.
    let output = tree.arg("--target=host-tuple").args(selection.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| line.contains('|'));
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn package(line: &str) -> &str {
    line.split_once('|').unwrap().0
}

#[test]
fn tests_add_no_feature_to_the_dependencies_of_try() {
    let program = resolve("-p tenure-cli --edges=no-dev");
    let program = BTreeSet::from_iter(program.iter().map(|line| package(line)));

    let mut differing = &resolve("--workspace --edges=no-dev") - &resolve("--workspace");
    differing.retain(|line| program.contains(package(line)));

    assert!(program.len() > 100, "{program:?}");
    assert_eq!(differing, BTreeSet::new(), "{REMEDY}");
}

fn feature_packages() -> String {
    let script = fs::read_to_string("../scripts/build-tools").unwrap();
    let packages = script.lines().find_map(|line| line.strip_prefix("feature_packages=("));
    packages.unwrap().trim_end_matches(')').to_owned()
}

#[test]
fn unit_tests_of_one_crate_have_the_features_of_the_workspace() {
    let differing = &resolve(&feature_packages()) - &resolve("--workspace");

    assert_eq!(differing, BTreeSet::new(), "{REMEDY}");
}

#[test]
fn bindings_of_try_have_the_features_of_its_program() {
    let program = resolve("-p tenure-cli --edges=no-dev");
    let program = BTreeSet::from_iter(program.iter().map(|line| package(line)));

    for binding in ["tenure-python", "tenure-jvm"] {
        let selection = format!("{} -p {binding} --edges=no-dev", feature_packages());
        let mut differing = &resolve(&selection) - &resolve("--workspace --edges=no-dev");
        differing.retain(|line| program.contains(package(line)));

        assert_eq!(differing, BTreeSet::new(), "{binding}: {REMEDY}");
    }
}
