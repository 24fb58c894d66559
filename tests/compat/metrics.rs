//! Every metric of the last release keeps its name and type. Other tests compare the reference page with nodes and consumers.

use std::fs;
use std::path::Path;

use crate::baseline;
use crate::release::LAST;

#[test]
fn released_metrics_exist() {
    let record = || inventory(&LAST.build("source"));
    baseline::assert_kept("metrics.txt", record, &inventory(Path::new("../..")));
}

/// `NAME TYPE` for each row of the reference page in `source`.
fn inventory(source: &Path) -> String {
    let page = fs::read_to_string(source.join("docs/reference/metrics.md")).unwrap();

    let mut lines = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| `tenure_")) {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        lines.push(format!("{} {}", cells[1], cells[2]));
    }
    lines.join("\n")
}
