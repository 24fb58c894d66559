//! Offsets at the coordinator.

use tenure_sdk::model::NextOffset;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::SinkError;
use tenure_sdk::{ConsumerBuilder, OffsetWriter};

use crate::home::{Database, Home, Pending, Transaction, Work};
use crate::settings::Settings;

/// The second argument of a handler that has no database.
///
/// The coordinator stores the offsets, and the handler's effects are at least once. There is no dead-letter table, so a
/// rejected record stops its partition.
#[derive(Debug)]
pub struct NoTx(());

impl Transaction for NoTx {
    type Sink = ();
    type Home = Self;

    fn connect(_settings: &Settings) -> Pending<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn home((): (), _settings: &Settings) -> Result<Self, SinkError> {
        Ok(Self(()))
    }

    fn execute_text<'a>(&'a mut self, _statement: &'a str) -> Pending<'a, ()> {
        Box::pin(async { Err(SinkError::Misconfigured("the service has no database".into())) })
    }
}

impl Home for NoTx {
    type Tx = Self;
    type Sink = CoordinatorOffsets;

    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self::Sink> {
        builder
    }

    fn database(&self) -> Option<&dyn Database> {
        None
    }

    fn write<'a>(
        &'a self,
        writer: &'a mut OffsetWriter,
        work: Work<Self>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let handled = Work::apply(&mut Self(()), &[&work]).await;
            handled.map_err(|error| SinkError::from_handler(error, |_| None))?;

            writer.done_before(next);
            Ok(())
        })
    }
}
