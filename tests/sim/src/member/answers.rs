//! What becomes of a question of a grant: answered, refused, or not known.

use tenure_model::{ErrorCode, RetryClass};
use tenure_proto::v1;
use tenure_sdk::partition::{DeadLetter, HandlerEnd, Input, LostCause, Step as Wanted, StepError};
use tenure_sdk::sink::SinkError;

use super::super::control::Protection;
use super::super::invariants::Fact;
use super::super::node::calls::{Answer, Call, What};
use super::super::node::node_at;
use super::super::sink::SinkRefusal;
use super::super::world::{Event, NODE_COUNT, SinkAnswer, World};
use super::GrantKey;
use super::work::{Ask, offset, refused, unanswered};

/// A pause before a handler tries something again, in milliseconds.
const PAUSE_MS: (u64, u64) = (50, 250);

/// What the SDK makes of a sink's refusal.
fn refusal(grant: GrantKey, refusal: SinkRefusal) -> StepError {
    let zero = tenure_model::NextOffset::ZERO;
    StepError::from(match refusal {
        SinkRefusal::Fenced => SinkError::Fenced { ours: grant.1, seen: None },
        SinkRefusal::OffsetConflict => SinkError::OffsetConflict { expected: zero, found: zero },
        SinkRefusal::Transient => {
            SinkError::Transient { retry_after: None, source: "no connection".into() }
        }
    })
}

impl World {
    /// A sink's answer arrives.
    pub fn sink_answered(
        &mut self,
        member: usize,
        boot: u64,
        grant: GrantKey,
        id: u64,
        answer: SinkAnswer,
    ) {
        if !self.is_of_member(member, boot) {
            return;
        }
        let home_is_coordinator = self.home_is_coordinator();
        let Some(work) = self.work(member, grant) else { return };
        // An answer that comes after its question was given up says nothing.
        let Some((_, ask)) = work.asked.take_if(|(asked, _)| *asked == id) else { return };
        let (partition, epoch) = grant;
        if !work.runs() {
            let input = match (ask, answer) {
                (Ask::Register, SinkAnswer::Registered(writer)) => {
                    work.writer = Some(writer);
                    Input::Registered
                }
                (Ask::Peek, SinkAnswer::Offset(next)) => {
                    work.early = next;
                    return self.ask(member, grant, Ask::Register);
                }
                (Ask::Read(_), SinkAnswer::Offset(next)) => match &work.step {
                    Some(Wanted::Resolve { .. }) => Input::Resolved,
                    _ => Input::OffsetRead(work.early.take().or(next).map(offset)),
                },
                (Ask::MoveOffset(_, to), SinkAnswer::Offset(_)) => Input::OffsetSet(offset(to)),
                (Ask::Settle(_), SinkAnswer::Registered(writer)) => {
                    work.writer = Some(writer);
                    Input::Resolved
                }
                (Ask::SetOffset(_), SinkAnswer::Offset(next)) => {
                    Input::OffsetSet(offset(next.unwrap_or(0)))
                }
                (Ask::Write { from, to, .. }, SinkAnswer::Written) => {
                    self.fact(&Fact::Acknowledged { partition, epoch, next: to });
                    let record = offset(from);
                    Input::DeadLetter(DeadLetter::Put { record, error: None })
                }
                (Ask::Write { from, .. }, SinkAnswer::Refused(SinkRefusal::Transient)) => {
                    let (record, error) = (offset(from), Some("no connection".to_owned()));
                    Input::DeadLetter(DeadLetter::Put { record, error })
                }
                (_, SinkAnswer::Refused(found)) => Input::Failed(refusal(grant, found)),
                (_, SinkAnswer::Registered(_) | SinkAnswer::Written | SinkAnswer::Offset(_)) => {
                    return;
                }
            };
            return self.feed_work(member, grant, input);
        }
        match (ask, answer) {
            (Ask::Write { to, .. }, SinkAnswer::Written) => {
                work.position = work.position.max(to);
                if !home_is_coordinator {
                    self.fact(&Fact::Acknowledged { partition, epoch, next: to });
                }
                self.go_on(member, grant);
            }
            (Ask::Read(_), SinkAnswer::Offset(next)) => {
                work.position = next.unwrap_or(work.position);
                self.go_on(member, grant);
            }
            (_, SinkAnswer::Refused(SinkRefusal::Fenced)) => {
                let (cause, error) = (LostCause::FencedBySink { current: None }, String::new());
                self.end_handler(member, grant, HandlerEnd::Lost { cause, error });
            }
            (_, SinkAnswer::Refused(SinkRefusal::OffsetConflict)) => self.look_up(member, grant),
            // Some handlers return the error, and others repeat the write.
            (_, SinkAnswer::Refused(SinkRefusal::Transient)) if epoch.get().is_multiple_of(3) => {
                let error = "no connection".to_owned();
                self.end_handler(
                    member,
                    grant,
                    HandlerEnd::Outage { error, record: None, retry_after: None },
                );
            }
            (_, SinkAnswer::Refused(SinkRefusal::Transient)) => self.again(member, grant, ask),
            (_, SinkAnswer::Registered(_) | SinkAnswer::Written | SinkAnswer::Offset(_)) => {}
        }
    }

