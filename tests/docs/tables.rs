//! Reference tables are compared with the code.

use std::collections::BTreeSet;

use tenure_model::ErrorCode;

use super::page;

#[test]
fn every_error_code_has_a_row_and_no_row_lacks_a_code() {
    let page = page("docs/reference/errors.md");
    let rows: BTreeSet<&str> =
        page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    let codes: BTreeSet<&str> = ErrorCode::ALL.iter().map(|code| code.as_str()).collect();
    assert_eq!(rows, codes);
}

#[test]
fn every_setting_of_a_node_is_in_the_table_with_its_default() {
    let page = page("docs/reference/configuration.md");
    let defaults = toml_table(&tenure_coordinator::NodeSettings::default());
    for (name, default) in defaults {
        let row = page.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
        let row = row
            .unwrap_or_else(|| panic!("docs/reference/configuration.md has no row for `{name}`"));
        assert!(
            row.contains(&format!("| {default} |")),
            "`{name}` has the default {default}: {row}"
        );
    }
}

/// Names and defaults of all settings, tables as `table.name`.
fn toml_table(settings: &tenure_coordinator::NodeSettings) -> Vec<(String, String)> {
    let value = serde_json::to_value(settings).unwrap();
    let mut rows = Vec::new();
    for (name, value) in value.as_object().unwrap() {
        if let Some(table) = value.as_object() {
            rows.extend(
                table.iter().map(|(key, value)| (format!("{name}.{key}"), value.to_string())),
            );
        } else if value.is_null() {
            rows.push((name.clone(), "none".to_owned()));
        } else {
            rows.push((name.clone(), value.to_string().replace('"', "")));
        }
    }
    rows
}

#[test]
fn every_metric_of_consumers_is_in_the_table_with_its_kind_and_no_row_lacks_a_metric() {
    let page = page("docs/reference/metrics.md");
    let rows: BTreeSet<String> = page
        .lines()
        .filter(|line| line.starts_with("| `tenure_consumer_"))
        .map(|line| line.split('|').skip(1).take(2).map(str::trim).collect::<Vec<_>>().join(" "))
        .collect();
    let metrics: BTreeSet<String> = tenure_sdk::metrics::all()
        .iter()
        .map(|metric| format!("`{}` {}", metric.name, format!("{:?}", metric.kind).to_lowercase()))
        .collect();
    assert_eq!(rows, metrics);
}

#[test]
fn every_variable_of_a_service_is_in_the_table_and_no_row_lacks_a_variable() {
    let is_variable = |word: &&str| {
        word.contains('_') && word.chars().all(|c| c.is_ascii_uppercase() || c == '_')
    };

    let source = page("consumer-sdk/service/src/settings/variables.rs");
    let read: BTreeSet<&str> = source.split('"').filter(is_variable).collect();

    let page = page("docs/reference/service.md");
    let names = page.lines().filter_map(|line| line.split('|').nth(1));
    assert_eq!(read, names.flat_map(|cell| cell.split('`')).filter(is_variable).collect());
}
