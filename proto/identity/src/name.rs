//! The name in a certificate.

use std::fmt;
use std::str::FromStr;

use rustls::pki_types::CertificateDer;
use tenure_model::GroupId;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

const SCHEME: &str = "tenure://";

/// The subject of a certificate, as written in a URI subject alternative name:
///
/// | holder | URI |
/// |---|---|
/// | certificate authority | `tenure://CLUSTER/authority` |
/// | node | `tenure://CLUSTER/node/3` |
/// | client | `tenure://CLUSTER/client/billing` |
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateName {
    /// Name of the cluster, as in the settings of its nodes.
    pub cluster: String,
    /// Who holds the key.
    pub holder: Holder,
}

/// Who holds the key of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// Signs the other certificates. Not needed to verify them.
    Authority,
    /// A coordinator node, by its id.
    Node(u64),
    /// A service or a person: letters, digits, `.`, `_`, `-`, `:`, `@` and `+`, at most 249.
    Client(String),
}

impl Holder {
    /// Whether `name` is valid for a [`Holder::Client`]. An email address is.
    #[must_use]
    pub fn is_client_name(name: &str) -> bool {
        GroupId::new(&name.replace(['@', '+'], "_")).is_ok()
    }
}

impl CertificateName {
    /// The name in `certificate`, or `None` unless it has exactly one.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
        let (_critical, SubjectAltName(all)) = certificate.tbs_certificate.get().ok()??;

        let mut names = all.iter().filter_map(uri).filter(|uri| uri.starts_with(SCHEME));
        let name = names.next()?.parse().ok()?;
        names.next().is_none().then_some(name)
    }
}

fn uri(name: &GeneralName) -> Option<&str> {
    let GeneralName::UniformResourceIdentifier(uri) = name else { return None };
    Some(uri.as_str())
}

impl FromStr for CertificateName {
    type Err = String;

    fn from_str(uri: &str) -> Result<Self, String> {
        let malformed = || format!("{uri:?} is not of the form tenure://CLUSTER/client/NAME");
        let path = uri.strip_prefix(SCHEME).ok_or_else(malformed)?;
        let (cluster, holder) = path.split_once('/').ok_or_else(malformed)?;
        let is_name = |text: &str| GroupId::new(text).is_ok();
        let holder = match holder.split_once('/') {
            None if holder == "authority" => Holder::Authority,
            Some(("node", id)) => Holder::Node(id.parse().map_err(|_| malformed())?),
            Some(("client", name)) if Holder::is_client_name(name) => {
                Holder::Client(name.to_owned())
            }
            Some(_) | None => return Err(malformed()),
        };
        if !is_name(cluster) {
            return Err(malformed());
        }
        Ok(Self { cluster: cluster.to_owned(), holder })
    }
}

impl fmt::Display for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.cluster, self.holder)
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authority => f.write_str("authority"),
            Self::Node(id) => write!(f, "node/{id}"),
            Self::Client(name) => write!(f, "client/{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_read_back_what_they_print_and_nothing_else_is_a_name() {
        for uri in ["tenure://a/authority", "tenure://a.b/node/3", "tenure://a/client/billing-1"] {
            assert_eq!(uri.parse::<CertificateName>().unwrap().to_string(), uri);
        }
        for uri in [
            "https://a/client/b",
            "tenure://a",
            "tenure:///client/b",
            "tenure://a/client/",
            "tenure://a/client/b/c",
            "tenure://a/node/x",
            "tenure://a/admin/b",
        ] {
            assert!(uri.parse::<CertificateName>().is_err(), "{uri}");
        }
    }
}
