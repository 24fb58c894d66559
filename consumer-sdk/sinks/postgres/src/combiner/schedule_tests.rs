use super::*;

const QUICK: Duration = Duration::from_millis(1);
const WAIT: Duration = Duration::from_millis(10);

/// A partition is named by its topic's letter and a number.
struct Script {
    scheduler: Scheduler<String>,
    now: Instant,
    attempts: Vec<Attempt>,
    company: Company,
    has_deadline: bool,
}

impl Script {
    fn new(connections: usize) -> Self {
        let limits = Limits { partitions_max: 3, records_max: 100, parallel_max: 2 };
        let share = (connections..).map(Share::alone).find(|it| it.handler_count() == connections);
        Self {
            scheduler: Scheduler::new(limits, share.unwrap()),
            now: Instant::now(),
            attempts: Vec::new(),
            company: Company::Any,
            has_deadline: false,
        }
    }

    fn submit(&mut self, partitions: &str, record_count: usize, wait: Duration) -> &mut Self {
        for name in partitions.split(' ') {
            let request = Request {
                topic: Some(name[..1].parse().unwrap()),
                resource: Resource::named(name).unwrap(),
                position: (Epoch::FIRST, NextOffset::ZERO),
                record_count,
                wait,
                company: self.company,
                has_deadline: self.has_deadline,
                job: name.to_owned(),
            };
            self.scheduler.submit(request, self.now);
        }
        self
    }

    fn urgent(&mut self, partitions: &str) -> &mut Self {
        self.submit(partitions, 40, Duration::ZERO)
    }

    fn own(&mut self, partitions: &str, company: Company) -> &mut Self {
        self.company = company;
        self.submit(partitions, 1, WAIT).company = Company::Any;
        self
    }

    fn after(&mut self, duration: Duration) -> &mut Self {
        self.now += duration;
        self
    }

    /// Ends the oldest running transaction.
    fn end(&mut self, end: End) -> &mut Self {
        self.scheduler.finish(self.attempts.remove(0).id, end, self.now);
        self
    }

    /// `*` marks an unbounded transaction, `~` a serial one, `!` one that announces it, and `?` one without a lock.
    #[track_caller]
    fn starts(&mut self, expected: &str) -> &mut Self {
        let mut started = Vec::new();
        while let Some((attempt, jobs)) = self.scheduler.start(self.now) {
            let lock = match attempt.lock {
                Lock::Parallel => "",
                Lock::Serial => "~",
                Lock::Announcing => "!",
                Lock::None => "?",
            };
            started.push(format!(
                "{}{}{lock}",
                jobs.join("+"),
                if attempt.is_bounded { "" } else { "*" }
            ));
            self.attempts.push(attempt);
        }
        assert_eq!(started.join(" "), expected);
        self
    }
}

#[test]
fn transaction_starts_when_it_is_due_or_full_and_holds_one_topic() {
    let mut script = Script::new(14);
    script.submit("a1 b1 a2", 1, WAIT).starts("");
    assert_eq!(script.scheduler.wake_at(script.now), Some(script.now + WAIT));
    script.after(WAIT).starts("a1+a2 b1*");

    Script::new(14).submit("a1 a2 a3 a4", 1, WAIT).starts("a1+a2+a3");
    Script::new(14).submit("a1 a2 a3", 40, WAIT).starts("a1+a2");
    Script::new(14).urgent("a1 a1").starts("a1* a1*");
}

#[test]
fn wait_restarts_once_when_the_preceding_transaction_ends() {
    let mut script = Script::new(14);
    script.urgent("a1").starts("a1*").urgent("a2").starts("a2*").submit("a3", 1, WAIT);
    script.after(WAIT / 2).end(End::Committed(QUICK)).after(WAIT / 2).starts("");
    script.end(End::Committed(QUICK)).after(WAIT / 2).starts("a3*");
}

#[test]
fn failed_partitions_write_alone_until_they_succeed() {
    let mut script = Script::new(14);
    script.urgent("a1 a2").starts("a1+a2").end(End::Failed(QUICK));
    script.urgent("a1 a2").starts("a1* a2*").end(End::Committed(QUICK)).end(End::Failed(QUICK));
    script.urgent("a1 a2 a3").starts("a1+a3 a2*");
}

#[test]
fn transactions_shrink_after_a_timeout_and_grow_again() {
    let mut script = Script::new(14);
    script.urgent("a1 a2").starts("a1+a2").end(End::TimedOut);
    script.urgent("a3 a4").starts("a3* a4*").end(End::Committed(QUICK));
    script.urgent("a5 a6").starts("a5+a6");
}

#[test]
fn blocked_partitions_leave_a_connection_to_another_topic() {
    let mut script = Script::new(4);
    script.submit("a1 a2 a3 a4", 100, WAIT).starts("a1* a2*").after(SHARED_MAX).starts("a3");
    script.urgent("b1").starts("b1*");

    script.attempts.rotate_left(2);
    script.end(End::TimedOut).end(End::Committed(QUICK)).urgent("a3").starts("a4");
    script.end(End::Failed(SHARED_MAX)).starts("a3*");
}

