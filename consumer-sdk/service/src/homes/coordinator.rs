//! Offsets at the coordinator.

use tenure_sdk::model::NextOffset;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::SinkError;
use tenure_sdk::{ConsumerBuilder, OffsetWriter};

use crate::dialect::Dialect;
use crate::home::Work;
use crate::home::{Home, Pending, Transaction, apply};
use crate::settings::Settings;

/// The second argument of a handler that has no database.
///
/// The coordinator stores the offsets, and the handler's effects are at least once. A rejected record goes to
/// [`Settings::dead_letter_topic`], or else stops its partition.
#[derive(Debug)]
pub struct NoTx(());

impl Transaction for NoTx {
    type Sink = ();
    type Home = Self;
}

impl Home for NoTx {
    type Tx = Self;
    type Pool = ();
    type Sink = CoordinatorOffsets;

    const DIALECT: Option<Dialect> = None;

    fn connect(_settings: &Settings) -> Pending<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn open((): (), _settings: &Settings) -> Result<Self, SinkError> {
        Ok(Self(()))
    }

    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self::Sink> {
        builder
    }

    fn write<'a>(
        &'a self,
        writer: &'a mut OffsetWriter,
        work: Work<Self>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let handled = apply(&mut Self(()), &[&work], None).await;
            handled.map_err(|error| SinkError::from_handler(error, |_| None))?;

            writer.done_before(next);
            Ok(())
        })
    }
}
