//! Runs the JUnit tests of the module `tenure`, in `consumer-sdk/jvm/tenure/src/test`.

use std::process::Command;

use tenure_harness::pipeline::{Database, Pipeline};
use tenure_harness::process::tenure_bin;
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::require;
use tenure_harness::tier::Tier;

#[test]
fn tests_of_the_module_pass() {
    let Some(module) = require(Module::built("tenure")) else { return };
    let Some(db) = Database::postgres("") else { return };
    let Some(pipeline) = Pipeline::new(db, 1) else { return };
    let guard = Command::new(tenure_bin())
        .args(["sink", "sql", "postgres", "--guard", "bills"])
        .output()
        .unwrap();
    assert!(guard.status.success(), "{guard:?}");

    let mut arguments = vec!["--select-package=tenure"];
    if Tier::current() != Tier::Full {
        arguments.push("--exclude-tag=full");
    }

    module.junit_with(
        &arguments,
        &[
            ("JDBC_URL", &super::jdbc_url(&pipeline.db)),
            ("KAFKA_BOOTSTRAP", pipeline.kafka.bootstrap()),
            ("TENURE_COORDINATORS", &pipeline.cluster.addresses().join(",")),
            ("GUARD_SQL", &String::from_utf8_lossy(&guard.stdout)),
            ("JSON_CASES", "../../consumer-sdk/service/src/json/cases.txt"),
        ],
    );
}
