//! Links between pages, and page paths in the source code.

use std::path::Path;

use super::markdown::{Page, files, pages};
use super::{assert_none, root};

#[test]
fn every_link_and_anchor_resolves() {
    let mut broken = Vec::new();
    for page in pages(&root()) {
        for link in &page.links {
            if !link.contains("://") && !resolves(&page.path, link) {
                broken.push(format!("{}: {link}", page.path.display()));
            }
        }
    }
    assert_none("broken links", &broken);
}

#[test]
fn missing_file_or_anchor_is_a_broken_link() {
    let readme = root().join("README.md");
    assert!(resolves(&readme, "docs/concepts.md#glossary"));
    for link in ["absent.md", "#absent", "docs/concepts.md#absent"] {
        assert!(!resolves(&readme, link), "{link}");
    }
}

#[test]
fn every_page_named_in_source_code_exists() {
    let root = root();
    let mut missing = Vec::new();
    for file in ["rs", "proto", "toml", "yaml", "yml"].iter().flat_map(|kind| files(&root, kind)) {
        let text = std::fs::read_to_string(&file).unwrap();
        for (start, _) in text.match_indices("docs/") {
            let mut words =
                text[start..].split(|c: char| !c.is_alphanumeric() && !"/-_.".contains(c));
            let path = words.next().unwrap().trim_end_matches('.');
            if path.ends_with(".md") && !root.join(path).exists() {
                missing.push(format!("{}: {path}", file.display()));
            }
        }
    }
    assert_none("missing pages", &missing);
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if anchor.is_empty() {
        return target.exists();
    }
    target.is_file() && Page::read(target).anchors.iter().any(|known| known == anchor)
}
