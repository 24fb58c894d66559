//! The `revoked` entries of an access file.
//!
//! They are read separately from the rest and past syntax errors, so that a mistake elsewhere in the file cannot keep a
//! revocation from taking effect.

use std::collections::BTreeSet;

use tenure_identity::{CertificateName, Holder};
use toml::de::{DeTable, DeValue};

/// The holders, certificates and tokens that are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Revoked {
    holders: BTreeSet<Holder>,
    fingerprints: BTreeSet<String>,
}

impl Revoked {
    /// Adds every entry that is understood, and returns one error for each other entry.
    pub(super) fn extend_from(
        &mut self,
        file: &str,
        cluster: &str,
        is_client: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let (document, _reported_with_the_clients) = DeTable::parse_recoverable(file);
        let mut entries = Vec::new();
        collect(document.get_ref(), file, &mut entries);

        let mut errors = Vec::new();
        for entry in entries {
            if let Err(problem) = self.add(entry.trim(), cluster, &is_client) {
                errors.push(format!("revoked entry {:?} {problem}", tenure_text::excerpt(entry)));
            }
        }
        errors
    }

    /// One line for each entry, in a fixed order.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.holders.iter().map(ToString::to_string).chain(self.fingerprints.iter().cloned())
    }

    pub(super) fn covers(&self, holder: &Holder, fingerprint: &str) -> bool {
        self.holders.contains(holder) || self.fingerprints.contains(fingerprint)
    }

    fn add(
        &mut self,
        entry: &str,
        cluster: &str,
        is_client: impl Fn(&str) -> bool,
    ) -> Result<(), &'static str> {
        if is_client(entry) {
            self.holders.insert(Holder::Client(entry.to_owned()));
            return Ok(());
        }

        let words = entry.split(|c: char| c.is_whitespace() || "=,\"".contains(c));
        let fingerprints: Vec<String> = words.filter_map(parse_fingerprint).collect();
        if !fingerprints.is_empty() {
            self.fingerprints.extend(fingerprints);
            return Ok(());
        }

        let name = parse_name(entry, cluster).ok_or(
            "is not understood: write client/NAME, node/ID, or the SHA-256 fingerprint from `tenure certs show FILE`",
        )?;
        if name.cluster != cluster {
            return Err("names another cluster: check the spelling");
        }

        self.holders.insert(name.holder.clone());
        match name.holder {
            Holder::Authority => {
                Err("names the CA: remove its certificate from authority_file instead")
            }
            Holder::Client(client) if !is_client(&client) => Err(
                "matches no client: check the spelling, or delete the entry if that client is no longer in the file",
            ),
            Holder::Client(_) | Holder::Node(_) => Ok(()),
        }
    }
}

/// Also searches the clients: a line appended to the file belongs to the last `[[client]]` table.
fn collect<'a>(table: &'a DeTable<'_>, file: &'a str, entries: &mut Vec<&'a str>) {
    for (key, value) in table {
        let items =
            value.get_ref().as_array().map_or(std::slice::from_ref(value), |list| &list[..]);

        for item in items {
            if key.get_ref() == "revoked" {
                entries.extend(item.get_ref().as_str().or_else(|| file.get(item.span())));
            } else if let DeValue::Table(client) = item.get_ref() {
                collect(client, file, entries);
            }
        }
    }
}

/// Accepts 64 hexadecimal digits in either case, with or without colons and the prefix `sha256:`.
fn parse_fingerprint(word: &str) -> Option<String> {
    let digits = word.to_ascii_lowercase().trim_start_matches("sha256:").replace(':', "");
    let is_hash = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());

    is_hash.then(|| format!("sha256:{digits}"))
}

/// Accepts the URI, the subject `CN=CLUSTER HOLDER`, the holder alone, and a node's file name.
fn parse_name(entry: &str, cluster: &str) -> Option<CertificateName> {
    let words =
        entry.split([' ', '=']).filter(|word| !matches!(*word, "" | "subject" | "Subject:"));

    let uri = match words.collect::<Vec<_>>()[..] {
        ["CN" | "/CN", cluster, holder] => format!("tenure://{cluster}/{holder}"),
        [uri] if uri.contains("://") => uri.trim_start_matches("URI:").to_owned(),
        [holder] => match holder.strip_prefix("node-") {
            Some(id) => format!("tenure://{cluster}/node/{id}"),
            None => format!("tenure://{cluster}/{holder}"),
        },
        _ => return None,
    };
    uri.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the file revokes Ann's certificate, and the errors.
    fn read(file: &str) -> (bool, Vec<String>) {
        let mut revoked = Revoked::default();
        let errors = revoked.extend_from(file, "orders", |name| name == "ann");
        let fingerprint = format!("sha256:{}", "ab".repeat(32));

        (revoked.covers(&Holder::Client("ann".to_owned()), &fingerprint), errors)
    }

    #[test]
    fn printed_forms_are_understood() {
        let (plain, colons) = ("ab".repeat(32), ["AB"; 32].join(":"));
        for entry in [
            "ann",
            " client/ann ",
            "tenure://orders/client/ann",
            "URI:tenure://orders/client/ann",
            "subject=CN = orders client/ann",
            "Subject: CN=orders client/ann",
            &plain,
            &colons,
            &format!("SHA256:{plain}"),
            &format!("sha256 Fingerprint={colons}"),
            &format!("SHA2-256(stdin)= {plain}"),
            &format!("tenure://orders/client/ann  until 2030-01-01  sha256:{plain}"),
        ] {
            assert_eq!(read(&format!("revoked = [{entry:?}]")), (true, vec![]), "{entry}");
        }
    }

    #[test]
    fn other_entries_are_named_and_do_not_affect_their_neighbors() {
        for entry in [
            "",
            "anne",
            "client/Ann",
            "client/ann, client/bob",
            "authority",
            "tenure://order/client/ann",
            "serial=0A1B",
            "sha256:abab",
            &format!("SHA1 Fingerprint={}", ["AB"; 20].join(":")),
        ] {
            let (is_revoked, errors) = read(&format!("revoked = [{entry:?}, 'node-3', 'ann']"));
            assert!(is_revoked && errors.len() == 1, "{entry}: {errors:?}");
            assert!(errors[0].contains(&format!("{entry:?}")), "{errors:?}");
        }
    }

    #[test]
    fn entries_take_effect_in_a_malformed_file() {
        for file in [
            "revoked = 'ann'",
            "revoked = [4, 'ann']",
            "revoked = [node/4, 'ann']",
            "revoked = ['node/4' 'ann']",
            "revoked = ['ann']\n[[client]\nname =",
            "[[client]]\nname = 'bob'\nrevoked = ['ann']",
        ] {
            assert!(read(file).0, "{file}");
        }
    }
}
