//! Offsets at the coordinator.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::finished::{Checkpoint, Marker, StoredMarkers};
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::poll::{Job, Joined, SharedFailure};
use tenure_sdk::sink::{BoxError, SinkError, describe};
use tenure_sdk::{ConsumerBuilder, OffsetWriter};
use tokio::time::sleep;

use crate::dialect::Dialect;
use crate::home::Work;
use crate::home::{Home, Pending, Transaction, apply};
use crate::run::Run;
use crate::settings::Settings;

/// How often the offset follows a run whose call takes long.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(60);

/// The second argument of a handler that has no database.
///
/// The coordinator stores the offsets, and the handler's effects are at least once. A rejected record goes to
/// [`Settings::dead_letter_topic`], or else stops its partition.
pub struct NoTx(Option<Arc<Run>>);

impl std::fmt::Debug for NoTx {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NoTx")
    }
}

impl Transaction for NoTx {
    type Sink = ();
    type Home = Self;

    fn connect(_settings: &Settings) -> Pending<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn run(&self) -> Option<&Arc<Run>> {
        self.0.as_ref()
    }
}

impl Home for NoTx {
    type Tx = Self;
    type Pool = ();
    type Sink = CoordinatorOffsets;

    const DIALECT: Option<Dialect> = None;

    fn open((): (), _settings: &Settings) -> Result<Self, SinkError> {
        Ok(Self(None))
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
            let run = Arc::clone(&work.run);
            if run.has_several_calls() {
                call_each(writer, &work).await.map_err(handler_error)?;
            } else {
                call_once(work).await?;
            }

            writer.done_before(run.first_uncalled().unwrap_or(next));
            Ok(())
        })
    }

    /// A handler without parallel keys only repeats what is finished, which saves each acquire a call to the coordinator.
    fn read_markers<'a>(
        &'a self,
        writer: &'a mut OffsetWriter,
        _grant: &'a Grant,
        is_parallel: bool,
    ) -> Pending<'a, StoredMarkers> {
        Box::pin(async move {
            let metadata =
                if is_parallel { writer.committed_metadata().await? } else { Vec::new() };
            Ok(StoredMarkers::from_metadata(&metadata))
        })
    }

    fn write_marked(
        &self,
        _grant: Grant,
        work: Work<Self>,
        _marker: Marker,
    ) -> Pending<'static, ()> {
        Box::pin(call_once(work))
    }

    fn checkpoint<'a>(
        &'a self,
        writer: &'a mut OffsetWriter,
        _grant: &'a Grant,
        checkpoint: &'a Checkpoint,
    ) -> Pending<'a, u64> {
        writer.checkpoint(checkpoint);
        Box::pin(std::future::ready(Ok(0)))
    }
}

/// Marks the records before the current call of a run as done, at the latest when it is dropped.
struct FinishedCalls<'a> {
    writer: &'a mut OffsetWriter,
    run: &'a Run,
}

impl FinishedCalls<'_> {
    fn mark(&mut self) {
        self.run.current().into_iter().for_each(|current| self.writer.done_before(current));
    }

    async fn keep_marking(&mut self) -> Infallible {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            self.mark();
        }
    }
}

impl Drop for FinishedCalls<'_> {
    fn drop(&mut self) {
        self.run.stop();
        self.mark();
    }
}

/// Calls the handler for the records of a run. A call that fails or hangs repeats none of those before it.
async fn call_each(writer: &mut OffsetWriter, work: &Work<NoTx>) -> Result<(), BoxError> {
    let mut finished = FinishedCalls { writer, run: &work.run };
    let mut transaction = NoTx(Some(Arc::clone(&work.run)));
    let works = [work];

    tokio::select! {
        biased;
        handled = apply(&mut transaction, &works, None) => handled,
        never = finished.keep_marking() => match never {},
    }
}

/// Calls the handler for `work`, and for that of the other partitions in its poll.
async fn call_once(mut work: Work<NoTx>) -> Result<(), SinkError> {
    let joined = match work.place.take() {
        Some(place) => place.join(work, false).await,
        None => Joined::Alone(work),
    };

    let is_handled = match joined {
        Joined::Alone(work) => {
            return apply(&mut NoTx(None), &[&work], None).await.map_err(handler_error);
        }
        Joined::Calls(work, others) => call_together(&work, &others).await,
        Joined::Served(is_handled) => is_handled,
    };
    if is_handled { Ok(()) } else { Err(SinkError::transient(SharedFailure)) }
}

/// Returns whether the call has succeeded.
async fn call_together(own: &Work<NoTx>, others: &[Job<Work<NoTx>, bool>]) -> bool {
    // A partition that was lost while another decoded its records has a new owner.
    let others = Vec::from_iter(others.iter().filter(|job| !job.outcome.is_closed()));
    let works = Vec::from_iter([own].into_iter().chain(others.iter().map(|job| &job.request)));

    let handled = apply(&mut NoTx(None), &works, None).await;
    if let Err(error) = &handled {
        tracing::info!(
            error = describe(&**error),
            "a batch failed; its partitions retry separately"
        );
    }

    others.iter().for_each(|job| _ = job.outcome.send_replace(handled.is_ok()));
    handled.is_ok()
}

fn handler_error(error: BoxError) -> SinkError {
    SinkError::from_handler(error, |_| None)
}
