//! Asks the table of permissions, for every call of every service.
//!
//! The layer checks who calls and whether his role is enough for the call. Which group it is about stands in the
//! message, so the service that reads it asks [`Call::permit`].

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tenure_proto::{CODE_METADATA_KEY, Rpc};
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request};
use tonic::{Code, Status};

use super::audit::{Audit, Change, Details, Outcome};
use super::identity::Peer;
use super::identity::{Caller, Identity};
use super::permissions::{Refusal, Role, is_change, is_forwarded, needs};
use super::quotas::Usage;
use crate::error::CallError;

/// Path of the health service, which answers everybody.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// One call by somebody who was identified. Services find it among the extensions of a request.
#[derive(Clone)]
pub(crate) struct Call {
    /// Nothing: a call of a service that is not Tenure's own, such as reflection.
    rpc: Option<Rpc>,
    identity: Arc<Identity>,
    caller: Caller,
    authorization: Option<HeaderValue>,
    /// What a change is about, for the audit.
    note: Option<Arc<Mutex<Note>>>,
    /// What the caller has taken of this node; nothing where nobody counts it.
    usage: Option<Arc<Usage>>,
}

#[derive(Clone, Default)]
struct Note {
    details: Details,
    group: String,
    claimed: String,
    reason: String,
    was_forwarded: bool,
}

/// Writes the audit line of a change, also if its caller goes away first.
struct PendingAudit(Option<Call>);

impl PendingAudit {
    fn finish(mut self, response: &HeaderMap) {
        let Some(call) = self.0.take() else { return };
        match Status::from_header_map(response).filter(|status| status.code() != Code::Ok) {
            None => call.audit(Outcome::Done),
            Some(status) => {
                let code = status.metadata().get(CODE_METADATA_KEY);
                let code = code.and_then(|code| code.to_str().ok());
                call.audit(Outcome::NotDone(code.unwrap_or("UNKNOWN")));
            }
        }
    }
}

impl Drop for PendingAudit {
    fn drop(&mut self) {
        // A deadline or a closed connection has ended the call, and its entry may still be committed.
        if let Some(call) = self.0.take() {
            call.audit(Outcome::NotDone("UNKNOWN"));
        }
    }
}

impl Call {
    /// The call that `request` is.
    ///
    /// # Errors
    ///
    /// `INTERNAL` where nobody has checked who calls: a fault of this node.
    pub(crate) fn of<Q>(request: &tonic::Request<Q>) -> Result<&Self, CallError> {
        request.extensions().get().ok_or_else(|| {
            let problem = "the caller was not authenticated";
            CallError::new(tenure_model::ErrorCode::Internal, problem)
        })
    }

    /// The method, if this node may forward the call: once, and never for a member.
    pub(crate) fn forwardable(&self) -> Option<Rpc> {
        self.rpc.filter(|rpc| is_forwarded(*rpc) && self.caller.0.via.is_none())
    }

    /// The headers that identify the caller when `node` forwards the call.
    pub(crate) fn forwarding_headers(&self, node: u64) -> HeaderMap {
        self.caller.to_headers(node, &self.identity, self.authorization.as_ref())
    }

    /// Notes for the audit that the Raft leader has responded.
    pub(crate) fn set_forwarded(&self) {
        if let Some(note) = &self.note {
            note.lock().was_forwarded = true;
        }
    }

    /// The name of an authenticated client.
    pub(crate) fn client(&self) -> Option<&str> {
        self.identity.client()
    }

