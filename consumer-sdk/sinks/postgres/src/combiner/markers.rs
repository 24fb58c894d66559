//! Runs the transactions of parallel keys, and keeps their markers. Not part of the public API.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use tenure_sdk::finished::{Checkpoint, Marker, StoredMarkers};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::rows::text;
use tenure_sdk::sink::{BoxError, FenceWriter, SinkError};

use super::exposure::Exposure;
use super::runner::{FailedAttempt, Runner};
use super::tickets::Ticket;
use super::writes::Write;
use super::{Combiner, Part};
use crate::driver::Driver;
use crate::sqlstate::MarkerRefusal;
use crate::statements::{Holder, Lock, Move, Statements};

const NOT_INSTALLED: &str = "the functions or the trigger of parallel keys are missing or outdated, or this role may not \
    use them; have an administrator run the output of `tenure sink sql postgres --parallel-keys`";

/// The pauses for which a call waits until the previous transaction of its record has been rolled back.
const ROLLBACK_PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(300)];

#[doc(hidden)]
impl<D: Driver, T: Send + Sync + 'static> Combiner<D, T> {
    /// Reads the markers of a grant that is registered. If it `adds` markers, it also checks what protects those.
    pub async fn read_markers(
        &self,
        grant: &Grant,
        adds: bool,
    ) -> Result<StoredMarkers, SinkError> {
        let statements = self.statements();

        // The script of an earlier release may have replaced the functions since the service started.
        if adds && self.calls.call(grant, statements.select_keys_installed()).await?.is_empty() {
            return Err(SinkError::Misconfigured(NOT_INSTALLED.into()));
        }
        if !self.has_markers(grant).await? {
            return Ok(StoredMarkers::default());
        }

        let row = self.calls.call(grant, statements.select_markers(grant)).await;
        // An administrator may have dropped the table.
        let row = row.inspect_err(|_| self.has_markers.store(false, Ordering::Relaxed))?;
        Statements::stored_markers(&row)
            .ok_or(SinkError::FenceRegressed { ours: grant.epoch, seen: None })
    }

    pub(super) async fn has_markers(&self, grant: &Grant) -> Result<bool, SinkError> {
        if !self.has_markers.load(Ordering::Relaxed) {
            let found = self.calls.call(grant, self.statements().select_marker_table()).await?;
            self.has_markers.fetch_or(!found.is_empty(), Ordering::Relaxed);
        }
        Ok(self.has_markers.load(Ordering::Relaxed))
    }

    /// Commits `part` with its marker, unless its record is already finished. `last` are statements that follow its handler.
    pub async fn write_marked(
        &self,
        grant: &Grant,
        marker: Marker,
        mut part: Part<T>,
        last: &str,
    ) -> Result<(), SinkError> {
        let ticket = part.ticket.take().expect("a service takes the ticket of each call");
        let write =
            Write { grant: grant.clone(), sequence: marker.sequence, next: marker.offset, part };
        let mut pauses = ROLLBACK_PAUSES.into_iter();
        let error = loop {
            let Err(error) = self.writes.run_marked(&write, &marker, last, &ticket).boxed().await
            else {
                return Ok(());
            };

            // The letter of a rejected record can overtake the rollback of its call, on another connection.
            match (refusal_of(&error), pauses.next()) {
                (Some(MarkerRefusal::OpenCall), Some(pause)) => tokio::time::sleep(pause).await,
                _ => break error,
            }
        };

        match (refusal_of(&error), error) {
            // The response to an earlier commit was lost, and so was the one to the search for its outcome.
            (Some(MarkerRefusal::Finished), _) => Ok(()),
            // The connection of an earlier attempt has gone silent, and the server keeps its transaction.
            (Some(MarkerRefusal::OpenCall), error) => {
                self.end_session(Holder { grant, marker: Some(marker) }).boxed().await?;
                Err(error)
            }
            (_, SinkError::Unknown(cause)) if !marker.is_stored => {
                self.resolve(grant, marker, cause).boxed().await
            }
            (_, error) => Err(error),
        }
    }

    /// Returns the result of a call whose commit has failed with `cause`, and may have been applied.
    async fn resolve(
        &self,
        grant: &Grant,
        marker: Marker,
        cause: BoxError,
    ) -> Result<(), SinkError> {
        let outcome = async {
            self.end_session(Holder { grant, marker: Some(marker) }).await?;
            self.driver.run(grant, &self.statements().select_outcome(grant, marker)).await
        };

        let rows = outcome.await.unwrap_or_default();
        match rows.last().and_then(|row| text(row, 0)) {
            Some("1") => Ok(()),
            Some("0") => Err(SinkError::transient(cause)),
            Some(_) | None => Err(SinkError::Unknown(cause)),
        }
    }

    /// Applies `checkpoint` while calls run. Returns the new sequence of the fence.
    pub async fn checkpoint(
        &self,
        writer: &mut FenceWriter<Self>,
        grant: &Grant,
        checkpoint: &Checkpoint,
    ) -> Result<u64, SinkError> {
        let next = checkpoint.next;
        let write = |sequence| async move {
            let text = self.statements().checkpoint(Move { grant, sequence, next }, checkpoint);
            let written = self
                .statements()
                .reconnect()
                .commit_unless_silent(self.driver.run(grant, &text).boxed());
            written.await.map(drop).map_err(SinkError::in_doubt)
        };
        writer.write_by(next, write).await
    }
}

impl<D: Driver, T: Send + Sync + 'static> Runner<D, T> {
    /// Makes one attempt at the transaction of a parallel key.
    pub(super) async fn run_marked(
        &self,
        grant: &Grant,
        marker: &Marker,
        part: &Part<T>,
        last: &str,
        ticket: &Ticket,
    ) -> Result<(), FailedAttempt> {
        let statements = self.driver.statements();
        let timeouts = statements.settings().timeouts(&grant.lease, part.call);
        let mut frame = statements.marked_frame(grant, marker, timeouts);
        frame.end = format!("{}; {last}", frame.end);

        let mut begun = self.begin(grant, frame, Lock::None, ticket).await?;
        self.handle(grant, &mut begun, &[part]).await?;
        grant.lease.check().map_err(SinkError::from)?;

        let scoping = begun.frame.scoping;
        let exposure = Exposure::of(D::watch(&begun.transaction));
        let committed = self.commit(begun, part.has_callbacks()).await;

        exposure.report(&committed, &[part]);
        committed.map_err(|error| self.after_failed_commit(error, scoping))
    }
}

fn refusal_of(error: &SinkError) -> Option<MarkerRefusal> {
    let SinkError::Transient { source, .. } = error else { return None };
    source.downcast_ref().copied()
}
