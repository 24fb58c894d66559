//! Gives up writes that are no longer worth waiting for.

mod silence;

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_sdk::HandlerError;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::{ABANDONED_AFTER, FencedSink, FencedWriter, SinkError};
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::calls::Calls;
use crate::deadline::{Overdue, warn_of_hang};
use crate::home::{Holder, Home, Work};
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::root_cause;
use crate::run::Run;
use crate::settings::CALL_DEADLINE;

/// The records of a write that has any.
#[derive(Clone, Copy)]
struct Called<'a> {
    first: &'a Delivery,
    run: &'a Run,
}

impl Called<'_> {
    /// The first record of the running call.
    fn offset(self) -> NextOffset {
        self.run.current().unwrap_or(self.first.offset)
    }
}

/// What is watched of a write.
pub(super) struct Watched {
    calls: Arc<Calls>,
    deadline: Option<Duration>,
    first: Option<Arc<Delivery>>,
    run: Arc<Run>,
    has_one_record: bool,
}

impl Watched {
    pub(super) fn of<X>(work: &Work<X>) -> Self {
        Self {
            calls: Arc::clone(&work.calls),
            deadline: work.deadline,
            first: work.entries.first().map(|entry| Arc::clone(&entry.record)),
            run: Arc::clone(&work.run),
            has_one_record: work.is_own || work.entries.len() == 1,
        }
    }
}

/// As [`Home::write`], under [`watch`].
pub(super) async fn write<H: Home>(
    home: &H,
    grant: &Grant,
    writer: &mut <H::Sink as FencedSink>::Writer,
    work: Work<H::Tx>,
    next: NextOffset,
) -> Result<(), SinkError> {
    let watched = Watched::of(&work);
    let holder = Holder { grant, marker: None };
    let error = match watch(home, holder, &watched, home.write(writer, work, next)).await {
        Ok(written) => return written,
        Err(error) => error,
    };

    // The partition does not restart for a stored record, so its writer must be usable again.
    if watched.first.is_none_or(|first| first.origin != Origin::Topic) {
        writer.resolve().boxed().await?;
    }
    Err(error)
}

/// Returns the result of `write`, or why it was cancelled: at the deadline of a call, or when its connection has gone silent.
pub(super) async fn watch<H: Home>(
    home: &H,
    holder: Holder<'_>,
    watched: &Watched,
    write: impl Future<Output = Result<(), SinkError>>,
) -> Result<Result<(), SinkError>, SinkError> {
    let Watched { calls, deadline, first, run, has_one_record } = watched;
    let called = first.as_deref().map(|first| Called { first, run });

    let mut session = Session { home, holder, calls, called };
    let error = tokio::select! {
        biased;
        written = write => {
            session.called = None;
            return Ok(written.map_err(|error| root_cause(error, calls.take_connection_loss(), home)));
        }
        error = silence::cuts_off(home, holder, calls).boxed() => error,
        never = cancel_abandoned(home, holder, calls) => match never {},
        deadline = overdue(calls, *deadline, called) => overdue_error(calls, called.filter(|_| *has_one_record), deadline),
    };

    session.called = None;
    log_failure(home.end_session(holder).await);
    Err(error)
}

/// A handler's timeout drops a statement that waits for a lock. The server would continue it, and keep the connection.
async fn cancel_abandoned(home: &impl Home, holder: Holder<'_>, calls: &Calls) -> Infallible {
    loop {
        sleep(ABANDONED_AFTER).await;
        let waited = calls.inspected_since().map(|since| since.elapsed());

        // The attempts become rarer, because a silent connection looks the same.
        if let Some(waited) = waited.filter(|waited| *waited >= ABANDONED_AFTER / 2) {
            log_failure(home.cancel_abandoned(holder).await);
            sleep(waited).await;
        }
    }
}

/// Returns `deadline` when a call has run for that long. Without one, it only logs a call that seems to hang.
async fn overdue(
    calls: &Calls,
    deadline: Option<Duration>,
    called: Option<Called<'_>>,
) -> Duration {
    let limit = deadline.unwrap_or(CALL_DEADLINE);
    let mut left = limit;
    while !left.is_zero() {
        sleep(left).await;
        let elapsed = calls.running_since().map(|since| since.elapsed());
        left = limit.saturating_sub(elapsed.unwrap_or_default());
    }

    let Some(deadline) = deadline else {
        called.inspect(|called| warn_of_hang("handler", called.first, called.offset()));
        return pending().await;
    };
    deadline
}

/// It counts as a failure of the handler if the database works.
fn overdue_error(calls: &Calls, called: Option<Called<'_>>, deadline: Duration) -> SinkError {
    if calls.is_database_silent() {
        return SinkError::transient("the database did not respond before the handler's deadline");
    }

    let cause = Overdue { code: "handler", deadline };
    SinkError::Rejected(match called {
        Some(called) => {
            HandlerError::FailedAt { offset: called.offset(), source: cause.into() }.into()
        }
        None => format!("{cause}; for smaller batches, lower TENURE_BATCH_RECORDS").into(),
    })
}

/// Ends the server's session of a call that was cancelled at the end of its grant. Without a successor, its statement would
/// continue and keep its locks.
struct Session<'a, H: Home> {
    home: &'a H,
    holder: Holder<'a>,
    calls: &'a Calls,
    /// `None` if an error already names the record.
    called: Option<Called<'a>>,
}

impl<H: Home> Drop for Session<'_, H> {
    fn drop(&mut self) {
        let is_cancelled = self.calls.is_unfinished() && !std::thread::panicking();
        if let Some(called) = self.called.filter(|_| is_cancelled) {
            tracing::warn!(
                topic = %called.first.topic, partition = %called.first.partition.index, offset = %called.offset(),
                "a call of the handler was cancelled, because its partition had to move or stop; the next owner \
                 repeats it, unless an operator has skipped the record"
            );
        }

        // Under a live lease, the session of the partition's next call could be ended instead.
        if self.calls.is_unfinished()
            && !self.holder.grant.lease.is_live()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(self.home.end_session(self.holder).map(log_failure));
        }
    }
}

/// The next registration ends the session too.
fn log_failure(ended: Result<(), SinkError>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "cannot end the session of a cancelled call");
    }
}
