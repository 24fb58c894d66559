//! The sink: registers grants at a service.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderMap, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Method, Request, Response, Uri};
use tenure_model::{Home, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    Capabilities, Enforcement, FenceRow, FencedSink, Registered, Scope, SinkError, Takeover,
};

use crate::answer::{fence, refusal_to_error, retry_after};
use crate::headers;
use crate::settings::HttpSettings;
use crate::stamp::Stamp;
use crate::transport::{HyperTransport, Transport, TransportError};
use crate::writer::HttpWriter;

/// What a sink and its writers share.
pub(crate) struct Shared {
    pub(crate) settings: HttpSettings,
    scheme: Scheme,
    authority: Authority,
    /// Path before every request's own, without a slash at its end.
    prefix: String,
    transport: Box<dyn Transport>,
}

/// A sink for a service that checks the headers of a [`StampLayer`](crate::StampLayer). Cheap to clone; clones share
/// their connections.
#[derive(Clone)]
pub struct HttpSink {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for HttpSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Shared { settings, authority, prefix, .. } = &*self.shared;
        f.debug_struct("HttpSink")
            .field("settings", settings)
            .field("authority", authority)
            .field("prefix", prefix)
            .finish_non_exhaustive()
    }
}

impl HttpSink {
    /// Sink at `http://HOST:PORT/PREFIX`, without TLS. Connects with the first request.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for another kind of address.
    pub fn new(base: &Uri, settings: HttpSettings) -> Result<Self, SinkError> {
        if base.scheme() != Some(&Scheme::HTTP) {
            return Err(SinkError::Misconfigured(format!(
                "{base} is not http://HOST:PORT: other schemes require a custom transport"
            )));
        }
        let transport = HyperTransport::new(settings.http2);
        Self::with_transport(base, settings, transport)
    }

    /// Creates a sink with a custom transport, for example for TLS.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] when the address is not absolute or has a query.
    pub fn with_transport(
        base: &Uri,
        settings: HttpSettings,
        transport: impl Transport,
    ) -> Result<Self, SinkError> {
        let (Some(scheme), Some(authority), None) = (base.scheme(), base.authority(), base.query())
        else {
            return Err(SinkError::Misconfigured(format!(
                "{base} is not an absolute address without a query"
            )));
        };
        let shared = Shared {
            settings,
            scheme: scheme.clone(),
            authority: authority.clone(),
            prefix: base.path().trim_end_matches('/').to_owned(),
            transport: Box::new(transport),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. It does not register the grant:
    /// the service compares the epoch of each request, and refuses an unregistered one.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] when the resource's name does not fit into a header.
    pub fn writer(&self, grant: &Grant) -> Result<HttpWriter, SinkError> {
        HttpWriter::new(Arc::clone(&self.shared), grant, None)
    }
}

impl Shared {
    /// Sends a request whose address is a path and reads the answer.
    pub(crate) async fn send(
        &self,
        mut request: Request<Bytes>,
        longest: Duration,
    ) -> Result<Response<Bytes>, TransportError> {
        let own = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        let address = Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.authority.clone())
            .path_and_query(format!("{}{own}", self.prefix))
            .build();
        *request.uri_mut() = address.map_err(|error| TransportError::NotSent(error.into()))?;
        match tokio::time::timeout(longest, self.transport.send(request)).await {
            Ok(answer) => answer,
            Err(elapsed) => Err(TransportError::NoAnswer(elapsed.into())),
        }
    }

    /// One call about the fence itself.
    pub(crate) async fn about_fence(
        &self,
        method: Method,
        grant: &Grant,
        more: HeaderMap,
        longest: Duration,
    ) -> Result<FenceRow, SinkError> {
        let path = format!("{}{}", headers::FENCES_PATH, grant.resource);
        let uri: Uri = path.parse().map_err(|error: http::uri::InvalidUri| {
            SinkError::Misconfigured(format!("{path:?} is no path: {error}"))
        })?;
        let is_read = method == Method::GET;
        let mut request = Request::new(Bytes::new());
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = more;
        Stamp::of(grant)?.put_on(request.headers_mut())?;
        let answer = match self.send(request, longest).await {
            Ok(answer) => answer,
            Err(TransportError::NotSent(source)) => return Err(SinkError::transient(source)),
            Err(TransportError::NoAnswer(source)) if is_read => {
                return Err(SinkError::transient(source));
            }
            Err(TransportError::NoAnswer(source)) => return Err(SinkError::Unknown(source)),
        };
        if let Some(error) = refusal_to_error(answer.headers(), grant.epoch, None) {
            return Err(error);
        }
        let status = answer.status();
        if status.is_success() {
            fence(answer.headers())
        } else if status.is_server_error() {
            let said = format!("{status} from the registration call");
            Err(if is_read { SinkError::transient(said) } else { SinkError::Unknown(said.into()) })
        } else if status == http::StatusCode::TOO_MANY_REQUESTS {
            let retry_after = retry_after(answer.headers());
            Err(SinkError::Transient { retry_after, source: status.to_string().into() })
        } else {
            Err(SinkError::Misconfigured(format!("{status} from the registration call")))
        }
    }
}

impl FencedSink for HttpSink {
    type Writer = HttpWriter;

