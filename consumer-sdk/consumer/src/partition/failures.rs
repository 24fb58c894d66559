//! What is done about a handler that fails.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_model::{NextOffset, Tick};

use super::ramp::Ramp;
use super::stall::OUTAGE;
use super::step::{Blame, Delivery, Run};
use crate::backoff::{Backoff, Pauses};

/// How long an error is shown after the handler was run again.
const ERROR_SHOWN: Duration = Duration::from_secs(30);

/// What is done about a handler that fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Further runs in a row without the offset moving. Default 0.
    pub retries: u32,
    /// Pauses between them.
    pub backoff: Backoff,
    /// What follows the last one.
    pub then: AfterRetries,
}

/// What follows the last run of a failing handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterRetries {
    /// The partition is given back.
    #[default]
    Release,
    /// The partition stays owned and is not read.
    Park,
    /// The failing record is handed over and skipped.
    DeadLetter,
    /// The home of the offset takes the failing record, in the step that moves the offset past it.
    DeadLetterAtHome,
}

/// A failure that nothing was done about yet.
#[derive(Debug)]
struct Failure {
    error: String,
    record: Option<NextOffset>,
    last: Option<Delivery>,
    /// The failed run had no records from here on.
    delivered: NextOffset,
}

impl Failure {
    /// The offset after the uncommitted record that the handler named.
    fn after_named_record(&self, resume: NextOffset) -> Option<NextOffset> {
        let record = self.record.filter(|record| (resume..self.delivered).contains(record))?;
        NextOffset::new(record.get() + 1).ok()
    }
}

/// The failures of one grant.
#[derive(Debug)]
pub(super) struct Failures {
    policy: RetryPolicy,
    pauses: Pauses,
    open: Option<Failure>,
    /// Without the offset having moved.
    in_a_row: u32,
    /// The next run of the handler is one of the policy's retries.
    is_retry: bool,
    /// The offset at the last failure.
    at: Option<NextOffset>,
    skipped: BTreeSet<NextOffset>,
    suspects_end: NextOffset,
    /// How the next run gets the records before that offset, if not one at a time.
    search: Option<Ramp>,
    /// The offset when records were last handed out one by one to get to a failing one.
    led_up_from: Option<NextOffset>,
    /// The offset when a failed batch was last split into single records.
    split_at: Option<NextOffset>,
    /// A record that the home was to take, and what it said.
    letter: Option<(NextOffset, String)>,
    /// The last error, and until when it is shown at least.
    shown: Option<(String, Tick)>,
}

/// What follows once it is known how far the home is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Open the source; then the handler runs, or a dead letter is handed over.
    Open,
    /// The home has taken the failing record; then as `Open`.
    LetterTaken(NextOffset),
    /// The same once more, after a pause.
    Wait { pause: Duration, error: String },
    /// The partition is given back.
    Release { error: String },
    /// The partition is not read any more.
    Park { error: String },
}

impl Failures {
    pub(super) const fn new(policy: RetryPolicy, seed: u64) -> Self {
        Self {
            policy,
            pauses: policy.backoff.seeded(seed),
            open: None,
            in_a_row: 0,
            is_retry: false,
            at: None,
            skipped: BTreeSet::new(),
            suspects_end: NextOffset::ZERO,
            search: None,
            led_up_from: None,
            split_at: None,
            letter: None,
            shown: None,
        }
    }

    /// Notes a failure. True: the partition is given back at once.
    pub(super) fn note(
        &mut self,
        error: String,
        record: Option<NextOffset>,
        last: Option<Delivery>,
        delivered: NextOffset,
    ) -> bool {
        self.open = Some(Failure { error, record, last, delivered });
        last.is_none() && self.policy.retries == 0 && self.policy.then == AfterRetries::Release
    }

    /// The one record that the last failure is due to, if everything before it is committed.
    pub(super) fn bad_record(&self, resume: NextOffset) -> Option<NextOffset> {
        let failure = self.open.as_ref()?;
        if failure.record == Some(resume) {
            return Some(resume);
        }

        let Delivery { first, len, previous_end } = failure.last?;
        (len == 1 && (previous_end..=first).contains(&resume)).then_some(first)
    }

    /// Whether the failed batch must be retried one record at a time to find the bad one.
    fn needs_split(&self, failure: &Failure, resume: NextOffset) -> bool {
        let uncommitted = resume..failure.delivered;
        let is_found = match self.policy.then {
            AfterRetries::Release | AfterRetries::Park => failure.record == Some(resume),
            AfterRetries::DeadLetter | AfterRetries::DeadLetterAtHome => {
                failure.record.is_some_and(|record| uncommitted.contains(&record))
            }
        };
        let has_several =
            failure.last.is_some_and(|last| last.len > 1 || last.previous_end > resume);
        has_several && !uncommitted.is_empty() && !is_found && self.split_at != Some(resume)
    }

    /// Forgets which offsets failed: the home has moved back, and they may hold other records.
    pub(super) fn rewound(&mut self) {
        self.skipped.clear();
        self.open = None;
        self.search = None;
        (self.at, self.split_at, self.in_a_row) = (None, None, 0);
    }

