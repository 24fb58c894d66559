//! The variables of libpq that no supported parameter corresponds to.

/// Variables that can restrict the server or the connection, each with the values that ask for nothing more than the
/// drivers do anyway.
const RESTRICTING: [(&str, &[&str]); 10] = [
    ("PGGSSENCMODE", &["disable", "prefer"]),
    ("PGMINPROTOCOLVERSION", &["3.0"]),
    ("PGREQUIREAUTH", &[]),
    ("PGREQUIREPEER", &[]),
    ("PGSERVICE", &[]),
    ("PGSSLCERTMODE", &["allow"]),
    ("PGSSLCRL", &[]),
    ("PGSSLCRLDIR", &[]),
    ("PGSSLMINPROTOCOLVERSION", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("PGREQUIRESSL", &["0", "1"]),
];

/// The other variables, with such values.
const HARMLESS: [(&str, &[&str]); 11] = [
    ("PGCLIENTENCODING", &["UTF8", "UTF-8"]),
    ("PGDATESTYLE", &[]),
    ("PGGEQO", &[]),
    ("PGGSSDELEGATION", &["0"]),
    ("PGGSSLIB", &[]),
    ("PGKRBSRVNAME", &[]),
    ("PGMAXPROTOCOLVERSION", &["3.0", "3.2", "latest"]),
    ("PGSSLCOMPRESSION", &["0"]),
    ("PGSSLMAXPROTOCOLVERSION", &["TLSv1.3"]),
    ("PGSSLSNI", &["1"]),
    ("PGTZ", &[]),
];

/// The variables that are set and would have no effect.
#[derive(Clone, Default)]
pub(super) struct Unsupported {
    /// Ignoring these would weaken security.
    pub(super) refused: Vec<&'static str>,
    pub(super) ignored: Vec<&'static str>,
}

impl Unsupported {
    pub(super) fn find(environment: impl Fn(&str) -> Option<String>) -> Self {
        let among = |table: &[(&'static str, &[&str])]| {
            let mut found = Vec::new();
            for (name, satisfied) in table {
                let value = environment(name).unwrap_or_default();
                if !value.is_empty()
                    && !satisfied.iter().any(|one| one.eq_ignore_ascii_case(&value))
                {
                    found.push(*name);
                }
            }
            found
        };
        Self { refused: among(&RESTRICTING), ignored: among(&HARMLESS) }
    }
}
