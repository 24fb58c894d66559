//! Prometheus with the supplied rules, whose `for` durations are shortened.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tenure_harness::process::Process;
use tenure_harness::servers::{Missing, free_port};

use crate::embedded::{eventually, get};

const RULES: &str = include_str!("../../../docs/monitoring/alerts.yml");

pub(super) struct Prometheus {
    address: String,
    _process: Process,
    _directory: tempfile::TempDir,
}

impl Prometheus {
    pub(super) fn start(nodes: &[String]) -> Result<Self, Missing> {
        let version = Command::new("prometheus").arg("--version").output();
        version.map_err(|error| {
            Missing::new("promtool", format!("{error}; on Debian: apt-get install prometheus"))
        })?;

        let (directory, address) =
            (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
        let rules = Vec::from_iter(RULES.lines().map(shorten)).join("\n");
        let settings = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
             scrape_configs: [{{job_name: tenure, static_configs: [{{targets: {nodes:?}}}]}}]\n"
        );
        fs::write(directory.path().join("rules.yml"), rules).unwrap();
        fs::write(directory.path().join("prometheus.yml"), settings).unwrap();

        let mut command = Command::new("prometheus");
        command
            .current_dir(directory.path())
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        let process =
            Process::spawn("prometheus", command.arg(format!("--web.listen-address={address}")));
        eventually(|| get(&address, "/-/ready"), |response| response.contains(" 200 "));
        Ok(Self { address, _process: process, _directory: directory })
    }

    /// The alerts that have fired for a group so far.
    pub(super) fn alerts(&self, group: &str) -> BTreeSet<String> {
        std::thread::sleep(Duration::from_millis(500));
        let series = self.query(&format!("ALERTS{{alertstate=\"firing\",group=\"{group}\"}}[1h]"));
        series
            .iter()
            .map(|found| found["metric"]["alertname"].as_str().unwrap().to_owned())
            .collect()
    }

    pub(super) fn has_scraped(&self, group: &str) -> bool {
        !self.query(&format!("tenure_group_healthy{{group=\"{group}\"}}[1h]")).is_empty()
    }

    fn query(&self, query: &str) -> Vec<Value> {
        let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02x}")));
        let response = get(&self.address, &format!("/api/v1/query?query={encoded}"));
        let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        body["data"]["result"].as_array().unwrap().clone()
    }
}

/// Each minute of a `for` duration becomes 5 s.
fn shorten(line: &str) -> String {
    match line
        .split_once("for: ")
        .and_then(|(indent, time)| Some((indent, time.strip_suffix('m')?.parse::<u32>().ok()?)))
    {
        Some((indent, minutes)) => format!("{indent}for: {}s", 5 * minutes),
        None => line.to_owned(),
    }
}
