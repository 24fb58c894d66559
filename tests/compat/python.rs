//! Every name, parameter and keyword of a release's Python package still exists.

use std::collections::BTreeSet;

use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;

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

/// What was removed, and the parameters that a released callable requires only now.
fn breaks<'a>(recorded: &'a str, current: &'a str) -> Vec<&'a str> {
    let [recorded, current] = [recorded, current].map(|text| BTreeSet::from_iter(text.lines()));
    let requirer = |line: &'a str| Some(line.split_once(" requires ")?.0);

    let removed = recorded.difference(&current).filter(|line| requirer(line).is_none());
    let added = current.difference(&recorded);
    let required = added.filter(|line| requirer(line).is_some_and(|name| recorded.contains(name)));
    removed.chain(required).copied().collect()
}
