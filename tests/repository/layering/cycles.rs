//! Modules import each other in one direction only.

use std::collections::BTreeSet;
use std::path::Path;

use super::imports::Imports;
use super::{packages, root};

/// Crate roots, and the module whose children must form no cycle.
const CHECKED: &[(&str, &[&str])] = &[
    ("cli/src/main.rs", &[]),
    ("consumer-sdk/consumer/src/lib.rs", &[]),
    ("consumer-sdk/consumer/src/lib.rs", &["consumer"]),
    ("consumer-sdk/consumer/src/lib.rs", &["partition"]),
    ("consumer-sdk/kafka/src/lib.rs", &[]),
    ("consumer-sdk/service/src/lib.rs", &[]),
    ("consumer-sdk/service/src/lib.rs", &["route"]),
    ("coordinator/node/src/lib.rs", &[]),
    ("coordinator/node/src/lib.rs", &["leader"]),
];

/// The imports between the children of `parent` that lie on a cycle or between two cycles.
fn cycles(crate_root: &Path, parent: &[&str]) -> Vec<String> {
    let imports = Imports::of_crate(crate_root);
    let child = |path: &[String]| {
        let module =
            path.get(..=parent.len()).filter(|module| imports.modules.contains(*module))?;
        (module[..parent.len()] == *parent).then(|| module.join("::"))
    };

    let mut edges: BTreeSet<(String, String)> = imports
        .resolved()
        .filter_map(|(from, to)| Some((child(from)?, child(&to)?)))
        .filter(|(from, to)| from != to)
        .collect();
    assert!(!edges.is_empty(), "no imports found in {parent:?} of {}", crate_root.display());

    loop {
        let (importers, imported): (BTreeSet<_>, BTreeSet<_>) = edges.iter().cloned().unzip();
        let before = edges.len();

        edges.retain(|(from, to)| imported.contains(from) && importers.contains(to));
        if edges.len() == before {
            return edges.iter().map(|(from, to)| format!("{from} -> {to}")).collect();
        }
    }
}

#[test]
fn modules_form_no_import_cycle() {
    let found: Vec<String> = CHECKED
        .iter()
        .map(|(file, parent)| (file, cycles(&root().join(file), parent)))
        .filter(|(_, edges)| !edges.is_empty())
        .map(|(file, edges)| format!("{file}: {}", edges.join(", ")))
        .collect();

    assert!(found.is_empty(), "import cycles:\n{}", found.join("\n"));
}

#[test]
fn no_module_imports_a_sibling_through_the_crate_root() {
    let mut found = Vec::new();
    for package in packages() {
        let file =
            Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src/lib.rs");
        if !file.is_file() || file.starts_with(root().join("tests")) {
            continue;
        }

        // The crate root and the modules in its file gather the public names.
        let imports = Imports::of_crate(&file);
        let has_file = |module: &[String]| {
            module.first().is_some_and(|name| file.with_file_name(format!("{name}.rs")).is_file())
        };
        for (module, name) in imports.through_root().filter(|(module, _)| has_file(module)) {
            found.push(format!("{}: {} takes {name}", package["name"], module.join("::")));
        }
    }

    assert!(found.is_empty(), "import these from their modules:\n{}", found.join("\n"));
}

#[test]
fn a_cycle_is_found_in_every_form_of_reference() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("lib.rs");

    for (code, is_cycle) in [
        ("use super::a;", true),
        ("use crate::{a::{self as other}};", true),
        ("use crate::a::*;", true),
        ("use crate::Exported;", true),
        ("mod inner { fn f(_: super::super::a::A) {} }", true),
        ("fn f() { assert!(crate::a::holds()); }", true),
        ("#[cfg(test)] mod tests { use crate::a::A; }", false),
        ("/** See [`crate::a`]. */ use other::a::A;", false),
    ] {
        let source =
            format!("pub use a::A as Exported; mod a {{ use crate::b::B; }} mod b {{ {code} }}");
        std::fs::write(&file, source).unwrap();

        assert_eq!(!cycles(&file, &[]).is_empty(), is_cycle, "{code}");
    }
}
