//! Every name, parameter and keyword of the last release's Python package still exists.

use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;

use crate::release::{LAST, succeed};
use crate::{baseline, variables};

#[test]
fn released_python_names_and_keywords_exist() {
    let Some(package) = require(Package::shared()) else { return };
    let record =
        || inventory(&Package::of(&LAST.build("source"), &LAST.build("libtenure_python.so")));

    baseline::assert_kept("python.txt", record, &inventory(package));
}

fn inventory(package: &Package) -> String {
    succeed(package.python().arg("python_api.py").args(variables::released().lines()))
}
