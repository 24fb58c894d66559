//! Every name, parameter and keyword of a release's Python package still exists.

use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;

use crate::inventory::breaks;
use crate::release::{Release, WITH_SERVICE, succeed};
use crate::variables;

#[test]
fn released_python_names_and_keywords_exist() {
    let Some(package) = require(Package::shared()) else { return };

    for release in WITH_SERVICE {
        let recorded = release.recorded("python.txt", || {
            let source = release.build("source");
            inventory(&Package::of(&source, &release.build("libtenure_python.so")), release)
        });
        assert_eq!(breaks(&recorded, &inventory(package, release)), [""; 0], "{release:?}");
    }
}

fn inventory(package: &Package, release: Release) -> String {
    succeed(package.python().arg("compat/python_api.py").args(variables::of(release).lines()))
}
