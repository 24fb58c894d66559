//! The home of the offsets without its type: the run loop is compiled once, in this crate, and not for each sink.

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_model::NextOffset;

use super::DeadLetter;
use crate::grant::Grant;
use crate::sink::{
    BoxError, FencedSink, FencedWriter, RegisterOnly, SinkError, StoredLeaderEpoch, Verified,
};

/// A [`FencedSink`] of any type.
pub(crate) trait AnyHome: RegisterOnly {
    /// As [`FencedSink::register`]; answers the writer.
    fn register_any<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Box<dyn AnyWriter>, SinkError>>;

    /// As [`FencedSink::stored_offset`].
    fn read_stored_offset<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<NextOffset>, SinkError>>;

    /// As [`FencedSink::stored_leader_epoch`].
    fn read_leader_epoch<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<StoredLeaderEpoch, SinkError>>;
}

impl<S: FencedSink> AnyHome for S {
    fn register_any<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Box<dyn AnyWriter>, SinkError>> {
        Box::pin(async move {
            let registered = FencedSink::register(self, grant).await?;
            Ok(Box::new(registered.writer) as Box<dyn AnyWriter>)
        })
    }

    fn read_stored_offset<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<Option<NextOffset>, SinkError>> {
        Box::pin(self.stored_offset(grant))
    }

    fn read_leader_epoch<'a>(
        &'a self,
        grant: &'a Grant,
    ) -> BoxFuture<'a, Result<StoredLeaderEpoch, SinkError>> {
        Box::pin(self.stored_leader_epoch(grant))
    }
}

/// A [`FencedWriter`] of any type.
pub(crate) trait AnyWriter: Any + Send {
    /// As [`FencedWriter::resume`].
    fn read_offset<'a>(
        &'a mut self,
        verified: &'a Verified,
    ) -> BoxFuture<'a, Result<Option<NextOffset>, SinkError>>;

    /// As [`FencedWriter::initialise`].
    fn set_first_offset(&mut self, to: NextOffset) -> BoxFuture<'_, Result<NextOffset, SinkError>>;

    /// As [`FencedWriter::reset`].
    fn move_offset(&mut self, to: NextOffset) -> BoxFuture<'_, Result<(), SinkError>>;

    /// As [`FencedWriter::resolve`].
    fn look_up(&mut self) -> BoxFuture<'_, Result<(), SinkError>>;
}

impl<W: FencedWriter> AnyWriter for W {
    fn read_offset<'a>(
        &'a mut self,
        verified: &'a Verified,
    ) -> BoxFuture<'a, Result<Option<NextOffset>, SinkError>> {
        Box::pin(self.resume(verified))
    }

    fn set_first_offset(&mut self, to: NextOffset) -> BoxFuture<'_, Result<NextOffset, SinkError>> {
        Box::pin(self.initialise(to))
    }

    fn move_offset(&mut self, to: NextOffset) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(self.reset(to))
    }

    fn look_up(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        Box::pin(async { self.resolve().await.map(drop) })
    }
}

/// Writes a dead letter with the writer of the home, and moves the offset past it.
pub(crate) type LettersAtHome = Arc<
    dyn for<'a> Fn(DeadLetter, &'a mut dyn AnyWriter) -> BoxFuture<'a, Result<(), BoxError>>
        + Send
        + Sync,
>;

/// The same without the type of the writer.
pub(super) fn letters_at_home<W, F>(put: F) -> LettersAtHome
where
    W: FencedWriter,
    F: for<'a> Fn(DeadLetter, &'a mut W) -> BoxFuture<'a, Result<(), BoxError>>
        + Send
        + Sync
        + 'static,
{
    fn typed<F>(put: F) -> F
    where
        F: for<'a> Fn(DeadLetter, &'a mut dyn AnyWriter) -> BoxFuture<'a, Result<(), BoxError>>,
    {
        put
    }
    Arc::new(typed(move |letter, writer| {
        let writer: &mut dyn Any = writer;
        put(letter, writer.downcast_mut().expect("the writer is of the consumer's home"))
    }))
}
