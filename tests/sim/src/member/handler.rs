//! The model handler: it takes batches within the machine's limits, and meets bad records.

use std::time::Duration;

use tenure_sdk::partition::{Delivery, FaultKind, HandlerEnd, Input, Step};
use tenure_sdk::session::Progress;
use tenure_sdk::session::machine::{Act, Status};

use super::super::invariants::Fact;
use super::super::world::{Event, World};
use super::GrantKey;
use super::work::{Ask, Work, offset};

/// State of the handler of one grant.
#[derive(Debug, Default)]
pub(super) struct Handler {
    /// End of the batch that it holds.
    taken: u64,
    /// It fails on this record until everything is healed.
    pub(super) bad: Option<u64>,
    /// Size of the batch that an outage ended.
    failed_len: Option<u64>,
    status: Status,
}

impl Work {
    /// Takes a batch that ends at `end` at the latest; returns its end.
    fn take_batch(&mut self, end: u64) -> u64 {
        let Some(Step::Run(run)) = &mut self.step else { return self.position };
        let limit = run.ramp.records(offset(self.position)) as u64;
        run.ramp.advance();

        self.handler.taken = end.clamp(self.position, self.position.saturating_add(limit));
        self.handler.taken
    }
}

impl World {
    /// A member that starts while the sinks are down reports that until they are back.
    pub(super) fn check_setup(&mut self, member: usize) {
        if self.now < self.sinks_down_until {
            self.act_of(member, Act::SetupError { error: Some("no connection".to_owned()) });
            self.act_of(member, Act::Work(Box::default()));
            let (boot, act) = (self.members[member].boot, Act::SetupError { error: None });
            self.at(self.sinks_down_until, Event::Act { member, boot, act });
        }
    }

    pub(super) fn write_more(&mut self, member: usize, grant: GrantKey) {
        let (partition, epoch) = grant;
        let record_count = self.record_count();
        let share = self.rng.within(1, 12);
        let Some(work) = self.work(member, grant).filter(|work| work.runs()) else { return };
        let (Some(writer), None, false) = (work.writer, work.asked, work.is_ending) else {
            return;
        };

        let from = work.position;
        let to = work.take_batch(record_count.min(from + share));
        if let Some(failed_len) = work.handler.failed_len.take() {
            self.fact(&Fact::Retried { partition, failed_len, len: to - from });
        }

        let (position, is_idle) = (offset(from), to == from);
        let progress =
            Input::Progress { committed: position, idle_at: is_idle.then_some(position) };
        self.feed_work(member, grant, progress);
        let progress = Progress { position, end_offset: Some(offset(record_count)), is_idle };
        self.act_of(member, Act::Progress { partition, epoch, progress });
        if self.work(member, grant).is_none_or(|work| work.is_ending) {
            return;
        }

        match self.mishap(member, grant, from, to) {
            Some(how) => self.end_handler(member, grant, how),
            None if is_idle => self.go_on(member, grant),
            None => self.ask(member, grant, Ask::Write { writer, from, to }),
        }
    }

    /// How the handler ends unasked with the records `from` to `to` in hand, if it does.
    fn mishap(&mut self, member: usize, grant: GrantKey, from: u64, to: u64) -> Option<HandlerEnd> {
        if self.healed_at.is_some() {
            return None;
        }

        let mut bad = self.work(member, grant)?.handler.bad.filter(|bad| *bad >= from);
        let error = "bad row".to_owned();
        if bad.is_none() && self.rng.chance(2) {
            match self.rng.below(10) {
                0 => return Some(HandlerEnd::Returned),
                1..3 => {
                    let length = Duration::from_nanos(self.rng.millis(0, 1_000));
                    return Some(HandlerEnd::Paused { length, reason: "rate limit".to_owned() });
                }
                _ if to == from => return Some(HandlerEnd::Failed { error, record: None }),
                _ => bad = Some(self.rng.within(from, to - 1)),
            }
            self.work(member, grant)?.handler.bad = bad;
        }

        let bad = bad.filter(|bad| *bad < to)?;
        Some(HandlerEnd::Failed { error, record: self.rng.chance(50).then(|| offset(bad)) })
    }

    pub(super) fn end_handler(&mut self, member: usize, grant: GrantKey, how: HandlerEnd) {
        let Some(work) = self.work(member, grant) else { return };
        let len = std::mem::take(&mut work.handler.taken).saturating_sub(work.position);
        if matches!(how, HandlerEnd::Outage { .. }) && len > 0 {
            work.handler.failed_len = Some(len);
        }

        let (first, position) = (offset(work.position), offset(work.position + len));
        let last = Delivery::new(first, usize::try_from(len).expect("a batch is short"), first);
        work.step = None;
        self.feed_work(member, grant, Input::HandlerEnded { how, position, last });
    }

    /// Reports the committed offset and the fault of a grant, if they have changed.
    pub(super) fn report_status(&mut self, member: usize, grant: GrantKey) {
        let (partition, epoch) = grant;
        let home_is_coordinator = self.home_is_coordinator();
        let Some(work) = self.work(member, grant) else { return };
        let committed = if home_is_coordinator { work.committed } else { work.position };
        let status =
            Status::new(work.has_run.then(|| offset(committed)), work.machine.fault().cloned());
        let before = std::mem::replace(&mut work.handler.status, status.clone());

        let bad = work.handler.bad;
        if let Some(fault) = status.fault.as_ref().filter(|_| status.fault != before.fault)
            && let FaultKind::Handler { record: Some(record) } = fault.kind
        {
            self.fact(&Fact::Blamed { partition, record: record.get(), bad });
        }
        if status != before {
            self.act_of(member, Act::Status { partition, epoch, status });
        }
    }
}
