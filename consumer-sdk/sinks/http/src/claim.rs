//! What one request claims, and its comparison with the fence.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use http::header::HeaderMap;
use tenure_model::{Epoch, NextOffset};
use tenure_token::{Claims, KeyRing, TokenError};

use crate::fence::{Answer, Fences};
use crate::headers;
use crate::refusal::Refusal;

/// When a service requires grant tokens.
#[derive(Clone, Debug, Default)]
pub enum Tokens {
    /// No request can raise a fence, and the refusal names the other choices. This is the default.
    #[default]
    Unconfigured,
    /// Tokens are not checked. Any caller can raise a fence, so the service's own authentication must cover the
    /// headers.
    Ignored,
    /// Raising a fence requires a token signed by one of these keys; a write under the registered epoch does not.
    ToRaise(KeyRing),
    /// Every request requires a token signed by one of these keys.
    Always(KeyRing),
}

/// Rules of a receiving service.
#[derive(Clone, Debug, Default)]
pub struct Receiver {
    /// When tokens are required.
    pub tokens: Tokens,
    /// Whether a write under a higher epoch raises the fence automatically, for writers that do not register. They keep
    /// no offset here. Default false: such a write is refused as `unregistered`.
    pub writes_raise: bool,
}

/// The grant that a request claims. [`FenceLayer`](crate::FenceLayer) adds it to the request's extensions.
///
/// The layer does not compare epochs: the handler must call [`Claim::admit`] in its transaction. Otherwise the layer
/// replaces a successful response with an error.
#[derive(Clone, Debug)]
pub struct Claim(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    resource: String,
    epoch: Epoch,
    key: Option<String>,
    shift: Option<Shift>,
    /// What the verified token says, or why the request may not raise a fence.
    token: Result<Option<Claims>, Refusal>,
    writes_raise: bool,
    asked: AtomicU8,
}

/// How far a claim has come; values of `Inner::asked`.
const UNASKED: u8 = 0;
const ADMITTED: u8 = 1;
const REPLAYED: u8 = 2;

/// Move of an offset whose home is the service.
#[derive(Clone, Copy, Debug)]
struct Shift {
    expected: NextOffset,
    next: NextOffset,
    sequence: u64,
}

/// The result of [`Claim::admit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Admitted {
    /// The request is new. Apply its effect in the same transaction, and commit.
    Fresh,
    /// The effect was already applied. Roll back and return this response.
    Replay(Answer),
}

impl Claim {
    /// Reads the headers of a request.
    ///
    /// # Errors
    ///
    /// [`Refusal::Missing`], [`Refusal::Malformed`], [`Refusal::Token`], [`Refusal::TokenEnded`].
    pub fn read(map: &HeaderMap, receiver: &Receiver) -> Result<Self, Refusal> {
        let resource = headers::text(map, &headers::RESOURCE)?;
        let resource = resource.ok_or(Refusal::Missing { header: headers::RESOURCE })?;
        if !headers::is_resource(resource) {
            return Err(Refusal::Malformed { header: headers::RESOURCE });
        }
        let epoch = headers::epoch(map, &headers::EPOCH)?;
        let epoch = epoch.ok_or(Refusal::Missing { header: headers::EPOCH })?;
        let token = token(map, receiver, resource, epoch);
        // Otherwise only who raises a fence is asked for one.
        if let Err(refusal) = &token
            && (matches!(receiver.tokens, Tokens::Always(_))
                || matches!(refusal, Refusal::Malformed { .. }))
        {
            return Err(refusal.clone());
        }
        Ok(Self(Arc::new(Inner {
            resource: resource.to_owned(),
            epoch,
            key: headers::text(map, &headers::IDEMPOTENCY_KEY)?.map(str::to_owned),
            shift: shift(map)?,
            token,
            writes_raise: receiver.writes_raise,
            asked: AtomicU8::new(UNASKED),
        })))
    }

