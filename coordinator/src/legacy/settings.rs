//! Maps the tables `[lease]` and `[deadlines]` to `[cluster_settings]`.

use tenure_model::ClusterSettings;
use toml::{Table, Value};

const TABLES: [&str; 2] = ["lease", "deadlines"];

/// All other keys keep their names.
const RENAMED: [(&str, &str); 5] = [
    ("settle_ms", "rebalance_delay_ms"),
    ("settle_max_ms", "rebalance_delay_max_ms"),
    ("hold_ms", "backoff_ms"),
    ("hold_max_ms", "backoff_max_ms"),
    ("not_advancing_ms", "stalled_after_ms"),
];

/// Returns the file with current keys, or `None` if it has no old table.
pub(crate) fn translate(text: &str) -> Result<Option<Table>, String> {
    let mut file: Table = text.parse().unwrap_or_default();
    if !TABLES.iter().any(|table| file.contains_key(*table)) {
        return Ok(None);
    }

    let mut values = take_table(&mut file, "cluster_settings")?;
    for table in TABLES {
        for (key, value) in take_table(&mut file, table)? {
            let name = RENAMED.iter().find(|(old, _)| *old == key).map_or(&*key, |(_, new)| new);
            check(name, &value).map_err(|problem| format!("{table}.{key}: {problem}"))?;
            if values.insert(name.to_owned(), value).is_some() {
                return Err(format!(
                    "{table}.{key} and cluster_settings.{name} are the same setting: remove the first"
                ));
            }
            tracing::warn!("{table}.{key} is deprecated: use cluster_settings.{name}");
        }
    }
    tracing::warn!(
        "[lease] and [deadlines] apply only when a cluster is bootstrapped or migrated: \
         change a running cluster with `tenure cluster settings`"
    );

    raise_drain_deadline(&mut values);
    file.insert("cluster_settings".to_owned(), values.into());
    Ok(Some(file))
}

fn take_table(file: &mut Table, name: &str) -> Result<Table, String> {
    match file.remove(name) {
        None => Ok(Table::new()),
        Some(Value::Table(table)) => Ok(table),
        Some(_) => Err(format!("{name} must be a table: write [{name}]")),
    }
}

fn check(name: &str, value: &Value) -> Result<(), String> {
    let number = value.as_integer().and_then(|number| u64::try_from(number).ok());
    let number = number.ok_or("expected a non-negative integer")?;
    ClusterSettings::default().set(name, number).map_err(|error| error.to_string())
}

/// Raises a drain deadline that 28246fe accepted to the current minimum.
fn raise_drain_deadline(values: &mut Table) {
    // The caller reports invalid values.
    let Ok(settings) = values.clone().try_into::<ClusterSettings>() else { return };
    let old_minimum = settings.ttl_ms + settings.clock_drift_max_ms;
    let minimum = settings.drain_least_ms(settings.ttl_ms);

    if (old_minimum..minimum).contains(&settings.drain_deadline_ms) {
        tracing::warn!("drain_deadline_ms is raised to {minimum}, the minimum for this ttl_ms");
        values.insert("drain_deadline_ms".to_owned(), minimum.cast_signed().into());
    }
}
