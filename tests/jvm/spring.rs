//! The Spring Boot starter, and the example that uses it.

mod billing;
mod migration;
mod mixed;
mod secured;

use std::fs;

use tenure_harness::pipeline::{Database, Pipeline};
use tenure_harness::process::tenure_bin;
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::require;

use self::billing::EXAMPLE;
use super::jdbc_url;

/// Runs these classes of the module, or all of them.
fn run_junit(module: &str, classes: &[&str]) {
    let Some(module) = require(Module::built(module)) else { return };
    let Some(db) = Database::postgres("") else { return };
    db.sql("CREATE TABLE bills (cents bigint)");
    let Some(pipeline) = Pipeline::new(db, 1) else { return };
    let (program, variables) = (tenure_bin(), pipeline.variables());

    let mut variables = Vec::from_iter(variables.iter().map(|(name, value)| (*name, &**value)));
    variables.push(("TENURE_BIN", program.to_str().unwrap()));
    if classes.is_empty() {
        return module.junit(&variables);
    }

    let selection = classes.iter().map(|class| format!("--select-class=tenure.spring.{class}"));
    let selection = Vec::from_iter(selection);
    module.junit_with(&Vec::from_iter(selection.iter().map(String::as_str)), &variables);
}

/// The part of the next test that the first job of CI runs.
#[test]
fn listener_loses_no_record_and_equals_a_plain_loop() {
    run_junit("tenure-spring-boot-starter", &["ListenerMeaningTest", "PlainLoopTest"]);
}

/// One JVM also runs the cases of the suite `plain-loop`, because Spring and Hibernate start slowly.
#[test]
fn starter_passes_its_tests_and_equals_a_plain_loop() {
    run_junit("tenure-spring-boot-starter", &[]);
}

#[test]
#[ignore = "full tier"]
fn starter_passes_its_tests_and_equals_a_plain_loop_with_spring_boot_4() {
    run_junit("tenure-spring-boot4-tests", &[]);
}

#[test]
#[ignore = "full tier"]
fn example_passes_its_drill() {
    let Some(example) = require(Module::built(EXAMPLE)) else { return };
    let Some(db) = Database::postgres("") else { return };

    example.junit(&[("SPRING_DATASOURCE_URL", &jdbc_url(&db))]);
}

#[test]
fn tutorial_quotes_the_example() {
    let read = |path: &str| fs::read_to_string(format!("../../{path}")).unwrap();
    let compact = |text: &str| String::from_iter(text.split_whitespace());
    let page = read("docs/develop/spring.md");
    let blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("xml\n").or_else(|| block.strip_prefix("java\n")));

    let files = [
        "pom.xml",
        "src/main/java/com/example/billing/OrderListener.java",
        "src/test/java/com/example/billing/OrderListenerTest.java",
    ];
    assert_eq!(blocks.clone().count(), files.len());
    for (block, file) in blocks.zip(files) {
        let source = read(&format!("examples/spring/{file}"));
        assert!(compact(&source).contains(&compact(block)), "{file} differs from the tutorial");
    }
}
