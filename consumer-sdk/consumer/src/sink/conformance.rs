//! A conformance kit, which tests a fenced sink against its real store.
//!
//! Implement [`Subject`] to connect, write a range of offsets and read it back. [`run`] then returns a [`Report`],
//! which prints as a table. The sink conforms if [`Report::failed`] is empty. The kit's own tests verify that each of
//! several faulty sinks fails the corresponding check.
//!
//! [`run_failures`] checks how a sink handles outages and invalid data.

mod checks;
mod contention;
mod cut_off;
mod failures;
pub(crate) mod grants;
mod hammer;
mod pauses;
mod report;
mod tally;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tenure_model::{Epoch, NextOffset};

use super::{BoxError, FencedSink, SinkError};
use crate::grant::Grant;

pub use failures::{FailingSubject, FailureReport, Outage, run_failures};
pub use grants::grant;
pub use pauses::Pauses;
pub use report::{Check, Outcome, Report, Verdict};
pub use tally::Answers;

/// Writer of a subject's sink.
pub type Writer<S> = <<S as Subject>::Sink as FencedSink>::Writer;

/// A sink under test and the way to its data.
///
/// The data has a row for each offset of each partition, without a uniqueness constraint, which would hide duplicates.
/// The resource is empty when the kit starts; each check uses partitions of its own.
pub trait Subject: Send + Sync + 'static {
    /// The sink.
    type Sink: FencedSink;

    /// Connects as a process of its own would, and creates what is missing.
    fn connect(&self) -> impl Future<Output = Result<Self::Sink, SinkError>> + Send;

    /// Writes one row for each offset of `rows` and moves the offset to `rows.next`, in one step. Skips nothing.
    /// Awaits [`Pauses::here`] at every moment at which a real process could be stopped: at least once after the first
    /// row and before the commit.
    fn write(
        &self,
        writer: &mut Writer<Self>,
        rows: Rows,
        pauses: &Pauses,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// All rows of a partition, by offset.
    fn read_back(&self, partition: u32) -> impl Future<Output = Result<Vec<Row>, BoxError>> + Send;

    /// Writer for a grant that it does not register, if the sink has such a one.
    fn beside(&self, sink: &Self::Sink, grant: &Grant) -> Option<Writer<Self>>;

    /// The first unapplied offset that a secondary sink's writer sees, or 0 before the first write. Default: `None`,
    /// for a sink that detects replays in another way.
    fn applied(
        &self,
        _writer: &mut Writer<Self>,
    ) -> impl Future<Output = Result<Option<NextOffset>, SinkError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Damages the fence of a partition directly in the store. The default returns `false`: not supported.
    fn damage(
        &self,
        _partition: u32,
        _damage: Damage,
    ) -> impl Future<Output = Result<bool, BoxError>> + Send {
        std::future::ready(Ok(false))
    }
}

/// What happens to a fence when its resource is emptied or restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The offset is gone.
    NoOffset,
    /// Epoch and offset are older: 2 and 7.
    Older,
    /// The fence is gone.
    NoFence,
}

impl Damage {
    /// The damage to a partition in a table `tenure_fence`, for any SQL database.
    #[must_use]
    pub fn sql(self, partition: u32) -> String {
        let resource = grant("any", partition, Epoch::FIRST).resource;
        let change = match self {
            Self::NoOffset => "UPDATE tenure_fence SET next_offset = NULL",
            Self::Older => "UPDATE tenure_fence SET next_offset = 7, epoch = 2",
            Self::NoFence => "DELETE FROM tenure_fence",
        };
        format!("{change} WHERE resource = '{resource}'")
    }
}

/// The rows of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rows {
    /// Partition, as in [`grant`].
    pub partition: u32,
    /// Epoch to store in each row.
    pub epoch: Epoch,
    /// First offset.
    pub first: NextOffset,
    /// Offset after the last one.
    pub next: NextOffset,
}

impl Rows {
    /// The offsets, rising.
    pub fn offsets(self) -> impl Iterator<Item = NextOffset> + Send {
        (self.first.get()..self.next.get())
            .map(|value| NextOffset::new(value).expect("below an offset"))
    }
}

/// One row as read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its offset.
    pub offset: NextOffset,
    /// Epoch that wrote it.
    pub epoch: Epoch,
}

/// The settings of a conformance run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Seed of all random choices; in the report.
    pub seed: u64,
    /// The number of handoffs in [`Check::Hammer`]. Default 100; use 1000 for a new sink.
    pub handovers: u32,
    /// The longest interval between those handoffs. Default 30 ms. It is extended by up to 400 ms to fit two
    /// acquisitions with a write. Raise it for a slower sink, whose owners would otherwise never write.
    pub handover_interval_max: Duration,
    /// The time limit for a registration while 8 writers use the old epoch. Default 1 s. To allow for a slow machine, a
    /// longer registration fails only once more than 64 writes have overtaken it, or after ten times the limit.
    pub registration_max: Duration,
    /// The percentage of a check's calls that may return `Transient`; two calls per check are exempt. It covers
    /// uncontended writes and acquisitions, and those of [`Check::Hammer`]. Default 5. Raise it if a stale owner can
    /// force the current one to recover.
    pub transient_percent_max: u32,
}

impl Options {
    /// The defaults with a seed.
    #[must_use]
    pub const fn with_seed(seed: u64) -> Self {
        Self {
            seed,
            handovers: 100,
            handover_interval_max: Duration::from_millis(30),
            registration_max: Duration::from_secs(1),
            transient_percent_max: 5,
        }
    }
}

/// Runs every check, which takes a few seconds plus about 25 ms per handoff. Needs a multi-threaded runtime, unless the
/// sink never blocks.
pub async fn run<S: Subject>(subject: &Arc<S>, options: Options) -> Report {
    let mut outcomes = Vec::new();
    for check in Check::ALL {
        outcomes.push(run_one(subject, options, check).await);
    }
    Report { seed: options.seed, outcomes }
}

/// Runs one check.
pub async fn run_one<S: Subject>(subject: &Arc<S>, options: Options, check: Check) -> Outcome {
    /// Longest check apart from its hand-overs.
    const CHECK_MAX: Duration = Duration::from_secs(60);
    /// What a hand-over takes at the very most, apart from the wait before it.
    const HANDOVER_MAX: Duration = Duration::from_millis(500);

    let handover_max = HANDOVER_MAX + options.handover_interval_max;
    let limit = CHECK_MAX + handover_max * options.handovers;
    let tally = Arc::new(tally::Tally::default());
    let run = checks::Run { subject: Arc::clone(subject), options, tally: Arc::clone(&tally) };
    let work = Box::pin(checks::perform(run, check));
    let verdict = tokio::time::timeout(limit, work).await;
    let answers = tally.answers();
    let percent_max = options.transient_percent_max;
    let verdict = match verdict {
        Ok(Ok(Verdict::Passed(figures))) if answers.exceed(percent_max) => {
            let fault = format!("more than {percent_max} % of its calls were transient");
            Verdict::Failed(format!("{fault}; {figures}").trim_end_matches("; ").to_owned())
        }
        Ok(Ok(verdict)) => verdict,
        Ok(Err(fault)) => Verdict::Failed(fault.0),
        Err(elapsed) => Verdict::Failed(format!("hangs: {elapsed}")),
    };
    Outcome { check, verdict, answers }
}