    fn name(&self) -> &str {
        &self.shared.settings.name
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            scope: Scope::Partition,
            home: Home::Sink,
            enforcement: Enforcement::Resource,
            takeover: Takeover::Bounded(self.shared.settings.service_pause_max),
        }
    }

    /// The grant has neither a token nor a fence, so a refusal of it shows that the service is reachable too.
    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        let request =
            Request::get(format!("{}{}", headers::FENCES_PATH, grant.resource)).body(Bytes::new());
        let mut request = request.map_err(|error| SinkError::Misconfigured(error.to_string()))?;
        Stamp::of(grant)?.put_on(request.headers_mut())?;

        match self.shared.send(request, self.shared.settings.request_timeout).await {
            Err(TransportError::NotSent(cause) | TransportError::NoAnswer(cause)) => {
                Err(SinkError::transient(cause))
            }
            Ok(response) if response.status().is_server_error() => Err(SinkError::transient(
                format!("the service cannot read its fences ({}): see its log", response.status()),
            )),
            Ok(_) => Ok(()),
        }
    }

    async fn stored_offset(&self, grant: &Grant) -> Result<Option<NextOffset>, SinkError> {
        let timeout = self.shared.settings.request_timeout;
        let row = self.shared.about_fence(Method::GET, grant, HeaderMap::new(), timeout).await?;
        if row.epoch != grant.epoch {
            return Err(SinkError::of_epochs(grant.epoch, Some(row.epoch)));
        }
        Ok(row.next_offset)
    }

    /// A registration whose response was lost is [`SinkError::Unknown`]; repeat it.
    async fn register(&self, grant: &Grant) -> Result<Registered<HttpWriter>, SinkError> {
        let mut more = HeaderMap::new();
        let holder = HeaderValue::from_str(grant.member.as_str());
        more.insert(headers::HOLDER, holder.expect("a member's name is letters, digits and .-_:"));
        let longest = self.shared.settings.request_timeout;
        let row = self.shared.about_fence(Method::PUT, grant, more, longest).await?;
        if row.epoch != grant.epoch {
            return Err(SinkError::Misconfigured(format!(
                "the service reports that it registered {} and keeps {}",
                grant.epoch, row.epoch
            )));
        }
        tracing::debug!(sink = self.name(), resource = %grant.resource, epoch = grant.epoch.get(),
            displaced = row.displaced.map(tenure_model::Epoch::get), "epoch registered");
        let displaced = row.displaced;
        let writer = HttpWriter::new(Arc::clone(&self.shared), grant, Some(row))?;
        Ok(Registered { writer, displaced })
    }
}
