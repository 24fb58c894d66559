//! Writes of one grant.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response};
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    FenceRow, FencedWriter, Fencing, Recorder, Resolved, Role, SinkError, Standing, Verified,
    look_up,
};

use crate::answer::check;
use crate::headers;
use crate::sink::Shared;
use crate::stamp::{IdempotencyKey, Stamp};
use crate::transport::TransportError;

/// Writer of one grant.
pub struct HttpWriter {
    shared: Arc<Shared>,
    grant: Grant,
    stamp: Stamp,
    standing: Standing,
    recorder: Recorder,
    /// The service's fence as this writer knows it; nothing beside the home before it was read.
    row: Option<FenceRow>,
}

impl std::fmt::Debug for HttpWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpWriter")
            .field("grant", &self.grant)
            .field("standing", &self.standing)
            .finish_non_exhaustive()
    }
}

impl HttpWriter {
    /// At the home with the fence that the registration left; without one, beside it.
    pub(crate) fn new(
        shared: Arc<Shared>,
        grant: &Grant,
        row: Option<FenceRow>,
    ) -> Result<Self, SinkError> {
        let role = if row.is_some() { Role::Home } else { Role::Also };
        let standing = Standing::new(grant.epoch, role, Fencing::On);
        Ok(Self {
            shared,
            grant: grant.clone(),
            stamp: Stamp::of(grant)?,
            standing,
            recorder: Recorder::new(grant, role),
            row,
        })
    }

    /// Whether the service is the offset's home.
    #[must_use]
    pub fn is_home(&self) -> bool {
        self.standing.role() == Role::Home
    }

    /// Sends a write that moves the offset to `next`, in one step with its effect. The address is a path, such as
    /// `/orders`. Several records may be in one request.
    ///
    /// If the response is lost, the writer reads the outcome from the fence. For an applied write, it returns an empty
    /// response with `Ownership-Replayed: true`.
    ///
    /// # Errors
    ///
    /// [`SinkError::Unknown`] if the outcome could not be determined. After any other error, nothing was written: for
    /// example [`SinkError::LeaseEnded`], or [`SinkError::Misconfigured`] at a secondary sink.
    pub async fn write(
        &mut self,
        request: Request<Bytes>,
        next: NextOffset,
    ) -> Result<Response<Bytes>, SinkError> {
        self.recorder.clone().commit(next, Box::pin(self.send_write(request, next))).await
    }

    async fn send_write(
        &mut self,
        mut request: Request<Bytes>,
        next: NextOffset,
    ) -> Result<Response<Bytes>, SinkError> {
        self.standing.check()?;
        if !self.is_home() {
            return Err(SinkError::Misconfigured(
                "in a secondary sink, a write has a key and moves no offset".into(),
            ));
        }
        let row = self.standing.admit(self.row.clone())?;
        let next = self.standing.target(&row, next)?;
        let expected = row.next_offset.unwrap_or(NextOffset::ZERO);
        let map = request.headers_mut();
        headers::put(map, &headers::EXPECTED_OFFSET, expected.get());
        headers::put(map, &headers::NEXT_OFFSET, next.get());
        headers::put(map, &headers::SEQUENCE, row.sequence);
        // In doubt from the first step: the call may be given up before there is an answer.
        self.standing.sent(&row, next);
        let failure = match self.send(request, Some(expected)).await {
            Ok(answer) => {
                self.standing.landed(next);
                let (next_offset, sequence) = (Some(next), row.sequence + 1);
                self.row = Some(FenceRow { next_offset, sequence, ..row });
                return Ok(answer);
            }
            Err(SinkError::Unknown(failure)) => failure,
            Err(error) => {
                self.standing.refused(&row);
                return self.standing.note(Err(error));
            }
        };
        tracing::debug!(resource = %self.grant.resource, %failure, "response lost; checking the outcome");
        look_up(self, SinkError::transient(failure)).await.map(|()| lost_answer())
    }

    /// Sends a write of one record that moves no offset. Repeat it with the same key as often as needed, also under the
    /// next epoch: the service does the effect once.
    ///
    /// # Errors
    ///
    /// As [`HttpWriter::write`]; [`SinkError::Unknown`] leaves the writer as it was: repeat the call.
    pub async fn write_once(
        &mut self,
        mut request: Request<Bytes>,
        key: &IdempotencyKey,
    ) -> Result<Response<Bytes>, SinkError> {
        self.standing.check()?;
        request.headers_mut().insert(headers::IDEMPOTENCY_KEY, key.value().clone());
        let answer = self.send(request, None).await;
        self.recorder.record(self.standing.note(answer))
    }

    async fn send(
        &self,
        mut request: Request<Bytes>,
        expected: Option<NextOffset>,
    ) -> Result<Response<Bytes>, SinkError> {
        self.grant.lease.check()?;
        self.stamp.put_on(request.headers_mut())?;
        let longest = self.grant.lease.within(self.shared.settings.request_timeout);
        match self.shared.send(request, longest).await {
            Ok(answer) => check(answer, self.grant.epoch, expected),
            Err(TransportError::NotSent(source)) => Err(SinkError::transient(source)),
            Err(TransportError::NoAnswer(source)) => Err(SinkError::Unknown(source)),
        }
    }

    /// One call about the fence, with a number of the writer's own.
    async fn about_fence(
        &mut self,
        method: Method,
        number: Option<(HeaderName, u64)>,
    ) -> Result<Option<FenceRow>, SinkError> {
        let mut more = HeaderMap::new();
        if let Some((name, number)) = number {
            headers::put(&mut more, &name, number);
        }
        let longest = self.shared.settings.request_timeout;
        match self.shared.about_fence(method, &self.grant, more, longest).await {
            Ok(row) => {
                self.row = Some(row.clone());
                Ok(Some(row))
            }
            Err(SinkError::FenceRegressed { seen: None, .. }) => Ok(None),
            Err(error) => self.standing.note(Err(error)),
        }
    }
}

impl FencedWriter for HttpWriter {
    async fn resume(&mut self, verified: &Verified) -> Result<Option<NextOffset>, SinkError> {
        self.standing.check()?;
        let row = self.about_fence(Method::GET, None).await?;
        self.standing.resume(row.as_ref(), verified)
    }

    /// If the response is lost, the error is [`SinkError::Unknown`]. Repeat the call.
    async fn initialise(&mut self, start: NextOffset) -> Result<NextOffset, SinkError> {
        self.standing.check()?;
        self.grant.lease.check()?;
        let start = (headers::NEXT_OFFSET, start.get());
        let row = self.about_fence(Method::POST, Some(start)).await?;
        self.standing.initialised(row.as_ref())
    }

    /// Determines the outcome of the write in doubt, and prevents the service from applying it later.
    async fn resolve(&mut self) -> Result<Resolved, SinkError> {
        let row = match self.standing.in_doubt() {
            Some(sequence) => {
                let doubt = (headers::SEQUENCE, sequence);
                self.about_fence(Method::PATCH, Some(doubt)).await.map_err(SinkError::in_doubt)?
            }
            None => None,
        };
        self.standing.resolve(row.as_ref())
    }

    async fn retire(self) -> Result<(), SinkError> {
        Ok(())
    }
}

/// Stands for the answer of a write that is in.
fn lost_answer() -> Response<Bytes> {
    let mut answer = Response::new(Bytes::new());
    answer.headers_mut().insert(headers::REPLAYED, HeaderValue::from_static("true"));
    answer
}
