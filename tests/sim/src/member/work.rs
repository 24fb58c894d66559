//! One grant of a member: the SDK's own machine, over a network, sinks, a source and a handler that are modelled.

use tenure_model::{ErrorCode, MemberId, NextOffset, OffsetMove, OffsetTarget};
use tenure_sdk::partition::{
    Blame, Continuity, DeadLetter, End, Failure, Input, LostCause, Machine, Now, Output,
    PendingReset, Settings, Step as Wanted, StepError,
};
use tenure_sdk::session::machine::Act;
use tenure_sdk::session::{CallError, Refused};
use tenure_sdk::sink::SinkError;
use tenure_sdk::source::SourceError;

use super::super::control::Protection;
use super::super::faults::{Sleeper, Trap};
use super::super::invariants::Fact;
use super::super::network::Host;
use super::super::node::calls::{Call, What};
use super::super::sink::Writer;
use super::super::world::{Event, World};
use super::GrantKey;
use super::handler::Handler;

/// How long an answer is waited for before its question counts as unknown, in milliseconds.
const ANSWER_MS: u64 = 1_000;

/// Steps at which a process may be made to sleep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Register,
    Verify,
    Resume,
    /// An operator's reset is logged, and the home has not moved.
    Reset,
    Write,
    Commit,
}

/// One question of a grant to a sink or a coordinator.
#[derive(Clone, Copy, Debug)]
pub enum Ask {
    Register,
    Verify,
    Fetch,
    /// Where the home is.
    Read(Writer),
    /// Sets the first offset of a home without one.
    SetOffset(Writer),
    /// Moves the offset where an operator wants it.
    MoveOffset(Writer, u64),
    /// Finds out what became of that.
    Settle(Writer),
    /// Tells the coordinator how far the reset is.
    AdvanceReset(Option<OffsetMove>),
    /// Only where a control run reads before it registers.
    Peek,
    Write {
        writer: Writer,
        from: u64,
        to: u64,
    },
    Commit {
        sequence: u64,
        next: u64,
    },
}

impl Ask {
    const fn step(self) -> Step {
        match self {
            Self::Register | Self::Peek => Step::Register,
            Self::Verify | Self::Fetch | Self::AdvanceReset(Some(_)) => Step::Verify,
            Self::MoveOffset(..) | Self::Settle(_) | Self::AdvanceReset(None) => Step::Reset,
            Self::Read(_) | Self::SetOffset(_) => Step::Resume,
            Self::Write { .. } => Step::Write,
            Self::Commit { .. } => Step::Commit,
        }
    }
}

/// See the module.
#[derive(Debug)]
pub struct Work {
    /// Member id of the grant.
    pub(super) id: MemberId,
    pub(super) machine: Machine,
    /// Names the next wake of the machine.
    wake: u64,
    /// The step under way.
    pub(super) step: Option<Wanted>,
    /// Names the local work on it.
    doing: u64,
    pub(super) writer: Option<Writer>,
    registrations: u32,
    /// What was read before the registration, in a control run.
    pub(super) early: Option<u64>,
    /// What an operator wants done with the offset first.
    pub(super) reset: Option<PendingReset>,
    /// What the coordinator has committed, as its verdict on the grant said.
    pub(super) committed_before: Option<u64>,
    pub(super) has_run: bool,
    /// Its position is known.
    is_open: bool,
    /// The handler was told that the grant ends.
    pub(super) is_ending: bool,
    /// A final commit goes ahead of the release.
    pub(super) commits_last: bool,
    /// Next record to write.
    pub(super) position: u64,
    pub(super) handler: Handler,
    pub(super) committed: u64,
    pub(super) sequence: u64,
    /// The question to a sink, or of an acquire, that has no answer yet.
    pub(super) asked: Option<(u64, Ask)>,
    /// The commit that has no answer yet.
    pub(super) commit: Option<(u64, u64)>,
}

impl Work {
    /// Whether its handler has not run yet.
    #[must_use]
    pub const fn is_acquiring(&self) -> bool {
        !self.has_run
    }

    pub(super) const fn runs(&self) -> bool {
        matches!(self.step, Some(Wanted::Run(_)))
    }
}

pub(super) fn offset(next: u64) -> NextOffset {
    NextOffset::new(next).expect("a run is short")
}

