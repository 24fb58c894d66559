//! The Helm chart still takes every value that the chart of the last release took.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tenure_harness::servers::{Missing, require};

use crate::baseline;
use crate::release::{LAST, succeed};

const CHART: &str = "deploy/helm";

#[test]
fn released_chart_values_exist_and_have_no_new_constraints() {
    let record = || inventory(&LAST.build("source"));
    baseline::assert_kept("chart/schema.txt", record, &inventory(Path::new("../..")));
}

#[test]
fn chart_renders_with_the_released_values_file() {
    let helm = Command::new("helm").arg("version").output();
    let Some(_) = require(helm.map_err(|_| Missing::new("Helm", "run tests/run chart"))) else {
        return;
    };
    baseline::recorded("chart/values.yaml", || {
        fs::read_to_string(LAST.build("source").join(CHART).join("values.yaml")).unwrap()
    });

    let mut helm = Command::new("helm");
    helm.args(["template", "tenure", &format!("../../{CHART}"), "--set", "image=tenure:1"]);
    helm.arg("--values").arg(baseline::file("chart/values.yaml"));
    let manifests = succeed(helm.env("KUBECONFIG", "no-cluster"));

    assert!(manifests.contains("kind: StatefulSet"), "{manifests}");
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
