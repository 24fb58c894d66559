//! The identity of a caller on its way from a follower to the Raft leader.
//!
//! The follower states what the caller has proven, never its rights. The leader looks those up in its own access file.

use std::sync::Arc;

use tenure_identity::{CertificateName, Holder, fingerprint};
use tonic::codegen::http::{HeaderMap, HeaderValue};

use super::Access;
use super::identity::{Caller, Identity, Proof};
use super::permissions::Refusal;

/// The ID of the follower.
const NODE: &str = "tenure-via";
/// The holder of the caller's certificate or token. Absent: the caller is anonymous.
const HOLDER: &str = "tenure-caller";
/// The hash of the caller's certificate.
const CERTIFICATE: &str = "tenure-caller-certificate";
/// The hash of the caller's token.
const TOKEN: &str = "tenure-caller-token";
const ADDRESS: &str = "tenure-caller-address";

impl Caller {
    /// The headers with which `node` forwards a call of this caller, who was authenticated as `identity`.
    pub(super) fn to_headers(
        &self,
        node: u64,
        identity: &Identity,
        authorization: Option<&HeaderValue>,
    ) -> HeaderMap {
        let token = authorization.and_then(|header| header.as_bytes().strip_prefix(b"Bearer "));
        let proof = match &self.0.proof {
            Proof::PlainText | Proof::Refused(_) => None,
            Proof::Encrypted => token.map(|token| (TOKEN, fingerprint(token))),
            Proof::Certificate { fingerprint, .. } => Some((CERTIFICATE, fingerprint.clone())),
        };

        let mut values = vec![(NODE, node.to_string())];
        values.extend(self.0.address.map(|address| (ADDRESS, address.to_string())));
        if !matches!(self.0.proof, Proof::PlainText) {
            values.push((HOLDER, identity.to_string()));
            values.extend(proof);
        }

        let mut headers = HeaderMap::new();
        for (name, value) in values {
            headers.insert(name, value.parse().expect("names, hashes and addresses are ASCII"));
        }
        headers
    }

    /// The caller for whom this one forwards a call.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotANode`] unless this is a node that `is_current`. The refusal is in the audit log.
    pub(crate) fn on_behalf_of(
        &self,
        headers: &HeaderMap,
        is_current: impl Fn(u64) -> bool,
    ) -> Result<Self, Refusal> {
        let access = self.0.access.as_ref();
        let node = text(headers, NODE).and_then(|id| id.parse().ok()).filter(|id| is_current(*id));

        let proof = match (&self.0.proof, access) {
            // Any host of a trusted network could send these headers, and an anonymous call gains it nothing.
            (Proof::PlainText, _) => {
                let is_trusted = access.is_none_or(|access| access.0.trusts_network);
                (is_trusted && !headers.contains_key(HOLDER)).then_some(Proof::PlainText)
            }
            (Proof::Certificate { holder: Holder::Node(id), .. }, Some(access)) => {
                (Some(*id) == node).then(|| claimed_proof(access, headers))
            }
            (Proof::Certificate { .. } | Proof::Encrypted | Proof::Refused(_), _) => None,
        };
        let (Some(node), Some(proof)) = (node, proof) else { return Err(self.refuse_forwarding()) };

        let address = text(headers, ADDRESS).and_then(|address| address.parse().ok());
        Ok(Self::through(Some(node), access.cloned(), address, proof))
    }

    fn refuse_forwarding(&self) -> Refusal {
        let identity = self.identify(None).map_or("unknown".to_owned(), |found| found.to_string());
        if let Some(access) = &self.0.access {
            let reason = Refusal::NotANode.to_string();
            access.0.audit.refused(&identity, self.0.address, "forward", None, &reason);
        }
        Refusal::NotANode
    }
}

fn claimed_proof(access: &Access, headers: &HeaderMap) -> Proof {
    let Some(holder) = text(headers, HOLDER) else { return Proof::PlainText };
    match identify(access, holder, headers) {
        Ok((holder, hash, identity)) => {
            Proof::Certificate { holder, fingerprint: hash.to_owned(), identity }
        }
        Err(refusal) => Proof::Refused(refusal),
    }
}

fn identify<'a>(
    access: &Access,
    holder: &str,
    headers: &'a HeaderMap,
) -> Result<(Holder, &'a str, Arc<Identity>), Refusal> {
    let name = format!("tenure://{}/{holder}", access.0.cluster).parse::<CertificateName>();
    let holder = name.map_err(Refusal::Unidentified)?.holder;
    let table = &access.current().table;

    let (hash, identity) = match (text(headers, CERTIFICATE), text(headers, TOKEN)) {
        (Some(hash), None) => (hash, table.of_certificate(&holder, hash)?),
        (None, Some(hash)) => (hash, table.of_token_hash(hash)?),
        (Some(_), Some(_)) | (None, None) => {
            return Err(Refusal::Unidentified(format!("{holder} has no certificate or token")));
        }
    };
    if identity.to_string() != holder.to_string() {
        let problem = format!("the token of {holder} belongs to another client at the Raft leader");
        return Err(Refusal::Unidentified(problem));
    }
    Ok((holder, hash, identity))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