/// What the SDK makes of a call without an answer.
pub(super) fn unanswered() -> StepError {
    CallError::Unknown { attempts: 1, last: "no answer".to_owned() }.into()
}

/// What the SDK makes of a refused call.
pub(super) fn refused(code: ErrorCode, message: &str) -> StepError {
    CallError::Refused(Refused { code, message: message.to_owned(), current_epoch: None }).into()
}

impl World {
    pub(super) fn work(&mut self, member: usize, grant: GrantKey) -> Option<&mut Work> {
        self.members[member].works.get_mut(&grant)
    }

    /// Whether a grant still waits for the answer to this question.
    pub fn is_awaited(&self, member: usize, grant: GrantKey, id: u64) -> bool {
        let work = self.members[member].works.get(&grant);
        work.and_then(|work| work.asked).is_some_and(|(asked, _)| asked == id)
    }

    pub(super) fn home_is_coordinator(&self) -> bool {
        self.group_settings.home == tenure_model::Home::Coordinator
    }

    /// A new grant.
    pub(super) fn begin_work(&mut self, member: usize, grant: GrantKey, id: MemberId) {
        let mut sinks = vec!["sink".to_owned()];
        if self.home_is_coordinator() {
            sinks.push("coordinator".to_owned());
        }
        let settings = Settings {
            sinks,
            acquire_deadline: std::time::Duration::from_secs(3),
            lost_grace: std::time::Duration::from_millis(300),
            on_error: self.members[member].on_error,
        };
        let work = Work {
            id,
            machine: Machine::new(settings.into(), self.rng.draw()),
            wake: 0,
            step: None,
            doing: 0,
            writer: None,
            registrations: 0,
            early: None,
            reset: None,
            committed_before: None,
            has_run: false,
            is_open: false,
            is_ending: false,
            commits_last: self.rng.chance(50),
            position: 0,
            handler: Handler::default(),
            committed: 0,
            sequence: 0,
            asked: None,
            commit: None,
        };
        self.members[member].works.insert(grant, work);
        self.feed_work(member, grant, Input::Tick);
    }

    /// Hands an input to the machine and does what it wants.
    pub(super) fn feed_work(&mut self, member: usize, grant: GrantKey, input: Input) {
        let found = &mut self.members[member];
        let lease_is_live = !found.checks_lease || found.is_live(grant, self.now);
        let continuity = match (self.plan.without, found.continuity(self.now)) {
            (Some(Protection::RestartUnverified), _) if input == Input::Registered => {
                Continuity::Off
            }
            (Some(Protection::RetryWhileCutOff), Continuity::CutOff) => Continuity::Connected,
            (_, continuity) => continuity,
        };
        let now = Now { at: found.clock.show(self.now), lease_is_live, continuity };
        let Some(work) = found.works.get_mut(&grant) else { return };
        self.oracle.inputs.count_partition(&input);
        if !lease_is_live {
            self.oracle.count_refusal("member: lease checked");
        }
        for output in work.machine.handle(input, now) {
            self.apply_to_work(member, grant, output);
        }
        self.report_status(member, grant);
        let found = &mut self.members[member];
        let (boot, clock, id) = (found.boot, found.clock, found.next_id + 1);
        let Some(work) = found.works.get_mut(&grant) else { return };
        let Some(next) = work.machine.next_wake() else { return };
        (work.wake, found.next_id) = (id, id);
        let at = clock.when(next).max(self.now);
        self.at(at, Event::Work { member, boot, grant, id, input: Input::Tick });
    }

    fn apply_to_work(&mut self, member: usize, grant: GrantKey, output: Output) {
        let (partition, epoch) = grant;
        let Some(work) = self.work(member, grant) else { return };
        let position = offset(work.position);
        match output {
            Output::Begin(step) => self.begin_step(member, grant, step),
            Output::Report { phase, error } => {
                self.act_of(member, Act::Phase { partition, epoch, phase, position, error });
            }
            Output::Acquired { resume } => {
                let home_initialised = true;
                self.act_of(member, Act::Acquired { partition, epoch, home_initialised, resume });
            }
            Output::Frozen => {
                let (home_initialised, resume) = (false, position);
                self.act_of(member, Act::Acquired { partition, epoch, home_initialised, resume });
            }
            Output::Parked => {}
            Output::DeadLettered { .. } => work.handler.bad = None,
            Output::End(_) => {
                work.is_ending = true;
                self.go_on(member, grant);
            }
            Output::Abort => {
                // It writes nothing more, and says so or is left behind.
                (work.asked, work.commit) = (None, None);
                if self.rng.chance(50) {
                    self.end_handler(member, grant, tenure_sdk::partition::HandlerEnd::Returned);
                }
            }
            Output::Release { end, failure } => self.release_work(member, grant, &end, failure),
        }
    }