    /// Name of the fence.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.0.resource
    }

    /// Epoch of the writer.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.0.epoch
    }

    /// Idempotency key of the record, if the request is for one.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.0.key.as_deref()
    }

    /// The claims of the verified token, if the request has one and the service checks tokens.
    #[must_use]
    pub fn token(&self) -> Option<&Claims> {
        self.0.token.as_ref().ok()?.as_ref()
    }

    /// Locks the fence, compares epoch and offset, and notes the idempotency key, all in the handler's transaction.
    ///
    /// Call it before the effect and commit both together. After a refusal, roll back.
    ///
    /// # Errors
    ///
    /// [`Refusal::Stale`], [`Refusal::Unregistered`], [`Refusal::OffsetConflict`], [`Refusal::Token`], [`Refusal::TokenEnded`],
    /// [`Refusal::Unavailable`].
    pub async fn admit<S: Fences>(
        &self,
        store: &S,
        transaction: &mut S::Transaction<'_>,
    ) -> Result<Admitted, Refusal> {
        let Inner { resource, epoch, key, shift, .. } = &*self.0;
        if self.0.writes_raise {
            self.raise(store, transaction).await?;
        }
        let fence = store.begin(transaction, resource, *epoch).await?;
        if let Some(key) = key
            && let Some(answer) = store.recall(transaction, resource, key).await?
        {
            self.0.asked.store(REPLAYED, Ordering::Release);
            return Ok(Admitted::Replay(answer));
        }
        if let Some(Shift { expected, next, sequence }) = *shift {
            if fence.next_offset != Some(expected) || fence.sequence != sequence {
                let (found, sequence) = (fence.next_offset, fence.sequence);
                return Err(Refusal::OffsetConflict { found, sequence });
            }
            store.end(transaction, resource, Some(next)).await?;
        }
        if let Some(key) = key {
            store.keep(transaction, resource, key, &Answer::default()).await?;
        }
        self.0.asked.store(ADMITTED, Ordering::Release);
        Ok(Admitted::Fresh)
    }

    /// Stores the response for replays of this request, in the same transaction. By default, a replay gets an empty
    /// response. Does nothing without an idempotency key.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unavailable`].
    pub async fn keep<S: Fences>(
        &self,
        store: &S,
        transaction: &mut S::Transaction<'_>,
        answer: &Answer,
    ) -> Result<(), Refusal> {
        match &self.0.key {
            Some(key) => store.keep(transaction, &self.0.resource, key, answer).await,
            None => Ok(()),
        }
    }

    /// Raises the fence if it is lower.
    async fn raise<S: Fences>(
        &self,
        store: &S,
        transaction: &mut S::Transaction<'_>,
    ) -> Result<(), Refusal> {
        let Inner { resource, epoch, .. } = &*self.0;
        let row = store.read(transaction, resource).await?;
        if row.is_some_and(|row| row.epoch >= *epoch) {
            return Ok(());
        }
        self.may_raise()?;
        let holder = self.token().map_or("", |token| token.member.as_str());
        store.register(transaction, resource, *epoch, holder).await.map(drop)
    }

    pub(crate) fn was_admitted(&self) -> bool {
        self.0.asked.load(Ordering::Acquire) != UNASKED
    }

    pub(crate) fn was_replayed(&self) -> bool {
        self.0.asked.load(Ordering::Acquire) == REPLAYED
    }

    /// Refuses to raise a fence without a token where one is demanded.
    pub(crate) fn may_raise(&self) -> Result<(), Refusal> {
        self.0.token.as_ref().map(|_token| ()).map_err(Clone::clone)
    }
}

fn unconfigured() -> Refusal {
    let why = "this service has no keys to verify grants: set its `Receiver::tokens` to `Tokens::ToRaise(keys)`, \
               or to `Tokens::Ignored` if it authenticates its callers";
    Refusal::Token { why: why.into() }
}

fn no_token() -> Refusal {
    Refusal::Token { why: "there is none, and this service takes none without it".into() }
}

fn token(
    map: &HeaderMap,
    receiver: &Receiver,
    resource: &str,
    epoch: Epoch,
) -> Result<Option<Claims>, Refusal> {
    let ring = match &receiver.tokens {
        Tokens::Unconfigured => return Err(unconfigured()),
        Tokens::Ignored => return Ok(None),
        Tokens::ToRaise(ring) | Tokens::Always(ring) => ring,
    };
    let mut values = map.get_all(headers::TOKEN).iter();
    let value = values.next().ok_or_else(no_token)?;
    let text = value.to_str().ok().filter(|_| values.next().is_none());
    let text = text.ok_or(Refusal::Malformed { header: headers::TOKEN })?;
    let claims = ring.verify(text, resource, epoch);
    claims.map(Some).map_err(|error| {
        let why = error.to_string();
        match error {
            TokenError::Ended { .. } => Refusal::TokenEnded { why },
            TokenError::Malformed
            | TokenError::UnknownKey
            | TokenError::Forged
            | TokenError::Foreign { .. } => Refusal::Token { why },
        }
    })
}

fn shift(map: &HeaderMap) -> Result<Option<Shift>, Refusal> {
    let expected = headers::offset(map, &headers::EXPECTED_OFFSET)?;
    let next = headers::offset(map, &headers::NEXT_OFFSET)?;
    let sequence = headers::number(map, &headers::SEQUENCE)?;
    match (expected, next, sequence) {
        (None, None, None) => Ok(None),
        (Some(expected), Some(next), Some(sequence)) if expected < next => {
            Ok(Some(Shift { expected, next, sequence }))
        }
        (Some(_), Some(_), Some(_)) => Err(Refusal::Malformed { header: headers::NEXT_OFFSET }),
        (None, _, _) => Err(Refusal::Missing { header: headers::EXPECTED_OFFSET }),
        (_, None, _) => Err(Refusal::Missing { header: headers::NEXT_OFFSET }),
        (_, _, None) => Err(Refusal::Missing { header: headers::SEQUENCE }),
    }
}