    /// Where the caller is; 0.0.0.0 where that is not known.
    pub(crate) fn address(&self) -> IpAddr {
        self.caller.0.address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.ip())
    }

    /// Whether the caller may make this call about `group`.
    ///
    /// # Errors
    ///
    /// `PERMISSION_DENIED`.
    pub(crate) fn permit(&self, group: &str) -> Result<(), CallError> {
        let role = self.rpc.map_or(Role::Observer, needs);
        self.identity.authorise(role, Some(group)).map_err(|refusal| {
            refuse(&self.caller, &self.identity.to_string(), self.name(), &refusal);
            CallError::new(refusal.code(), refusal.to_string())
        })
    }

    /// The client's name, empty without authentication, and its highest role in `group` or in any group.
    pub(crate) fn name_and_role(&self, group: Option<&str>) -> (&str, Role) {
        let roles = [Role::Admin, Role::Operator, Role::Member, Role::Reporter];
        let role = roles.into_iter().find(|role| self.identity.authorise(*role, group).is_ok());
        (self.identity.client().unwrap_or_default(), role.unwrap_or(Role::Observer))
    }

    /// Whether the caller may see `group`.
    #[must_use]
    pub(crate) fn sees(&self, group: &str) -> bool {
        self.identity.authorise(Role::Observer, Some(group)).is_ok()
    }

    /// Who acts; notes for the audit what the change is about.
    #[must_use]
    pub(crate) fn change(&self, group: &str, claimed: &str, reason: &str) -> String {
        if let Some(note) = &self.note {
            let (group, claimed, reason) =
                (group.to_owned(), claimed.to_owned(), reason.to_owned());
            // A call is one change.
            *note.lock() = Note { group, claimed, reason, ..Note::default() };
        }
        self.identity.actor(claimed)
    }

    /// Adds what is changed, and to which value, to the audit line that [`Self::change`] started.
    pub(crate) fn describe(
        &self,
        action: &'static str,
        subject: impl ToString,
        target: impl ToString,
    ) {
        if let Some(note) = &self.note {
            let details = &mut note.lock().details;
            *details = Details {
                action,
                subject: subject.to_string(),
                target: target.to_string(),
                ..*details
            };
        }
    }

    /// Marks that audit line as a dry run.
    pub(crate) fn set_dry_run(&self, dry_run: bool) {
        if let Some(note) = &self.note {
            note.lock().details.dry_run = dry_run;
        }
    }

    /// Writes down that a member joined or left.
    pub(crate) fn member(&self, event: &'static str, group: &str, member: &str, reason: &str) {
        let identity = self.identity.to_string();
        let address = self.caller.0.address;
        let change = Change {
            identity: &identity,
            address,
            via: None,
            call: event,
            group,
            claimed: member,
            reason,
            details: &Details::default(),
        };
        Audit::changed(&change, Outcome::Done);
    }

    /// When the certificate of this node ends, in milliseconds since 1970.
    #[must_use]
    pub(crate) fn certificate_expires_unix_ms(&self) -> Option<u64> {
        let end = self.caller.0.access.as_ref()?.expires_at()?;
        let end = end.duration_since(std::time::SystemTime::UNIX_EPOCH).ok()?;
        u64::try_from(end.as_millis()).ok()
    }

    /// What this node rejected in its access and TLS files. The details quote the files, so only an admin receives them.
    #[must_use]
    pub(crate) fn access_errors(&self) -> Vec<String> {
        let Some(access) = &self.caller.0.access else { return Vec::new() };
        let errors = &access.current().errors;

        if self.identity.authorise(Role::Admin, None).is_ok() {
            return errors.iter().map(ToString::to_string).collect();
        }
        errors.iter().map(|error| format!("{}: see the node's log", error.path.display())).collect()
    }

    /// The digest of the access rules in effect; `None` without an access file.
    #[must_use]
    pub(crate) fn access_digest(&self) -> Option<u64> {
        self.caller.0.access.as_ref()?.digest()
    }

    /// What identities have taken of this node: an admin sees all, others see themselves.
    #[must_use]
    pub(crate) fn usages(&self) -> Vec<(String, Arc<Usage>)> {
        let Some(access) = &self.caller.0.access else { return Vec::new() };
        let mut usages = access.0.quotas.usages();
        if self.identity.authorise(Role::Admin, None).is_err() {
            usages.retain(|(name, _)| Some(name.as_str()) == self.identity.client());
        }
        usages
    }

    /// A body whose bytes count for the caller as they are read.
    fn count(&self, body: Body) -> Body {
        let (Some(usage), Some(access)) = (&self.usage, &self.caller.0.access) else { return body };
        let (usage, access) = (Arc::clone(usage), access.clone());
        Body::new(body.map_frame(move |frame| {
            access.0.quotas.read(&usage, frame.data_ref().map_or(0, Bytes::len));
            frame
        }))
    }

    fn name(&self) -> &'static str {
        self.rpc.map_or("other", Rpc::name)
    }

    fn audit(&self, outcome: Outcome<'_>) {
        let note = self.note.as_ref().map(|note| note.lock().clone()).unwrap_or_default();
        let identity = self.identity.to_string();
        let change = Change {
            identity: &identity,
            address: self.caller.0.address,
            via: self.caller.0.via,
            call: self.name(),
            group: &note.group,
            claimed: &note.claimed,
            reason: &note.reason,
            details: &note.details,
        };
        Audit::changed(&change, if note.was_forwarded { Outcome::Forwarded } else { outcome });
    }
}

fn refuse(caller: &Caller, identity: &str, call: &'static str, refusal: &Refusal) {
    let group = match refusal {
        Refusal::NotAllowed { group, .. } => group.as_deref(),
        Refusal::Unidentified(_) | Refusal::NotANode | Refusal::OverQuota { .. } => None,
    };
    if let Some(access) = &caller.0.access {
        access.0.audit.refused(identity, caller.0.address, call, group, &refusal.to_string());
    }
}

/// The middleware that puts all services behind the table of permissions.
pub(crate) async fn guard(request: Request<Body>, next: Next) -> Response {
    if request.uri().path().starts_with(HEALTH) {
        return next.run(request).await;
    }

    let call = match admit(&request) {
        Ok(call) => call,
        Err(refusal) => {
            return Status::from(CallError::new(refusal.code(), refusal.to_string())).into_http();
        }
    };
    let audit = PendingAudit(call.note.is_some().then(|| call.clone()));
    let mut request = request.map(|body| call.count(body));
    request.extensions_mut().insert(call);

    let response = next.run(request).await;
    audit.finish(response.headers());
    response
}

/// Who calls, if he may make such calls at all and is within his quota. What is no call of a service takes any role.
pub(crate) fn admit<Q>(request: &Request<Q>) -> Result<Call, Refusal> {
    let Some(Peer { caller, .. }) = request.extensions().get::<Peer>() else {
        return Err(Refusal::Unidentified("the connection has no peer information".to_owned()));
    };
    let rpc = Rpc::from_path(request.uri().path());
    let name = rpc.map_or("other", Rpc::name);
    let authorization = request.headers().get(AUTHORIZATION).cloned();
    let identity = caller.identify(authorization.as_ref()).inspect_err(|refusal| {
        refuse(caller, "unknown", name, refusal);
    })?;
    identity.authorise(rpc.map_or(Role::Observer, needs), None).inspect_err(|refusal| {
        refuse(caller, &identity.to_string(), name, refusal);
    })?;
    let counted = caller.0.access.as_ref().zip(identity.client());
    let usage = counted.map(|(access, name)| access.0.quotas.call(name, rpc)).transpose();
    let usage = usage.inspect_err(|refusal| {
        refuse(caller, &identity.to_string(), name, refusal);
    })?;
    let note = rpc.is_some_and(is_change).then(Arc::default);
    Ok(Call { rpc, identity, caller: caller.clone(), authorization, note, usage })
}
