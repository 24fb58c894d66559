//! Combines the application's settings with the environment.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use tenure::Settings;
use tenure::backend::Spelling;
use tenure::kafka::ServiceProperties;
use tenure_host::share_of_pool;

use crate::wire::Reader;

const SPELLING: Spelling = Spelling {
    coordinators: "the setting coordinators (Spring: tenure.service.coordinators) or TENURE_COORDINATORS",
    local: "set(\"local\", \"on\") (Spring: tenure.service.local=true)",
};

/// The names of all settings. Those of the database are omitted, because the `DataSource` connects.
pub(crate) fn names() -> Vec<String> {
    let names = RefCell::new(Vec::new());
    drop(Settings::from_variables("any", |variable| {
        names.borrow_mut().extend(name_of(variable));
        None
    }));
    names.into_inner()
}

/// Reads the group, the settings, the Kafka properties and the size of the pool.
pub(crate) fn read(input: &mut Reader<'_>) -> Result<Settings> {
    let group = input.text();
    let given = BTreeMap::from_iter(input.list(Reader::pair));
    let properties = BTreeMap::from_iter(input.list(Reader::pair));
    let pool_size: Option<u16> = input.optional();

    let lookup = |variable: &str| {
        let name = name_of(variable)?;
        let value = given.get(&name).cloned().or_else(|| std::env::var(variable).ok());
        value.filter(|text| !text.trim().is_empty())
    };
    let mut settings = Settings::from_variables(&group, lookup)?;
    settings.spelling = SPELLING;

    if !properties.is_empty() {
        ensure!(
            lookup("KAFKA_CONFIG").is_none(),
            "both Kafka properties and the file KAFKA_CONFIG are set: remove one of them"
        );
        let brokers = settings.set_kafka(ServiceProperties::from_pairs(properties)?, &lookup)?;
        if given.contains_key("kafka-bootstrap") || settings.kafka.bootstrap.is_empty() {
            settings.kafka.bootstrap = brokers;
        }
    }

    if let Some(size) = pool_size {
        let wanted = lookup("TENURE_CONNECTIONS_MAX").map(|_| settings.connections_max);
        settings.connections_max = share_of_pool(wanted, size, settings.connections_max)?;
    }
    Ok(settings)
}

fn name_of(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("TENURE_").unwrap_or(variable);
    (!variable.starts_with("DATABASE_")).then(|| name.to_lowercase().replace('_', "-"))
}