    /// A handler asks the sink where it stands, after a write whose outcome is not known.
    fn look_up(&mut self, member: usize, grant: GrantKey) {
        if let Some(writer) = self.work(member, grant).and_then(|work| work.writer) {
            self.ask(member, grant, Ask::Read(writer));
        }
    }

    /// Tries a question again after a pause.
    fn again(&mut self, member: usize, grant: GrantKey, ask: Ask) {
        self.members[member].next_id += 1;
        let id = self.members[member].next_id;
        let Some(work) = self.work(member, grant) else { return };
        if let Ask::Commit { next, .. } = ask {
            work.commit = Some((id, next));
        } else {
            work.asked = Some((id, ask));
        }
        let boot = self.members[member].boot;
        let delay = self.rng.millis(PAUSE_MS.0, PAUSE_MS.1);
        self.after(delay, Event::Send { member, boot, grant, id, ask });
    }

    /// A timer of a grant: the pace of its handler, or a question without an answer.
    pub fn timer(&mut self, member: usize, boot: u64, grant: GrantKey, id: u64) {
        if !self.is_of_member(member, boot) {
            return;
        }
        if id == 0 {
            return self.write_more(member, grant);
        }
        let home_is_coordinator = self.home_is_coordinator();
        let Some(work) = self.work(member, grant) else { return };
        if let Some((_, next)) = work.commit.filter(|(asked, _)| *asked == id) {
            // Unknown: the very same commit is sent again, to whoever leads now.
            let sequence = work.sequence;
            self.members[member].leader = self.rng.position(NODE_COUNT);
            return self.again(member, grant, Ask::Commit { sequence, next });
        }
        let Some((_, ask)) = work.asked.take_if(|(asked, _)| *asked == id) else { return };
        let runs = work.runs();
        self.oracle.count_refusal("unknown");
        match ask {
            Ask::Write { .. } if runs && !home_is_coordinator => self.look_up(member, grant),
            Ask::Read(_) | Ask::Write { .. } if runs => self.again(member, grant, ask),
            Ask::Write { from, .. } => {
                let (record, error) = (offset(from), Some("no answer".to_owned()));
                let letter = DeadLetter::Put { record, error };
                self.feed_work(member, grant, Input::DeadLetter(letter));
            }
            Ask::Verify | Ask::Fetch | Ask::AdvanceReset(_) => {
                self.members[member].leader = self.rng.position(NODE_COUNT);
                self.feed_work(member, grant, Input::Failed(unanswered()));
            }
            Ask::Register
            | Ask::Read(_)
            | Ask::SetOffset(_)
            | Ask::MoveOffset(..)
            | Ask::Settle(_)
            | Ask::Peek
            | Ask::Commit { .. } => {
                let error = SinkError::Unknown("no answer".into());
                self.feed_work(member, grant, Input::Failed(error.into()));
            }
        }
    }

