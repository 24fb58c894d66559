//! A receiving service's fences: what a store does, and what the registration calls mean.

use async_trait::async_trait;
use bytes::Bytes;
use tenure_model::{Epoch, FenceRow, NextOffset};

use crate::refusal::Refusal;

/// A response that is stored under its request's idempotency key and returned for replays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// HTTP status; without meaning in gRPC. Default 204.
    pub status: u16,
    /// Body, or the encoded message. Default empty.
    pub body: Bytes,
}

impl Default for Answer {
    fn default() -> Self {
        Self { status: 204, body: Bytes::new() }
    }
}

/// Where a service keeps its fences: in the same database as the effects, and in **the handler's own transaction**.
///
/// No method but [`Fences::alone`] opens or ends a transaction, so that the comparison cannot be separated from the
/// effect that it guards. After a refusal the transaction must be rolled back.
#[async_trait]
pub trait Fences: Clone + Send + Sync + 'static {
    /// Open transaction of a handler.
    type Transaction<'t>: Send;

    /// Reads a fence.
    async fn read(
        &self,
        transaction: &mut Self::Transaction<'_>,
        resource: &str,
    ) -> Result<Option<FenceRow>, Refusal>;

    /// Atomically creates a fence at `epoch` or raises a lower one, and keeps its offset and sequence. The same holder
    /// may repeat the call. Another holder gets [`Refusal::Stale`] unless its epoch is higher.
    async fn register(
        &self,
        transaction: &mut Self::Transaction<'_>,
        resource: &str,
        epoch: Epoch,
        holder: &str,
    ) -> Result<FenceRow, Refusal>;

    /// Locks a fence against changes until the transaction ends, and compares the epoch. See [`Refusal::of_epochs`].
    async fn begin(
        &self,
        transaction: &mut Self::Transaction<'_>,
        resource: &str,
        epoch: Epoch,
    ) -> Result<FenceRow, Refusal>;

    /// Sets the offset of the fence that this transaction has locked, and adds 1 to its sequence.
    async fn end(
        &self,
        transaction: &mut Self::Transaction<'_>,
        resource: &str,
        next: Option<NextOffset>,
    ) -> Result<FenceRow, Refusal>;

    /// Returns the response that is stored under an idempotency key of the resource.
    async fn recall(
        &self,
        transaction: &mut Self::Transaction<'_>,
        resource: &str,
        key: &str,
    ) -> Result<Option<Answer>, Refusal>;

    /// Stores a response under an idempotency key of the resource, replacing any earlier one.
    async fn keep(
        &self,
        transaction: &mut Self::Transaction<'_>,
        resource: &str,
        key: &str,
        answer: &Answer,
    ) -> Result<(), Refusal>;

    /// Opens a transaction, calls [`Change::apply`] in it and commits: the registration calls have no handler.
    async fn alone(&self, change: Change) -> Result<FenceRow, Refusal>;
}

/// An operation on a fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Name of the fence.
    pub resource: String,
    /// What to do.
    pub kind: ChangeKind,
}

/// See [`Change`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// `GET`: reads it.
    Read,
    /// `PUT`: raises it. Repeating it does nothing.
    Register {
        /// New epoch.
        epoch: Epoch,
        /// The member that registers.
        holder: String,
    },
    /// `POST`: sets the first offset, once, under the epoch.
    Initialise {
        /// Epoch of the writer.
        epoch: Epoch,
        /// The offset.
        start: NextOffset,
    },
    /// `PATCH`: prevents the write with this sequence from being applied, unless it already was.
    Close {
        /// Epoch of the writer.
        epoch: Epoch,
        /// Sequence that the write in doubt named.
        sequence: u64,
    },
}

impl Change {
    /// Applies the change and returns the resulting fence. The caller then commits the transaction.
    ///
    /// # Errors
    ///
    /// [`Refusal`]; the caller rolls back.
    pub async fn apply<S: Fences>(
        &self,
        store: &S,
        transaction: &mut S::Transaction<'_>,
    ) -> Result<FenceRow, Refusal> {
        let resource = self.resource.as_str();
        match &self.kind {
            ChangeKind::Read => store.read(transaction, resource).await?.ok_or(Refusal::Absent),
            ChangeKind::Register { epoch, holder } => {
                store.register(transaction, resource, *epoch, holder).await
            }
            ChangeKind::Initialise { epoch, start } => {
                let fence = store.begin(transaction, resource, *epoch).await?;
                if fence.next_offset.is_some() {
                    return Ok(fence);
                }
                store.end(transaction, resource, Some(*start)).await
            }
            ChangeKind::Close { epoch, sequence } => {
                let fence = store.begin(transaction, resource, *epoch).await?;
                if fence.sequence != *sequence {
                    return Ok(fence);
                }
                // By 2, which tells it from the write itself.
                store.end(transaction, resource, fence.next_offset).await?;
                store.end(transaction, resource, fence.next_offset).await
            }
        }
    }
}
