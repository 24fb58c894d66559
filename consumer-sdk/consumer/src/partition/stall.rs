//! The time from a failed run of the handler until there is progress again.

use std::time::Duration;

use tenure_model::{NextOffset, Tick};

use super::fault::{Fault, FaultKind};
use crate::backoff::{Backoff, Pauses};

/// Pauses between two runs during an outage.
pub(super) const OUTAGE: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// How long a handler without records must run to count as recovered.
const QUIET_RUN: Duration = Duration::from_secs(5);

/// Failed runs with no progress between them.
#[derive(Debug)]
pub(super) struct Stall {
    fault: Option<Fault>,
    /// Start of the current outage.
    outage_since: Option<Tick>,
    pauses: Pauses,
    /// End of the records that the last failed run was given.
    delivered: NextOffset,
    /// When and where the current run started.
    run: (Tick, NextOffset),
    /// Those of the whole grant, except for outages that name no record.
    pub(super) failed_runs: u32,
}

impl Stall {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            fault: None,
            outage_since: None,
            pauses: OUTAGE.seeded(seed),
            delivered: NextOffset::ZERO,
            run: (Tick(0), NextOffset::ZERO),
            failed_runs: 0,
        }
    }

    pub(super) const fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    pub(super) const fn run_started(&mut self, resume: NextOffset, now: Tick) {
        self.run = (now, resume);
    }

    /// Records a failure of the handler or its data.
    pub(super) fn handler_failed(&mut self, error: &str, delivered: NextOffset) {
        self.failed_runs = self.failed_runs.saturating_add(1);
        self.fault = Some(FaultKind::Handler { record: None }.with(error));
        (self.outage_since, self.delivered) = (None, delivered);
    }

    /// Names the record of the last handler failure.
    pub(super) const fn blame(&mut self, bad: NextOffset) {
        if let Some(Fault { kind: FaultKind::Handler { record }, .. }) = &mut self.fault {
            *record = Some(bad);
        }
    }

    /// Records a failure of a sink, and returns the duration of the outage so far.
    pub(super) fn sink_failed(
        &mut self,
        error: &str,
        record: Option<NextOffset>,
        delivered: NextOffset,
        now: Tick,
    ) -> Duration {
        self.failed_runs = self.failed_runs.saturating_add(record.is_some().into());

        // A retry may fail on a whole batch before it gets to the record again.
        let earlier = self.fault.as_ref().map(|fault| fault.kind);
        let earlier = earlier.filter(|kind| matches!(kind, FaultKind::SinkAt { .. }));
        let kind = record.map(|record| FaultKind::SinkAt { record }).or(earlier);

        (self.fault, self.delivered) =
            (Some(kind.unwrap_or(FaultKind::Sink).with(error)), delivered);
        now.since(*self.outage_since.get_or_insert(now))
    }

    /// The pause before the next run during an outage.
    pub(super) fn pause(&mut self, retry_after: Option<Duration>) -> Duration {
        self.pauses.pause_after(retry_after)
    }

    /// Ends the stall if the handler has committed, or has handled the failed records without a commit.
    pub(super) fn progress(
        &mut self,
        committed: NextOffset,
        idle_at: Option<NextOffset>,
        now: Tick,
    ) {
        let (started, resume) = self.run;
        let is_tested = self.delivered > resume || now.since(started) >= QUIET_RUN;
        if committed > resume || (is_tested && idle_at >= Some(self.delivered)) {
            self.end();
        }
    }

    pub(super) fn end(&mut self) {
        (self.fault, self.outage_since) = (None, None);
        self.pauses.reset();
    }
}
