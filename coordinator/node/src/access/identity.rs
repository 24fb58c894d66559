//! Who is at the other end of a connection.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::Context;

use futures::task::AtomicWaker;
use tenure_identity::Holder;
use tonic::codegen::http::HeaderValue;
use tonic::transport::server::TcpConnectInfo;

use super::Access;
use super::permissions::{Grant, Pattern, Refusal, Role, Table};
use crate::net::Dial;
use crate::net::connection::{self, Party};

/// Somebody who was identified, and what he may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Nothing where nobody is asked who he is.
    holder: Option<Holder>,
    grants: Vec<Grant>,
}

impl Identity {
    pub(super) const fn new(holder: Holder, grants: Vec<Grant>) -> Self {
        Self { holder: Some(holder), grants }
    }

    /// Everybody, where the network is trusted.
    pub(super) fn anybody() -> Arc<Self> {
        static ANYBODY: LazyLock<Arc<Identity>> = LazyLock::new(|| {
            let groups = vec![Pattern::Prefix(String::new())];
            Arc::new(Identity { holder: None, grants: vec![Grant { role: Role::Admin, groups }] })
        });
        Arc::clone(&ANYBODY)
    }

    /// Whether the identity has at least `role` in `group`; without a group, in any.
    ///
    /// # Errors
    ///
    /// [`Refusal::NotAllowed`].
    pub(crate) fn authorise(&self, role: Role, group: Option<&str>) -> Result<(), Refusal> {
        if self.grants.iter().any(|grant| grant.allows(role, group)) {
            return Ok(());
        }
        let group = group.map(str::to_owned);
        Err(Refusal::NotAllowed { identity: self.to_string(), role, group })
    }

    /// The client that was identified. Other nodes, which ask for clients of theirs, and everybody of a trusted network
    /// are none.
    pub(super) fn client(&self) -> Option<&str> {
        match &self.holder {
            Some(Holder::Client(name)) => Some(name),
            Some(Holder::Node(_) | Holder::Authority) | None => None,
        }
    }

    /// Who acts, with what he calls himself beside it.
    #[must_use]
    pub(crate) fn actor(&self, claimed: &str) -> String {
        match &self.holder {
            None => claimed.to_owned(),
            Some(Holder::Client(name)) if name == claimed || claimed.is_empty() => name.clone(),
            Some(Holder::Client(name)) => format!("{name} ({claimed})"),
            Some(holder) => format!("{holder} ({claimed})"),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.holder {
            None => f.write_str("anybody"),
            Some(holder) => holder.fmt(f),
        }
    }
}

/// An accepted connection with its caller.
pub type Connection<S> = connection::Connection<S, Caller>;

/// The other end of a [`Connection`], as requests carry it.
pub type Peer = connection::Peer<Caller>;

/// Whoever is at the other end of one connection. Clones are about the same one.
#[derive(Clone)]
pub struct Caller(pub(super) Arc<CallerState>);

pub(super) struct CallerState {
    pub(super) address: Option<SocketAddr>,
    /// Nothing where nobody is asked who he is.
    pub(super) access: Option<Access>,
    pub(super) proof: Proof,
    /// The node that has forwarded the call. The other fields then describe that node's caller.
    pub(super) via: Option<u64>,
    /// The first token of the connection, and whose it is: most have only one.
    token: OnceLock<(HeaderValue, Arc<Identity>)>,
    /// Whether other tokens came too.
    has_several: AtomicBool,
    has_ended: AtomicBool,
    /// Wakes the connection to its end.
    waker: AtomicWaker,
}

/// What a connection says of its other end by itself.
pub(super) enum Proof {
    /// It is not encrypted.
    PlainText,
    /// It is encrypted, and the client showed no certificate: a token may follow.
    Encrypted,
    Certificate {
        holder: Holder,
        fingerprint: String,
        identity: Arc<Identity>,
    },
    /// The certificate is good and is no identity here.
    Refused(Refusal),
}

impl Caller {
    pub(super) fn new(access: Option<Access>, address: Option<SocketAddr>, proof: Proof) -> Self {
        Self::through(None, access, address, proof)
    }

    pub(super) fn through(
        via: Option<u64>,
        access: Option<Access>,
        address: Option<SocketAddr>,
        proof: Proof,
    ) -> Self {
        Self(Arc::new(CallerState {
            address,
            access,
            proof,
            via,
            token: OnceLock::new(),
            has_several: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }))
    }

    /// How a call of this caller goes on to another node, which is to see him and not this node. Nothing: he has shown a
    /// certificate, which cannot be handed on.
    pub(crate) fn dial(&self) -> Option<Dial> {
        match &self.0.proof {
            Proof::PlainText => Some(Arc::new(|endpoint| endpoint.connect_lazy())),
            Proof::Encrypted => self.0.access.as_ref()?.dial_as_nobody(),
            Proof::Certificate { .. } | Proof::Refused(_) => None,
        }
    }

    /// Whether this is node `id`, or nobody is asked who he is.
    pub(crate) fn may_speak_for(&self, id: u64) -> bool {
        match &self.0.proof {
            Proof::PlainText => true,
            Proof::Certificate { holder, .. } => *holder == Holder::Node(id),
            Proof::Encrypted | Proof::Refused(_) => false,
        }
    }