    fn release_work(&mut self, member: usize, grant: GrantKey, end: &End, failure: Failure) {
        let (partition, epoch) = grant;
        self.report_status(member, grant);
        let Some(work) = self.members[member].works.remove(&grant) else { return };
        if let End::Lost { cause: LostCause::FencedBySink { current } } = end {
            self.act_of(member, Act::RefusedWrite { partition, epoch, seen_epoch: *current });
        }
        let reason = end.reason();
        let is_known = self.home_is_coordinator() && work.is_open;
        let next_offset = (is_known && reason.carries_offset()).then(|| offset(work.position));
        self.say(|| {
            format!("{} gives {partition} {epoch} back: {reason:?} {}", work.id, failure.error)
        });
        self.act_of(member, Act::Release { partition, epoch, next_offset, reason, failure });
    }

    /// Begins what the machine wants.
    fn begin_step(&mut self, member: usize, grant: GrantKey, step: Wanted) {
        let without = self.plan.without;
        let home_is_coordinator = self.home_is_coordinator();
        let Some(work) = self.work(member, grant) else { return };
        // An answer to the step before says nothing any more.
        (work.step, work.doing, work.asked) = (Some(step.clone()), 0, None);
        match step {
            Wanted::Register { sink: 0 } => {
                work.registrations += 1;
                work.is_open = false;
                let is_first = work.registrations == 1;
                match without {
                    Some(Protection::RegisterOnRetry) if !is_first => {
                        // It believes in a registration that may never have been.
                        let (partition, epoch) = grant;
                        work.writer.get_or_insert(Writer::imagined(epoch));
                        self.fact(&Fact::Registered { partition, epoch });
                        self.finish(member, grant, Input::Registered);
                    }
                    Some(Protection::ResumeAfterRegister) if is_first => {
                        let first = if home_is_coordinator { Ask::Fetch } else { Ask::Peek };
                        self.ask(member, grant, first);
                    }
                    _ => self.ask(member, grant, Ask::Register),
                }
            }
            // The grant itself is the registration at the coordinator.
            Wanted::Register { .. } => self.finish(member, grant, Input::Registered),
            Wanted::Verify => match (without, home_is_coordinator) {
                (Some(Protection::Verify), true) => self.ask(member, grant, Ask::Fetch),
                (Some(Protection::Verify), false) => {
                    self.finish(member, grant, Input::Verified { reset: None });
                }
                _ => self.ask(member, grant, Ask::Verify),
            },
            Wanted::ReadOffset if home_is_coordinator => {
                let next = work.early.take().or(work.committed_before);
                self.finish(member, grant, Input::OffsetRead(next.map(offset)));
            }
            Wanted::FindStart => self.finish(member, grant, Input::StartFound(NextOffset::ZERO)),
            Wanted::FindReset { to, at } => {
                let at = at.map_or(0, NextOffset::get);
                let to = self.offset_of(to, at);
                self.finish(member, grant, Input::StartFound(offset(to)));
            }
            Wanted::NoteReset { found } => self.ask(member, grant, Ask::AdvanceReset(Some(found))),
            Wanted::FinishReset { .. } => self.ask(member, grant, Ask::AdvanceReset(None)),
            // That is done with the word that it is.
            Wanted::SetOffset { to, if_absent: false } if home_is_coordinator => {
                self.finish(member, grant, Input::OffsetSet(to));
            }
            Wanted::SetOffset { to, .. } if home_is_coordinator => {
                work.sequence += 1;
                let (sequence, next) = (work.sequence, to.get());
                self.ask(member, grant, Ask::Commit { sequence, next });
            }
            Wanted::ReadOffset | Wanted::SetOffset { .. } | Wanted::Resolve { .. } => {
                let Some(writer) = work.writer else { return };
                let ask = match step {
                    Wanted::SetOffset { to, if_absent: false } => Ask::MoveOffset(writer, to.get()),
                    Wanted::SetOffset { .. } => Ask::SetOffset(writer),
                    Wanted::Resolve { if_absent: false, .. } => Ask::Settle(writer),
                    _ => Ask::Read(writer),
                };
                self.ask(member, grant, ask);
            }
            Wanted::Open { from } => self.open(member, grant, from.get()),
            Wanted::Run(_) => {
                work.has_run = true;
                self.go_on(member, grant);
            }
            Wanted::Settle => self.settle(member, grant),
            Wanted::DeadLetter(blame) => self.hand_over(member, grant, &blame),
        }
    }