#[test]
fn conflict_interrupts_and_serializes_only_its_topic() {
    let mut script = Script::new(14);
    script.submit("a1 a2", 100, WAIT).starts("a1* a2*").urgent("b1").starts("b1*");
    let [victim, rival, _] = script.attempts[..] else { panic!() };
    assert_eq!(script.scheduler.finish(victim.id, End::Conflict, script.now), [rival.id]);

    script.attempts.remove(0);
    script.end(End::Withdrawn).end(End::Committed(QUICK));
    script.submit("a1 a2 b1", 100, WAIT).starts("a1*! b1*");
    script.end(End::StalledLock).starts("a2*?");
    script.urgent("a1").after(SHARED_MAX).starts("a1*!");
}

#[test]
fn serial_mode_lasts_twice_as_long_after_a_relapse() {
    let mut script = Script::new(14);
    script.urgent("a1").starts("a1*").end(End::Conflict).after(SERIAL_FOR[0]);
    script.urgent("a1").starts("a1*").end(End::Conflict).after(SERIAL_FOR[0]);
    script.urgent("a1").starts("a1*!").end(End::Committed(QUICK)).after(SERIAL_FOR[0]);
    script.urgent("a1").starts("a1*");
}

#[test]
fn conflict_of_another_process_is_followed_but_not_announced() {
    let mut script = Script::new(14);
    script.urgent("a1").starts("a1*").end(End::ConflictElsewhere);
    script.urgent("a1").starts("a1*~").end(End::Committed(QUICK)).after(SERIAL_FOR[0]);
    script.urgent("a1").starts("a1*");
}

#[test]
fn own_transactions_start_at_once_and_leave_connections_to_other_topics() {
    let partitions = |topic| Vec::from_iter((1..=20).map(|at| format!("{topic}{at}"))).join(" ");
    let started = Vec::from_iter((1..=12).map(|at| format!("a{at}*?"))).join(" ");

    let mut script = Script::new(14);
    script.own(&partitions("a"), Company::None).starts(&started).after(SHARED_MAX).starts("");
    script.own(&partitions("b"), Company::None).starts("b1*?");
    script.own("c1", Company::None).starts("c1*?");
}

#[test]
fn partitions_with_own_transactions_take_turns() {
    let mut script = Script::new(3);
    script.own("a1 a2 a3", Company::None).starts("a1*? a2*?");
    script.end(End::Committed(QUICK)).own("a1", Company::None).starts("a3*?");
    script.end(End::Committed(QUICK)).own("a2", Company::None).starts("a1*?");
}

#[test]
fn conflict_neither_interrupts_an_own_transaction_nor_spreads_from_one() {
    let mut script = Script::new(14);
    script.own("a1 a2", Company::None).starts("a1*? a2*?").urgent("a3").starts("a3*");
    let [victim, _, shared] = script.attempts[..] else { panic!() };
    assert!(script.scheduler.finish(victim.id, End::Conflict, script.now).is_empty());
    assert!(script.scheduler.finish(shared.id, End::Conflict, script.now).is_empty());

    script.urgent("a3").own("a4", Company::None).starts("a3*! a4*?");
}

#[test]
fn retry_after_a_conflict_runs_without_the_other_transactions_of_its_topic() {
    let mut script = Script::new(14);
    script.own("a1 a2", Company::None).starts("a1*? a2*?").end(End::Conflict);
    script.own("a1", Company::NoneInParallel).own("a3 b1", Company::None).starts("b1*?");
    script.end(End::Committed(QUICK)).starts("a1*?");
    script.end(End::Committed(QUICK)).end(End::Committed(QUICK)).starts("a3*?");
}

#[test]
fn backlog_of_own_transactions_does_not_bound_a_batch() {
    let mut script = Script::new(8);
    script.own("a1 a2 a3 a4 a5 a6", Company::None).starts("a1*? a2*? a3*? a4*? a5*? a6*?");
    script.urgent("b1").starts("b1*");
}

#[test]
fn batches_with_a_deadline_are_never_bounded_and_leave_connections_to_other_topics() {
    let mut script = Script { has_deadline: true, ..Script::new(4) };
    script.urgent("a1 a2 a3 a4").starts("a1+a2* a3+a4*").after(SHARED_MAX);
    script.urgent("a5 a6 a7").starts("a5+a6*").after(SHARED_MAX).starts("");
    script.urgent("b1").starts("b1*");
}

#[test]
fn partitions_of_a_slow_batch_write_alone_until_they_are_quick() {
    let mut script = Script { has_deadline: true, ..Script::new(14) };
    script.urgent("a1 a2").starts("a1+a2*").end(End::Committed(SHARED_MAX));
    script.urgent("a1 a2").starts("a1* a2*").end(End::Committed(QUICK));
    script.end(End::Committed(SHARED_MAX)).urgent("a1 a2 a3").starts("a1+a3* a2*");
}

#[test]
fn conflict_does_not_interrupt_a_batch_with_a_deadline() {
    let mut script = Script { has_deadline: true, ..Script::new(14) };
    script.submit("a1 a2", 100, WAIT).starts("a1* a2*");
    assert!(script.scheduler.finish(script.attempts[0].id, End::Conflict, script.now).is_empty());
}
