//! The public classes of the last release's Java library and Spring Boot starter, and their settings, still exist.

use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_harness::process::beside_this;
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::require;

use crate::release::{LAST, read_tree, succeed};
use crate::{baseline, variables};

const LIBRARY: &str = "tenure";
const STARTER: &str = "tenure-spring-boot-starter";

#[test]
fn released_java_classes_members_and_settings_exist() {
    let Some(dependencies) = dependencies() else { return };
    let current = inventory(&current_classes(), &dependencies, &["tenure", "settings"]);

    baseline::assert_kept("java.txt", || record(&dependencies, "tenure"), &current);
    baseline::assert_intended("java settings", &baseline::breaks(&settings(), &current));
}

#[test]
fn released_spring_classes_attributes_and_properties_exist() {
    let Some(dependencies) = dependencies() else { return };
    let current = inventory(&current_classes(), &dependencies, &["tenure.spring"]);

    baseline::assert_kept("spring.txt", || record(&dependencies, "tenure.spring"), &current);
}

/// The names that `Service.set` and `tenure.service.*` took: one for each variable, except those of the database.
fn settings() -> String {
    let mut lines = Vec::new();
    for variable in variables::released().lines().filter(|name| !name.starts_with("DATABASE_")) {
        let name = variable.trim_start_matches("TENURE_").to_lowercase().replace('_', "-");
        lines.push(format!("setting {name}"));
    }
    lines.join("\n")
}

/// A class path with the libraries of Spring Boot 3 and 4, both of which the starter uses.
fn dependencies() -> Option<String> {
    let starter = require(Module::built(STARTER))?;
    let boot4 = require(Module::built("tenure-spring-boot4-tests"))?;
    Some(format!("{}:{}", starter.class_path(), boot4.class_path()))
}

fn current_classes() -> [PathBuf; 2] {
    [LIBRARY, STARTER].map(|module| beside_this(&format!("../jvm/{module}/classes")))
}

fn inventory(classes: &[PathBuf], dependencies: &str, subjects: &[&str]) -> String {
    let classes = std::env::join_paths(classes).unwrap().into_string().unwrap();

    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]);
    java.arg(format!("-Dtenure.library={}", Module::library().display()));
    java.args(["-cp", &format!("{classes}:{dependencies}"), "JavaApi.java", &classes]);
    succeed(java.args(subjects))
}

/// Compiles the release's source, and describes one of its packages.
fn record(dependencies: &str, package: &str) -> String {
    let classes = tempfile::tempdir().unwrap();
    let modules = LAST.build("source").join("consumer-sdk/jvm");

    let mut javac = Command::new("javac");
    javac.args(["-parameters", "-proc:none", "-cp", dependencies, "-d"]).arg(classes.path());
    for module in [LIBRARY, STARTER] {
        javac.args(files(&modules.join(module).join("src/main/java")));
    }
    succeed(&mut javac);

    inventory(&[classes.path().to_owned()], dependencies, &[package])
}

fn files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    read_tree(directory).into_keys().map(|file| directory.join(file))
}