    /// Decides what is done about the last failure, with the home at `resume`.
    pub(super) fn decide(&mut self, resume: NextOffset) -> Decision {
        if let Some((record, error)) = self.letter.take() {
            if resume > record {
                self.letter_taken();
                return Decision::LetterTaken(record);
            }
            return self.letter_refused(record, &error);
        }
        let Some(failure) = &self.open else { return Decision::Open };
        if self.at.is_some_and(|at| resume > at) {
            self.in_a_row = 0;
            self.pauses.reset();
        }
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.at = Some(resume);
        self.skipped = self.skipped.split_off(&resume);
        self.suspects_end = match failure.after_named_record(resume) {
            Some(after) => after,
            None => self.suspects_end.max(failure.delivered),
        };
        let error = failure.error.clone();
        if self.in_a_row <= self.policy.retries {
            self.search = self.search_after(failure, resume);
            (self.open, self.is_retry) = (None, true);
            let error = match self.policy.retries {
                u32::MAX => format!("retry {}: {error}", self.in_a_row),
                retries => format!("retry {} of {retries}: {error}", self.in_a_row),
            };
            return Decision::Wait { pause: self.pauses.pause(), error };
        }
        if self.needs_split(failure, resume) {
            (self.open, self.split_at) = (None, Some(resume));
            self.in_a_row -= 1;
            return Decision::Open;
        }
        match self.policy.then {
            AfterRetries::Release => Decision::Release { error },
            AfterRetries::Park => Decision::Park { error },
            AfterRetries::DeadLetter | AfterRetries::DeadLetterAtHome => Decision::Open,
        }
    }

    /// `None` for a single suspect, and under a limited policy, which must spend its retries on the bad record alone.
    fn search_after(&self, failure: &Failure, resume: NextOffset) -> Option<Ramp> {
        let suspect_count = self.suspects_end.get().saturating_sub(resume.get());
        let suspect_count = usize::try_from(suspect_count).unwrap_or(usize::MAX);
        if self.policy.retries < u32::MAX || suspect_count <= 1 {
            return None;
        }
        Some(Ramp::after(failure.last?.len.min(suspect_count)))
    }

    /// The record to hand over before the handler runs again, with the source open from `resume` on.
    pub(super) fn blame(&self, resume: NextOffset) -> Option<Blame> {
        let Failure { error, record, last: _, delivered } = self.open.as_ref()?;
        let is_open = |record: &NextOffset| {
            (resume..*delivered).contains(record) && !self.skipped.contains(record)
        };
        Some(Blame {
            record: record.filter(is_open),
            before: *delivered,
            skipped: self.skipped.clone(),
            error: error.clone(),
            attempts: self.in_a_row,
        })
    }

    /// What the next run of the handler begins with.
    pub(super) fn run(&mut self, resume: NextOffset, ramp: Ramp) -> Run {
        let search = self.search.take();
        Run {
            resume,
            skipped: self.skipped.clone(),
            is_retry: std::mem::take(&mut self.is_retry),
            ramp: search.unwrap_or(ramp).with_suspects(self.suspects_end, search.is_none()),
        }
    }

    /// A record was handed over outside the home; answers the error and the pause if that came to nothing.
    pub(super) fn letter_put(
        &mut self,
        record: NextOffset,
        error: Option<String>,
    ) -> Option<Decision> {
        if self.policy.then == AfterRetries::DeadLetterAtHome {
            // Only the home knows whether it is in.
            let error = error.unwrap_or_else(|| "it did not move the offset".to_owned());
            self.letter = Some((record, error));
            return None;
        }
        Some(match error {
            Some(error) => self.letter_refused(record, &error),
            None => {
                self.skipped.insert(record);
                self.letter_taken();
                Decision::LetterTaken(record)
            }
        })
    }

    fn letter_refused(&mut self, record: NextOffset, error: &str) -> Decision {
        let error = format!("dead letter {record}: {error}");
        Decision::Wait { pause: self.pauses.pause().min(OUTAGE.max), error }
    }

    fn letter_taken(&mut self) {
        (self.open, self.shown, self.in_a_row) = (None, None, 0);
        self.split_at = None;
        self.pauses.reset();
    }

    /// The records before the failing one come first. False: that was tried before, and brought nothing.
    pub(super) fn leads_up(&mut self, resume: NextOffset) -> bool {
        self.led_up_from.replace(resume) != Some(resume)
    }

    /// Forgets the last failure, and answers its error.
    pub(super) fn take_error(&mut self) -> String {
        self.open.take().map(|failure| failure.error).unwrap_or_default()
    }

    /// Has an error shown for a while, although the handler runs again.
    pub(super) fn show(&mut self, error: String, now: Tick) {
        self.shown = Some((error, now.after(ERROR_SHOWN)));
    }

    /// The last error, until the handler is past the records that may have caused it, and a while longer.
    pub(super) fn shown(&self, position: NextOffset, now: Tick) -> Option<&str> {
        let (error, until) = self.shown.as_ref()?;
        (position < self.suspects_end || now < *until).then_some(error)
    }
}
