//! Plain `cargo test` reaches the tests of every crate of the product, and none of them starts a server.

use std::process::Command;

use serde_json::Value;

#[test]
fn cargo_test_covers_each_crate_with_tests_and_none_that_uses_the_harness() {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(["metadata", "--no-deps", "--format-version=1"]);
    let output = output.current_dir("../..").output().unwrap();
    let workspace: Value = serde_json::from_slice(&output.stdout).unwrap();
    let root = workspace["workspace_root"].as_str().unwrap();
    let defaults = workspace["workspace_default_members"].as_array().unwrap();

    for package in workspace["packages"].as_array().unwrap() {
        let manifest = package["manifest_path"].as_str().unwrap().strip_prefix(root).unwrap();
        let has = |list: &str, key: &str, value: Value| {
            package[list].as_array().unwrap().iter().any(|item| item[key] == value)
        };

        if defaults.contains(&package["id"]) {
            assert!(!has("dependencies", "name", "tenure-harness".into()), "{manifest}");
        } else if has("targets", "test", true.into()) {
            let is_suite = manifest.starts_with("/tests/") || manifest.starts_with("/examples/");
            assert!(is_suite, "add {manifest} to default-members");
        }
    }
}