    /// The offset that an operator means, with the home at `at`.
    const fn offset_of(&self, target: OffsetTarget, at: u64) -> u64 {
        let end = self.record_count();
        match target {
            OffsetTarget::Earliest => 0,
            OffsetTarget::Latest | OffsetTarget::Since(_) => end,
            OffsetTarget::BackTo(wanted) if wanted.get() > at => at,
            OffsetTarget::At(wanted) | OffsetTarget::BackTo(wanted) if wanted.get() < end => {
                wanted.get()
            }
            OffsetTarget::At(_) | OffsetTarget::BackTo(_) => end,
            OffsetTarget::Past(record) if record.get() == at && at < end => at + 1,
            OffsetTarget::Past(_) => at,
        }
    }

    /// The source opens the partition, or does not have it.
    fn open(&mut self, member: usize, grant: GrantKey, from: u64) {
        let (partition, epoch) = grant;
        let Some(work) = self.work(member, grant) else { return };
        (work.position, work.committed, work.is_open) = (from, from, true);
        let id = work.id.clone();
        self.say(|| format!("{id} resumes {partition} at {from} under {epoch}"));
        self.fact(&Fact::Resumed { partition, epoch, member: &id, next: from });
        let is_healed = self.healed_at.is_some();
        let input = match self.rng.below(100) {
            0..3 if !is_healed => {
                Input::Failed(SourceError::Transient("no connection".into()).into())
            }
            3..5 if !is_healed => {
                let (topic, index) = (self.topic.clone(), partition.index.get());
                let wanted = offset(from);
                Input::Failed(SourceError::OutOfRange { topic, index, wanted }.into())
            }
            5 if !is_healed => Input::Failed(StepError::Waiting { reason: "not yet".to_owned() }),
            _ => self.check_log(grant, from).map_or_else(Input::Failed, |()| Input::Opened),
        };
        self.finish(member, grant, input);
    }

    /// Commits what the failed handler has done.
    pub(super) fn settle(&mut self, member: usize, grant: GrantKey) {
        let home_is_coordinator = self.home_is_coordinator();
        let Some(work) = self.work(member, grant) else { return };
        if work.commit.is_some() {
            return;
        }
        if home_is_coordinator && work.position > work.committed {
            work.sequence += 1;
            let (sequence, next) = (work.sequence, work.position);
            self.ask(member, grant, Ask::Commit { sequence, next });
        } else {
            self.finish(member, grant, Input::Settled);
        }
    }

    /// Hands the failing record to a function, or writes it to the home.
    fn hand_over(&mut self, member: usize, grant: GrantKey, blame: &Blame) {
        use tenure_sdk::partition::AfterRetries::DeadLetterAtHome;
        let is_at_home = self.members[member].on_error.then == DeadLetterAtHome;
        let Some(work) = self.work(member, grant) else { return };
        let first = work.position;
        let mut left =
            (first..blame.before.get()).filter(|record| !blame.skipped.contains(&offset(*record)));
        let record = blame.record.map(NextOffset::get).or_else(|| left.next());
        let (writer, bad) = (work.writer, work.handler.bad);
        if let Some(record) = record {
            self.fact(&Fact::Blamed { partition: grant.0, record, bad });
        }
        let letter = match (record, writer) {
            (None, _) => DeadLetter::NoRecord,
            (Some(record), _) if is_at_home && record > first => DeadLetter::NotFirst,
            (Some(from), Some(writer)) if is_at_home => {
                return self.ask(member, grant, Ask::Write { writer, from, to: from + 1 });
            }
            (Some(record), _) => {
                let error = self.rng.chance(20).then(|| "queue is full".to_owned());
                DeadLetter::Put { record: offset(record), error }
            }
        };
        self.finish(member, grant, Input::DeadLetter(letter));
    }

