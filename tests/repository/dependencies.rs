//! Each package uses the dependencies that it declares, because every build pays for them.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// Dependencies that a package needs, although its source does not name them.
const UNNAMED: &[&str] = &[
    // They bound a version.
    "tenure-coordinator: openraft-macros",
    "tenure-coordinator: openraft-rt",
    "tenure-coordinator: openraft-rt-tokio",
    "tenure-kafka: rdkafka-sys",
    // They enable features.
    "tenure-bench: tracing",
    "tenure-examples: reqwest",
    "tenure-sink-object-store: reqwest",
    "tenure-sinks-tests: num-traits",
    "tenure-sinks-tests: proptest",
    // Generated code or a macro names them.
    "tenure-proto: tonic-prost",
    "tenure-adapter: sqlx08",
    "tenure: sqlx08",
    // Its library has another name.
    "tenure-identity: rustls-webpki",
    // The tests load its extension module.
    "tenure-service-tests: tenure-python",
    "tenure-compat-tests: tenure-python",
    "tenure-python-tests: tenure-python",
];

/// The files with this extension below `directory`, without those of other packages.
fn sources(directory: &Path, extension: &str) -> String {
    let read = |entry: fs::DirEntry| match entry.path() {
        path if path.is_dir() && !path.join("Cargo.toml").exists() => sources(&path, extension),
        path if path.extension() == Some(extension.as_ref()) => fs::read_to_string(path).unwrap(),
        _ => String::new(),
    };
    fs::read_dir(directory).unwrap().flatten().map(read).collect()
}

fn is_named(source: &str, dependency: &str) -> bool {
    let name = dependency.replace('-', "_");
    source.match_indices(&name).any(|(start, _)| {
        let before = source[..start].trim_end_matches("::");
        let after = &source[start + name.len()..];

        let is_first = !before.ends_with(|it: char| it.is_alphanumeric() || it == '_');
        let is_import = before.ends_with("use ") && after.starts_with([';', ' ']);
        (is_first && after.starts_with("::")) || is_import || before.ends_with("with = \"")
    })
}

fn unnamed_dependencies(package: &Value) -> Vec<String> {
    let package_name = package["name"].as_str().unwrap();
    let directory = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
    let mut source = sources(directory, "rs");
    if package_name == "tenure-manual" {
        source += &sources(Path::new("../../docs"), "md");
    }

    let dependencies = package["dependencies"].as_array().unwrap().iter();
    dependencies
        .filter_map(|it| it["rename"].as_str().or(it["name"].as_str()))
        .filter(|name| !is_named(&source, name))
        .map(|name| format!("{package_name}: {name}"))
        .collect()
}

#[test]
fn no_dependency_is_unused() {
    let arguments = ["metadata", "--locked", "--no-deps", "--format-version=1"];
    let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();

    let packages = metadata["packages"].as_array().unwrap();
    let unnamed = BTreeSet::from_iter(packages.iter().flat_map(unnamed_dependencies));
    let listed = BTreeSet::from_iter(UNNAMED.iter().map(ToString::to_string));

    assert_eq!(&unnamed - &listed, BTreeSet::new(), "remove these, or give the reason in UNNAMED");
    assert_eq!(&listed - &unnamed, BTreeSet::new(), "remove these from UNNAMED");
}