    /// A coordinator's answer arrives.
    pub fn call_answered(&mut self, call: &Call, answer: Answer) {
        let Call { member, boot, grant, id, what, .. } = *call;
        if !self.is_of_member(member, boot) {
            return;
        }
        let Some(work) = self.work(member, grant) else { return };
        if let What::Commit { sequence, next } = what {
            if work.commit.take_if(|(asked, _)| *asked == id).is_some() {
                self.commit_answered(member, grant, (sequence, next), answer);
            }
            return;
        }
        if work.asked.take_if(|(asked, _)| *asked == id).is_none() {
            return;
        }
        match answer {
            Answer::Refused(error) => {
                let code = self.find_leader(member, &error);
                self.feed_work(member, grant, Input::Failed(refused(code, &error.message)));
            }
            Answer::Verified { next, .. } if matches!(work.step, Some(Wanted::Register { .. })) => {
                work.early = next;
                self.ask(member, grant, Ask::Register);
            }
            Answer::Verified { fence_holds: true, .. } => {
                self.feed_work(member, grant, Input::FenceHolds);
            }
            Answer::Verified { next, mut reset, .. } => {
                work.committed_before = next;
                if self.plan.without == Some(Protection::ResetUntilDone) {
                    reset = reset.filter(|reset| reset.found.is_none());
                }
                let Some(work) = self.work(member, grant) else { return };
                work.reset.clone_from(&reset);
                self.feed_work(member, grant, Input::Verified { reset });
            }
            // Of a reset: what else is committed was answered above.
            Answer::Committed => self.feed_work(member, grant, Input::ResetNoted),
        }
    }

    /// The next call goes where a refusal says; answers its code.
    fn find_leader(&mut self, member: usize, error: &v1::Error) -> ErrorCode {
        let hint = node_at(&error.leader_address);
        self.members[member].leader = hint.unwrap_or_else(|| self.rng.position(NODE_COUNT));
        ErrorCode::parse(&error.code).unwrap_or(ErrorCode::Internal)
    }

    fn commit_answered(
        &mut self,
        member: usize,
        grant: GrantKey,
        (sequence, next): (u64, u64),
        answer: Answer,
    ) {
        let (partition, epoch) = grant;
        let Some(work) = self.work(member, grant) else { return };
        let step = work.step.clone();
        match answer {
            Answer::Committed => {
                work.committed = next;
                self.fact(&Fact::Acknowledged { partition, epoch, next });
                match step {
                    Some(Wanted::Settle) => self.settle(member, grant),
                    Some(Wanted::SetOffset { to, .. }) => {
                        self.feed_work(member, grant, Input::OffsetSet(to));
                    }
                    _ => self.go_on(member, grant),
                }
            }
            Answer::Refused(error) => {
                let code = self.find_leader(member, &error);
                if code.retry_class() != RetryClass::Never {
                    return self.again(member, grant, Ask::Commit { sequence, next });
                }
                let (cause, error) = (LostCause::Fenced { current: None }, error.message);
                if let Some(Wanted::Run(_)) = step {
                    self.end_handler(member, grant, HandlerEnd::Lost { cause, error });
                } else {
                    let input = Input::Failed(StepError::Lost { cause, error });
                    self.feed_work(member, grant, input);
                }
            }
            Answer::Verified { .. } => {}
        }
    }

    /// Decides what a handler does next.
    pub(super) fn go_on(&mut self, member: usize, grant: GrantKey) {
        let home_is_coordinator = self.home_is_coordinator();
        let Some(work) = self.work(member, grant).filter(|work| work.runs()) else { return };
        let is_behind = work.commit.is_none() && work.position > work.committed;
        if home_is_coordinator && is_behind && (!work.is_ending || work.commits_last) {
            work.sequence += 1;
            let (sequence, next) = (work.sequence, work.position);
            self.ask(member, grant, Ask::Commit { sequence, next });
        }
        let Some(work) = self.work(member, grant) else { return };
        if work.asked.is_some() {
            return;
        }
        if work.is_ending {
            if work.commit.is_none() || !work.commits_last {
                self.end_handler(member, grant, HandlerEnd::Returned);
            }
            return;
        }
        let boot = self.members[member].boot;
        let pace =
            if self.rng.chance(15) { self.rng.millis(0, 20) } else { self.rng.millis(100, 900) };
        self.after(pace, Event::Timer { member, boot, grant, id: 0 });
    }
}
