//! Finds variables that were probably meant as settings.
//!
//! Kubernetes and the application define other variables with the same prefixes, so only similar names are reported.

use super::variables;

/// The most edits by which a misspelling differs from its variable.
const DISTANCE_MAX: usize = 2;

/// How other programs name the security properties of Kafka.
const KAFKA_SECURITY: [&str; 3] = ["KAFKA_SECURITY_", "KAFKA_SASL_", "KAFKA_SSL_"];

/// Takes the names of all variables that are set.
pub(super) fn warnings(names: &[String], has_kafka_properties: bool) -> Vec<String> {
    let unset =
        Vec::from_iter(variables::names().filter(|known| !names.iter().any(|n| n == known)));
    let unknown = names.iter().filter(|name| variables::names().all(|known| known != *name));

    let mut warnings = Vec::new();
    for name in unknown {
        if KAFKA_SECURITY.iter().any(|prefix| name.starts_with(prefix)) && !has_kafka_properties {
            warnings.push(format!(
                "Tenure does not read {name}; put Kafka's properties in the file that KAFKA_CONFIG names"
            ));
        } else if let Some(known) = unset.iter().find(|known| is_similar(name, known)) {
            warnings.push(format!("Tenure does not read {name}; perhaps you meant {known}"));
        }
    }
    warnings
}

fn is_similar(name: &str, known: &str) -> bool {
    let extends = |long: &str, short: &str| {
        short.contains('_') && long.strip_prefix(short).is_some_and(|rest| rest.starts_with('_'))
    };
    extends(name, known)
        || extends(known, name)
        || strsim::osa_distance(name, known) <= DISTANCE_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: &str, has_kafka_properties: bool) -> Vec<String> {
        warnings(&Vec::from_iter(names.split(' ').map(String::from)), has_kafka_properties)
    }

    #[test]
    fn near_miss_names_its_variable() {
        for (name, advice) in [
            ("TENURE_BATCH_RECORD", "TENURE_BATCH_RECORDS"),
            ("TENURE_COORDINATOR", "TENURE_COORDINATORS"),
            ("TENURE_TOKEN", "TENURE_TOKEN_FILE"),
            ("DATABASE_PASSWORD", "DATABASE_PASSWORD_FILE"),
            ("KAFKA_BOOTSTRAP_SERVERS", "meant KAFKA_BOOTSTRAP"),
            ("KAFKA_SECURITY_PROTOCOL", "KAFKA_CONFIG"),
        ] {
            let found = check(name, false);
            assert!(matches!(&found[..], [one] if one.contains(advice)), "{name}: {found:?}");
        }
    }

    #[test]
    fn variables_of_others_are_not_reported() {
        for names in [
            "PATH TENURE TENURE_PORT TENURE_SERVICE_HOST TENURE_LOG TENURE_ACTOR KAFKA_PORT",
            "DATABASE_URL DATABASE_URL_READONLY",
            "KAFKA_BOOTSTRAP KAFKA_BOOTSTRAP_SERVERS KAFKA_SASL_USERNAME",
        ] {
            assert_eq!(check(names, true), [""; 0]);
        }
    }
}
