//! Every metric of a release keeps its name and type. Other tests compare the reference page with nodes and consumers.

use std::fs;
use std::path::Path;

use crate::release::WITH_SERVICE;

#[test]
fn released_metrics_exist() {
    let current = inventory(Path::new(".."));

    for release in WITH_SERVICE {
        let recorded = release.recorded("metrics.txt", || inventory(&release.build("source")));
        let missing = recorded.lines().filter(|line| !current.lines().any(|found| found == *line));
        assert_eq!(Vec::from_iter(missing), [""; 0], "{release:?}");
    }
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