    /// The step under way is answered a little later, by something in the process itself.
    pub(super) fn finish(&mut self, member: usize, grant: GrantKey, input: Input) {
        let found = &mut self.members[member];
        found.next_id += 1;
        let (boot, id) = (found.boot, found.next_id);
        let Some(work) = found.works.get_mut(&grant) else { return };
        work.doing = id;
        let delay = self.rng.within(1_000, 200_000);
        self.after(delay, Event::Work { member, boot, grant, id, input });
    }

    /// Time for the machine, or the answer to its step.
    pub fn work_on(&mut self, member: usize, boot: u64, grant: GrantKey, id: u64, input: Input) {
        if !self.is_of_member(member, boot) {
            return;
        }
        let Some(work) = self.work(member, grant) else { return };
        if work.doing == id {
            work.doing = 0;
        } else if work.wake != id {
            return;
        }
        self.feed_work(member, grant, input);
    }

    /// Asks something: the question leaves a moment later.
    pub(super) fn ask(&mut self, member: usize, grant: GrantKey, ask: Ask) {
        let is_live = self.members[member].is_live(grant, self.now);
        if self.members[member].checks_lease && !is_live {
            self.oracle.count_refusal("member: lease checked");
            if let Some(work) = self.work(member, grant)
                && !work.runs()
            {
                let error = SinkError::LeaseEnded(tenure_sdk::lease::LeaseEnded);
                self.finish(member, grant, Input::Failed(error.into()));
            }
            return;
        }
        self.members[member].next_id += 1;
        let id = self.members[member].next_id;
        let Some(work) = self.work(member, grant) else { return };
        if let Ask::Commit { next, .. } = ask {
            work.commit = Some((id, next));
        } else {
            work.asked = Some((id, ask));
        }
        let is_acquiring = work.is_acquiring();
        let boot = self.members[member].boot;
        self.rouse(grant.0, member, is_acquiring);
        if let Some(trap) = self.traps.iter().position(|trap| trap.step == ask.step()) {
            let Trap { step, length, deaf_for } = self.traps.swap_remove(trap);
            self.say(|| format!("member {member} sleeps before {step:?} of {grant:?}"));
            self.pause(Host::Member(member), length);
            let found = &mut self.members[member];
            found.deaf_on_waking = deaf_for;
            found.checks_lease &= deaf_for == 0;
            self.sleepers.push(Sleeper { member, boot, partition: grant.0 });
        }
        self.after(0, Event::Send { member, boot, grant, id, ask });
    }

    /// The question leaves the process.
    pub fn send_ask(&mut self, member: usize, boot: u64, grant: GrantKey, id: u64, ask: Ask) {
        if !self.is_of_member(member, boot) || !self.members[member].works.contains_key(&grant) {
            return;
        }
        let wait = self.rng.millis(ANSWER_MS, ANSWER_MS + 200);
        self.after(wait, Event::Timer { member, boot, grant, id });
        let from = Host::Member(member);
        match ask {
            Ask::Register
            | Ask::Peek
            | Ask::Read(_)
            | Ask::SetOffset(_)
            | Ask::MoveOffset(..)
            | Ask::Settle(_)
            | Ask::Write { .. } => {
                if !self.network.is_cut(from, Host::Sink) {
                    let delay = self.network.delay(from, Host::Sink, &mut self.rng);
                    self.after(delay, Event::Sink { member, boot, grant, id, ask });
                }
            }
            Ask::Verify => self.call(member, grant, id, What::Verify),
            Ask::Fetch => self.call(member, grant, id, What::Fetch),
            Ask::AdvanceReset(found) => self.call(member, grant, id, What::AdvanceReset(found)),
            Ask::Commit { sequence, next } => {
                self.call(member, grant, id, What::Commit { sequence, next });
            }
        }
    }

    fn call(&mut self, member: usize, grant: GrantKey, id: u64, what: What) {
        let found = &self.members[member];
        let (node, boot) = (found.leader, found.boot);
        let Some(work) = found.works.get(&grant) else { return };
        let reset = work.reset.as_ref().map(|reset| reset.request.clone());
        let call = Call { member, boot, grant, id, caller: work.id.clone(), reset, what };
        let (from, to) = (Host::Member(member), Host::Node(node));
        if !self.network.is_cut(from, to) {
            let delay = self.network.delay(from, to, &mut self.rng);
            self.after(delay, Event::Call { node, call });
        }
    }
}
