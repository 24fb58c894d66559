//! An owned partition as a handler gets it.

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_model::NextOffset;

use super::home::AnyWriter;
use super::input::Input;
use super::prepare::Loaded;
use crate::grant::Grant;
use crate::sink::{BoxError, FencedSink, Recorder, Role};

/// An owned partition whose epoch is registered at every sink and verified by the coordinator.
pub struct Owned<S: FencedSink> {
    pub(super) parts: OwnedParts<S::Writer>,
}

/// Parts of an owned partition, with a writer of any type.
pub(crate) struct OwnedParts<W = Box<dyn AnyWriter>> {
    pub(super) grant: Grant,
    pub(super) resume: NextOffset,
    pub(super) input: Input,
    pub(super) writer: W,
    /// What was prepared for it.
    pub(super) loaded: Option<Loaded>,
}

/// Runs once for each owned partition.
pub(crate) type Handler<S> =
    Arc<dyn Fn(Owned<S>) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

/// A handler for a home of any type.
pub(crate) type AnyHandler =
    Arc<dyn Fn(OwnedParts) -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

impl<S: FencedSink> fmt::Debug for Owned<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Owned")
            .field("grant", &self.parts.grant)
            .field("resume", &self.parts.resume)
            .finish_non_exhaustive()
    }
}

impl<S: FencedSink> Owned<S> {
    /// The grant: partition, epoch and live lease.
    #[must_use]
    pub const fn grant(&self) -> &Grant {
        &self.parts.grant
    }

    /// The offset at which reading starts.
    #[must_use]
    pub const fn resume(&self) -> NextOffset {
        self.parts.resume
    }

    /// Splits the partition into its records and the home's writer.
    #[must_use]
    pub fn split(self) -> (Input, S::Writer) {
        (self.parts.input, self.parts.writer)
    }

    fn of(parts: OwnedParts) -> Self {
        let OwnedParts { grant, resume, input, writer, loaded } = parts;
        let writer: Box<dyn Any> = writer;
        let writer = writer.downcast().expect("the writer is of the consumer's home");
        Self { parts: OwnedParts { grant, resume, input, writer: *writer, loaded } }
    }
}

/// A service's handler without its types.
pub(super) fn any_handler<S, F, Fut>(handler: F) -> AnyHandler
where
    S: FencedSink,
    F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    Arc::new(move |parts: OwnedParts| {
        let recorder = Recorder::new(&parts.grant, Role::Also);
        Box::pin(recorder.scope(handler(Owned::of(parts))))
    })
}