    /// Who makes a call with this `authorization` header.
    pub(super) fn identify(
        &self,
        authorization: Option<&HeaderValue>,
    ) -> Result<Arc<Identity>, Refusal> {
        let Some(access) = &self.0.access else { return Ok(Identity::anybody()) };
        match &self.0.proof {
            Proof::PlainText if access.0.trusts_network => Ok(Identity::anybody()),
            Proof::PlainText => Err(Refusal::Unidentified(
                "this port speaks TLS: pass the CA with --authority FILE or TENURE_AUTHORITY, and a client certificate or token".to_owned(),
            )),
            Proof::Certificate { identity, .. } => Ok(Arc::clone(identity)),
            Proof::Refused(refusal) => Err(refusal.clone()),
            Proof::Encrypted => {
                let authorization = authorization.ok_or_else(|| {
                    Refusal::Unidentified(
                        "authentication is required: use a client certificate or a token".to_owned(),
                    )
                })?;
                self.by_token(access, authorization)
            }
        }
    }

    fn by_token(&self, access: &Access, header: &HeaderValue) -> Result<Arc<Identity>, Refusal> {
        if let Some((known, identity)) = self.0.token.get()
            && known == header
        {
            return Ok(Arc::clone(identity));
        }
        let token = header.as_bytes().strip_prefix(b"Bearer ").ok_or_else(|| {
            Refusal::Unidentified("the authorization header is not `Bearer TOKEN`".to_owned())
        })?;
        let identity = access.current().table.of_token(token)?;
        if self.0.token.set((header.clone(), Arc::clone(&identity))).is_err() {
            self.0.has_several.store(true, Ordering::Relaxed);
        }
        // The table may have changed before this connection had a token to be ended for.
        if access.current().table.of_token(token).as_ref() != Ok(&identity) {
            self.0.end();
        }
        Ok(identity)
    }
}

impl Party for Caller {
    fn has_ended(&self, context: &Context<'_>) -> bool {
        self.0.waker.register(context.waker());
        self.0.has_ended.load(Ordering::Acquire)
    }
}

impl CallerState {
    /// Whether the table still says what the connection was let in by.
    pub(super) fn is_unchanged(&self, table: &Table) -> bool {
        let by_certificate = match &self.proof {
            Proof::PlainText | Proof::Encrypted => true,
            Proof::Certificate { holder, fingerprint, identity } => {
                table.of_certificate(holder, fingerprint).as_ref() == Ok(identity)
            }
            // It may be let in now.
            Proof::Refused(_) => false,
        };
        let by_token = self.token.get().is_none_or(|(header, identity)| {
            let token = header.as_bytes().strip_prefix(b"Bearer ").unwrap_or_default();
            !self.has_several.load(Ordering::Relaxed)
                && table.of_token(token).as_ref() == Ok(identity)
        });
        by_certificate && by_token
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.waker.wake();
    }
}

/// Connections without a look at who is there, as simulations have them.
impl From<()> for Caller {
    fn from((): ()) -> Self {
        Self::new(None, None, Proof::PlainText)
    }
}

impl From<TcpConnectInfo> for Caller {
    fn from(info: TcpConnectInfo) -> Self {
        Self::new(None, info.remote_addr(), Proof::PlainText)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::{Mutex, RwLock};
    use tenure_identity::fingerprint;
    use tonic::codegen::http::header::{AUTHORIZATION, HeaderName};
    use tonic::codegen::http::{Request, Uri};

    use super::super::audit::Audit;
    use super::super::quotas::Quotas;
    use super::super::{Current, State, admit};
    use super::*;
    use crate::fuzz::try_all;
    use crate::net::admission::Quota;
    use crate::net::connection::PeerClosed;

    fn access(token: &str) -> Access {
        let token = fingerprint(token.as_bytes());
        let file = format!(
            "[[client]]\nname = \"ann\"\nrole = \"member\"\ngroups = [\"*\"]\ntokens = [{token:?}]"
        );
        let table = Table::default().reload(&file).unwrap().0;
        Access(Arc::new(State {
            cluster: "test".to_owned(),
            trusts_network: false,
            files: None,
            current: RwLock::new(Arc::new(Current { table, ..Current::default() })),
            callers: Mutex::default(),
            audit: Audit::default(),
            quotas: Quotas::new(Quota { calls: 1_000_000, mib: 1 }),
        }))
    }

    /// Path and headers, one a line, as a client may send them; nothing: HTTP/2 itself refuses them.
    fn request(head: &[u8]) -> Option<Request<()>> {
        let mut lines = head.split(|byte| *byte == b'\n');
        let mut request = Request::new(());
        *request.uri_mut() = Uri::try_from(lines.next()?).ok()?;
        for line in lines {
            let colon = line.iter().position(|byte| *byte == b':')?;
            let name = HeaderName::from_bytes(&line[..colon]).ok()?;
            let value = HeaderValue::from_bytes(line.get(colon + 1..)?).ok()?;
            request.headers_mut().append(name, value);
        }
        Some(request)
    }

    #[test]
    fn changed_headers_let_nobody_in() {
        let access = access("secret");
        let good = b"/tenure.v1.Offsets/Commit\nauthorization:Bearer secret\nte:trailers".to_vec();
        try_all("headers of a call", &[good], |head| {
            let Some(mut request) = request(head) else { return false };
            let caller = Caller::new(Some(access.clone()), None, Proof::Encrypted);
            request.extensions_mut().insert(Peer { closed: PeerClosed::default(), caller });
            let is_in = admit(&request).is_ok();
            let first = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
            assert!(!is_in || first == Some(b"Bearer secret"), "{first:?} is let in");
            is_in
        });
    }
}
