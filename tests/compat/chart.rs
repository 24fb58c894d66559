//! The Helm chart still takes every value that the chart of a release took.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tenure_harness::servers::{Missing, require};

use crate::inventory::breaks;
use crate::release::{WITH_CHART, succeed};

const CHART: &str = "deploy/helm";

/// Constraints that reject only values with which no node started.
const CORRECTED: [&str; 4] = [
    "values requires the key \"cluster\"",
    "values.clients.*.groups[] requires pattern",
    "values.httpHosts[] requires anyOf",
    "values.httpHosts[] requires maxLength",
];

#[test]
fn released_chart_values_exist_and_have_no_new_constraints() {
    let current = inventory(Path::new(".."));

    for release in WITH_CHART {
        let recorded = release.recorded("chart/schema.txt", || inventory(&release.build("source")));
        let mut found = breaks(&recorded, &current);
        found.retain(|line| !CORRECTED.iter().any(|start| line.starts_with(start)));
        assert_eq!(found, [""; 0], "{release:?}");
    }
}

#[test]
fn chart_renders_with_the_values_file_of_each_release() {
    let helm = Command::new("helm").arg("version").output();
    let Some(_) = require(helm.map_err(|_| Missing::new("Helm", "run tests/run chart"))) else {
        return;
    };

    for release in WITH_CHART {
        release.recorded("chart/values.yaml", || {
            fs::read_to_string(release.build("source").join(CHART).join("values.yaml")).unwrap()
        });

        let mut helm = Command::new("helm");
        helm.args(["template", "tenure", &format!("../{CHART}"), "--set", "image=tenure:1"]);
        helm.arg("--values").arg(release.file("chart/values.yaml"));
        let manifests = succeed(helm.env("KUBECONFIG", "no-cluster"));
        assert!(manifests.contains("kind: StatefulSet"), "{release:?}: {manifests}");
    }
}

/// The facts in the schema of the chart in `source`.
fn inventory(source: &Path) -> String {
    let schema = fs::read(source.join(CHART).join("values.schema.json")).unwrap();
    let schema: Value = serde_json::from_slice(&schema).unwrap();

    let mut lines = vec!["values".to_owned()];
    describe("values", &schema, &schema, &mut lines);
    lines.sort();
    lines.join("\n")
}

fn describe(path: &str, schema: &Value, root: &Value, lines: &mut Vec<String>) {
    let mut nested = Vec::new();
    for (keyword, value) in schema.as_object().unwrap() {
        match (keyword.as_str(), value) {
            ("$schema" | "definitions" | "description" | "title", _) => {}
            ("$ref", Value::String(target)) => {
                describe(path, root.pointer(&target[1..]).unwrap(), root, lines);
            }
            ("properties", Value::Object(keys)) => {
                nested.extend(keys.iter().map(|(key, schema)| (format!("{path}.{key}"), schema)));
            }
            ("additionalProperties", Value::Object(_)) => nested.push((format!("{path}.*"), value)),
            ("items", Value::Object(_)) => nested.push((format!("{path}[]"), value)),
            ("required", Value::Array(keys)) => {
                lines.extend(keys.iter().map(|key| format!("{path} requires the key {key}")));
            }
            ("enum", Value::Array(choices)) => {
                lines.push(format!("{path} requires one of its choices"));
                lines.extend(choices.iter().map(|choice| format!("{path} takes {choice}")));
            }
            _ => lines.push(format!("{path} requires {keyword} {value}")),
        }
    }

    for (inner, schema) in nested {
        lines.push(inner.clone());
        describe(&inner, schema, root, lines);
    }
}
