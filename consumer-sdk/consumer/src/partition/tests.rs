//! Scripts of inputs, with what the machine wants done about each.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use tenure_model::{Epoch, NextOffset, OffsetMove, OffsetTarget, RequestId, Tick};

use super::*;
use crate::backoff::Backoff;

fn at(text: &str) -> NextOffset {
    NextOffset::new(text.parse().unwrap()).unwrap()
}

fn settings(then: AfterRetries, retries: u32) -> Settings {
    let backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(1) };
    Settings {
        sinks: vec!["rows".to_owned(), "home".to_owned()],
        acquire_deadline: Duration::from_secs(30),
        lost_grace: Duration::from_secs(1),
        on_error: RetryPolicy { retries, backoff, then },
    }
}

fn seconds(count: u64) -> Tick {
    Tick(0).after(Duration::from_secs(count))
}

/// An input by its words. `at`, `for` and `said` stand before an offset, a length and a text.
fn input(line: &str) -> Input {
    let (words, text) = line.split_once(" said ").unwrap_or((line, "no"));
    let (words, error) = (words.split(' ').collect::<Vec<_>>(), text.to_owned());
    let offset = words.iter().position(|word| *word == "at").map(|place| at(words[place + 1]));
    let number = words.iter().find_map(|word| word.parse::<u64>().ok());
    let current = number.and_then(|epoch| Epoch::new(epoch).ok());
    match words[0] {
        "tick" => Input::Tick,
        "revoked" => Input::End(End::Revoked { deadline: seconds(number.unwrap()) }),
        "shutdown" => Input::End(End::Shutdown { deadline: seconds(number.unwrap()) }),
        "lost" => Input::End(End::Lost { cause: LostCause::Gone }),
        "registered" => Input::Registered,
        "verified" => Input::Verified {
            reset: words.contains(&"reset").then(|| PendingReset {
                request: RequestId::new("r1").unwrap(),
                to: OffsetTarget::Earliest,
                found: offset,
            }),
        },
        "fence-holds" => Input::FenceHolds,
        "noted" => Input::ResetNoted,
        "offset" => Input::OffsetRead(offset),
        "start" => Input::StartFound(offset.unwrap()),
        "set" => Input::OffsetSet(offset.unwrap()),
        "resolved" => Input::Resolved,
        "opened" => Input::Opened,
        "settled" => Input::Settled,
        "returned" => {
            Input::HandlerEnded { how: HandlerEnd::Returned, position: at("9"), last: None }
        }
        "failed" => {
            let how = HandlerEnd::Failed { error, record: offset };
            Input::HandlerEnded { how, position: at("9"), last: None }
        }
        "outage" => {
            let how = HandlerEnd::Outage { error, record: offset, retry_after: None };
            Input::HandlerEnded { how, position: at("9"), last: None }
        }
        "paused" => {
            let length = Duration::from_secs(number.unwrap());
            let how = HandlerEnd::Paused { length, reason: error };
            Input::HandlerEnded { how, position: at("9"), last: None }
        }
        "refused" => {
            let how = HandlerEnd::Lost { cause: LostCause::FencedBySink { current }, error };
            Input::HandlerEnded { how, position: at("9"), last: None }
        }
        "put" => {
            let error = (text != "no").then_some(error);
            Input::DeadLetter(DeadLetter::Put { record: offset.unwrap(), error })
        }
        "not-first" => Input::DeadLetter(DeadLetter::NotFirst),
        "no-record" => Input::DeadLetter(DeadLetter::NoRecord),
        "transient" => {
            let retry_after = number.map(Duration::from_secs);
            Input::Failed(StepError::Transient { error, retry_after })
        }
        "unknown" => Input::Failed(StepError::Unknown { error }),
        "frozen" => Input::Failed(StepError::Frozen { error }),
        "fenced" => {
            let cause = LostCause::FencedBySink { current };
            Input::Failed(StepError::Lost { cause, error })
        }
        other => panic!("no such input: {other}"),
    }
}

fn output(output: Output) -> String {
    match output {
        Output::Begin(step) => match step {
            Step::Register { sink } => format!("register {sink}"),
            Step::Verify => "verify".to_owned(),
            Step::ReadOffset => "read offset".to_owned(),
            Step::FindStart => "find start".to_owned(),
            Step::SetOffset { to, if_absent: true } => format!("set first offset {to}"),
            Step::SetOffset { to, if_absent: false } => format!("move offset to {to}"),
            Step::FindReset { to, at } => format!("find {to} from {:?}", at.map(NextOffset::get)),
            Step::NoteReset { found: OffsetMove { from, to } } => {
                format!("note from {:?} to {to}", from.map(NextOffset::get))
            }
            Step::FinishReset { to } => format!("finish the reset to {to}"),
            Step::Resolve { .. } => "resolve".to_owned(),
            Step::Open { from } => format!("open {from}"),
            Step::Run(Run { resume, skipped, is_retry, ramp }) => {
                let singly_before = ramp.suspects_end();
                let skipped: Vec<u64> = skipped.iter().map(|offset| offset.get()).collect();
                let again = if is_retry { " again" } else { "" };
                format!("run{again} from {resume}, singly to {singly_before}, without {skipped:?}")
            }
            Step::Settle => "settle".to_owned(),
            Step::DeadLetter(Blame { record, attempts, .. }) => {
                format!("dead letter {:?} after {attempts}", record.map(NextOffset::get))
            }
        },
        Output::Report { phase, error } => {
            format!("{phase:?}{}", error.map_or_else(String::new, |error| format!(" ({error})")))
        }
        Output::Acquired { resume } => format!("acquired {resume}"),
        Output::Frozen => "frozen".to_owned(),
        Output::Parked => "parked".to_owned(),
        Output::DeadLettered { record } => format!("dead lettered {record}"),
        Output::End(end) => format!("end {:?}", end.reason()),
        Output::Abort => "abort".to_owned(),
        Output::Release { end, failure: Failure { error, sink, seen_epoch } } => {
            // The facts travel in fields; the text is for people.
            assert_eq!(seen_epoch, end.seen_epoch());
            assert_eq!(sink.is_some(), error.starts_with("sink "), "{error}");
            format!("release {:?}: {error}", end.reason())
        }
    }
}

/// Plays a script: an input a line, `wait N` until a second, `wake` until the machine wants it, `lease` to end it.
fn play(mut machine: Machine, script: &str) -> String {
    let (mut now, mut lease_is_live) = (Tick(0), true);
    let mut continuity = Continuity::Off;
    let mut text = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let input = match line.split_once(' ').unwrap_or((line, "")) {
            ("wait", second) => {
                now = seconds(second.parse().unwrap());
                Input::Tick
            }
            ("wake", _) => {
                now = machine.next_wake().expect("it waits for something").max(now);
                Input::Tick
            }
            ("lease", _) => {
                lease_is_live = false;
                Input::Tick
            }
            ("continues", contact) => {
                let is_cut_off = contact == "cut off";
                continuity = if is_cut_off { Continuity::CutOff } else { Continuity::Connected };
                Input::Tick
            }
            _ => input(line),
        };
        let outputs = machine.handle(input, Now { at: now, lease_is_live, continuity });
        let outputs: Vec<_> = outputs.into_iter().map(output).collect();
        writeln!(text, "{}", format!("{line} -> {}", outputs.join("; ")).trim_end()).unwrap();
    }
    text
}

fn check(then: AfterRetries, retries: u32, script: &str, want: &str) {
    let text = play(Machine::new(Arc::new(settings(then, retries)), 7), script);
    let want: String = want
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| format!("{line}\n"))
        .collect();
    assert_eq!(text, want, "\n{text}");
}

/// Script of an acquire that resumes at an offset.
fn acquired(offset: u64) -> String {
    format!("registered\nregistered\nverified\noffset at {offset}\nopened\n")
}

/// Plays an acquire at 5 and then the script; answers the last line alone.
fn last(then: AfterRetries, retries: u32, script: &str) -> String {
    let machine = Machine::new(Arc::new(settings(then, retries)), 7);
    let text = play(machine, &format!("tick\n{}{script}", acquired(5)));
    text.lines().last().unwrap().to_owned()
}

#[test]
fn acquire_registers_everywhere_before_it_verifies_and_reads_only_then() {
    check(
        AfterRetries::Release,
        0,
        "
        tick
        registered
        registered
        verified
        offset at 5
        opened
        revoked 10
        returned
        ",
        "
        tick -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        verified -> Resuming; read offset
        offset at 5 -> open 5
        opened -> acquired 5; Running; run from 5, singly to 0, without []
        revoked 10 -> Draining; end Revoked
        returned -> release Revoked:
        ",
    );
}

#[test]
fn first_offset_is_set_once_and_a_lost_answer_is_looked_up_before_anything_else() {
    check(
        AfterRetries::Release,
        0,
        "
        tick
        registered
        registered
        verified
        offset
        start at 3
        unknown said no answer
        wake
        resolved
        set at 4
        ",
        "
        tick -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        verified -> Resuming; read offset
        offset -> find start
        start at 3 -> set first offset 3
        unknown said no answer -> Resuming (set the offset: no answer)
        wake -> resolve
        resolved -> Resuming; set first offset 3
        set at 4 -> open 4
        ",
    );
}

#[test]
fn reset_is_noted_before_the_home_moves_and_finished_before_anything_is_read() {
    check(
        AfterRetries::Release,
        1,
        "
        tick
        registered
        registered
        verified reset
        offset at 9
        start at 2
        noted
        unknown said no answer
        wake
        resolved
        set at 2
        transient said no raft leader
        wake
        noted
        opened
        failed said bad row
        settled
        registered
        registered
        verified
        ",
        "
        tick -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        verified reset -> Resuming; read offset
        offset at 9 -> find earliest from Some(9)
        start at 2 -> note from Some(9) to 2
        noted -> move offset to 2
        unknown said no answer -> Resuming (set the offset: no answer)
        wake -> resolve
        resolved -> Resuming; move offset to 2
        set at 2 -> finish the reset to 2
        transient said no raft leader -> Resuming (reset the offset: no raft leader)
        wake -> finish the reset to 2
        noted -> Resuming; open 2
        opened -> acquired 2; Running; run from 2, singly to 0, without []
        failed said bad row -> settle
        settled -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        verified -> Resuming; read offset
        ",
    );
}

#[test]
fn reset_of_an_earlier_owner_goes_to_the_same_place_and_moves_no_home_that_is_there() {
    let reset = |script: &str| {
        let machine = Machine::new(Arc::new(settings(AfterRetries::Release, 0)), 7);
        let text = play(machine, &format!("tick\nregistered\nregistered\n{script}"));
        text.lines().last().unwrap().to_owned()
    };
    let line = reset("verified reset at 2\noffset at 9");
    assert_eq!(line, "offset at 9 -> move offset to 2");
    assert_eq!(reset("verified reset at 2\noffset"), "offset -> move offset to 2");
    let line = reset("verified reset at 2\noffset at 2");
    assert_eq!(line, "offset at 2 -> finish the reset to 2");
    let line = reset("verified reset\noffset at 2\nstart at 2\nnoted");
    assert_eq!(line, "noted -> finish the reset to 2");
}

#[test]
fn grant_under_a_fence_is_over_once_it_is_registered_everywhere_and_verified() {
    check(
        AfterRetries::Release,
        0,
        "
        tick
        registered
        registered
        fence-holds
        ",
        "
        tick -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        fence-holds -> release Registered:
        ",
    );
}

#[test]
fn failed_step_is_tried_again_until_the_deadline_of_the_acquire() {
    check(
        AfterRetries::Release,
        0,
        "
        tick
        transient said no connection
        wake
        registered
        transient 12 said overloaded
        wait 11
        wait 13
        transient 25 said overloaded
        ",
        "
        tick -> Registering; register 0
        transient said no connection -> Registering (sink rows: no connection)
        wake -> register 0
        registered -> Registering; register 1
        transient 12 said overloaded -> Registering (sink home: overloaded)
        wait 11 ->
        wait 13 -> register 1
        transient 25 said overloaded -> release AcquireFailed: sink home: overloaded
        ",
    );
    check(
        AfterRetries::Release,
        0,
        "tick\nwake",
        "
        tick -> Registering; register 0
        wake -> release AcquireFailed: sink rows: no response within 30s
        ",
    );
}

#[test]
fn answer_that_comes_after_the_lease_or_from_a_newer_owner_ends_the_acquire() {
    check(
        AfterRetries::Release,
        0,
        "tick\nregistered\nlease\nregistered",
        "
        tick -> Registering; register 0
        registered -> register 1
        lease -> release LeaseLost: the lease ended
        registered ->
        ",
    );
    check(
        AfterRetries::Release,
        0,
        "tick\nfenced 9 said current is e9",
        "
        tick -> Registering; register 0
        fenced 9 said current is e9 -> release Fenced: sink rows: current is e9
        ",
    );
}

#[test]
fn frozen_partition_stays_and_is_acquired_again_now_and_then() {
    check(
        AfterRetries::Release,
        0,
        "
        tick
        registered
        registered
        verified
        offset at 5
        frozen said out of range
        wake
        frozen said out of range
        revoked 20
        ",
        "
        tick -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        verified -> Resuming; read offset
        offset at 5 -> open 5
        frozen said out of range -> frozen; Frozen (frozen: out of range)
        wake -> register 0
        frozen said out of range -> Frozen (frozen: out of range)
        revoked 20 -> release Revoked: frozen: out of range
        ",
    );
}

#[test]
fn frozen_partition_is_reported_as_frozen_until_it_opens() {
    check(
        AfterRetries::Release,
        0,
        "
        tick
        frozen said out of range
        wake
        registered
        registered
        verified
        offset at 5
        opened
        ",
        "
        tick -> Registering; register 0
        frozen said out of range -> frozen; Frozen (frozen: out of range)
        wake -> register 0
        registered -> register 1
        registered -> verify
        verified -> read offset
        offset at 5 -> open 5
        opened -> acquired 5; Running; run from 5, singly to 0, without []
        ",
    );
}

#[test]
fn handler_has_until_its_deadline_and_a_loss_ends_it_sooner() {
    check(
        AfterRetries::Release,
        0,
        &format!("tick\n{}revoked 10\nwait 4\nlost\nwait 5\nwake", acquired(0)),
        "
        tick -> Registering; register 0
        registered -> register 1
        registered -> Verifying; verify
        verified -> Resuming; read offset
        offset at 0 -> open 0
        opened -> acquired 0; Running; run from 0, singly to 0, without []
        revoked 10 -> Draining; end Revoked
        wait 4 ->
        lost -> end LeaseLost
        wait 5 -> abort
        wake -> release LeaseLost: handler did not return in time: aborted
        ",
    );
    // The lease ends with the drain: that is no loss.
    let late = last(AfterRetries::Release, 0, "shutdown 10\nwait 10\nlease\nreturned");
    assert_eq!(late, "returned -> release Shutdown: handler did not return in time: aborted");
}

#[test]
fn end_of_a_handler_says_how_the_grant_ends() {
    for (script, want) in [
        ("returned", "release HandlerFailed: handler returned early: its input had not ended"),
        ("failed said bad row", "release HandlerFailed: bad row"),
        ("refused 9 said current is e9", "release Fenced: current is e9"),
        ("revoked 9\nfailed said interrupted", "release Revoked: interrupted"),
        ("revoked 9\nrefused 9 said current is e9", "release Fenced: current is e9"),
        ("lost\nreturned", "release LeaseLost: not in the assignment"),
        ("lease\nreturned", "release LeaseLost: the lease ended"),
    ] {
        let line = last(AfterRetries::Release, 0, script);
        assert!(line.ends_with(&format!("-> {want}")), "{line}");
    }
}

#[test]
fn failed_handler_runs_again_where_the_home_is_and_counts_anew_once_it_got_further() {
    let again = |offset| format!("settled\n{}", acquired(offset).replace("opened\n", ""));
    let retry = format!("failed said bad row\n{}", again(6));
    let line = last(AfterRetries::Release, 1, &retry);
    assert_eq!(line, "offset at 6 -> Running (retry 1 of 1: bad row)");
    let line = last(AfterRetries::Release, 1, &format!("{retry}wake\nopened"));
    assert_eq!(
        line,
        "opened -> Running (retry 1 of 1: bad row); run again from 6, singly to 9, without []"
    );
    let twice = |offset| format!("{retry}wake\nopened\nfailed said bad row\n{}", again(offset));
    let line = last(AfterRetries::Release, 1, &twice(6));
    assert_eq!(line, "offset at 6 -> release HandlerFailed: bad row");
    let line = last(AfterRetries::Release, 1, &twice(7));
    assert_eq!(line, "offset at 7 -> Running (retry 1 of 1: bad row)");
    let line = last(AfterRetries::Park, 1, &twice(6));
    assert_eq!(line, "offset at 6 -> parked; Parked (parked: bad row)");
    let line = last(AfterRetries::Park, 1, &format!("{}wait 9999\nrevoked 10000", twice(6)));
    assert_eq!(line, "revoked 10000 -> release Revoked: parked: bad row");
}

#[test]
fn records_after_a_named_one_are_not_delivered_singly() {
    let retry = |failure: &str| {
        let script = format!("{failure}\nsettled\n{}wake\nopened", acquired(6));
        last(AfterRetries::Release, 1, &script)
    };
    assert!(retry("failed at 6").ends_with("singly to 7, without []"));
    assert!(retry("failed").ends_with("singly to 9, without []"));
    assert!(retry("failed at 2").ends_with("singly to 9, without []"));
}

#[test]
fn record_of_an_outage_stays_named_until_there_is_progress_and_is_no_dead_letter() {
    let mut machine = Machine::new(Arc::new(settings(AfterRetries::DeadLetter, 0)), 7);
    let mut now = Now { at: Tick(0), lease_is_live: true, continuity: Continuity::Off };
    let mut feed = |input| {
        now.at = now.at.after(Duration::from_millis(500));
        let outputs = machine.handle(input, now);
        assert!(!outputs.iter().any(|one| matches!(one, Output::Begin(Step::DeadLetter(_)))));
        machine.fault().map(|fault| fault.kind)
    };

    let (named, again) = (FaultKind::SinkAt { record: at("5") }, format!("tick\n{}", acquired(5)));
    for (script, expected) in [
        (format!("{again}outage"), FaultKind::Sink),
        (format!("settled\n{again}outage at 5"), named),
        (format!("settled\n{again}outage"), named),
        (format!("settled\ntick\n{again}"), named),
    ] {
        let faults: Vec<_> = script.lines().map(|line| feed(input(line))).collect();
        assert_eq!(faults.last(), Some(&Some(expected)), "{script}");
    }
    assert_eq!(feed(Input::Progress { committed: at("6"), idle_at: None }), None);
}

#[test]
fn pause_is_no_failure_however_often_it_is_asked_for() {
    let pause = format!("paused 60 said rate limit\nsettled\nwake\n{}", acquired(5));
    let line = last(AfterRetries::Release, 0, &pause.repeat(20));
    assert_eq!(line, "opened -> Running; run from 5, singly to 0, without []");
}

#[test]
fn dead_letter_is_skipped_once_it_was_taken() {
    let failed = format!("failed at 6 said bad row\nsettled\n{}", acquired(5));
    let line = last(AfterRetries::DeadLetter, 0, &failed);
    assert_eq!(line, "opened -> dead letter Some(6) after 1");
    let line = last(AfterRetries::DeadLetter, 0, &format!("{failed}put at 6 said full"));
    assert_eq!(line, "put at 6 said full -> Running (dead letter 6: full)");
    let put = format!("{failed}put at 6 said full\nwake\nput at 6\n");
    let line = last(AfterRetries::DeadLetter, 0, &put);
    assert_eq!(line, "put at 6 -> dead lettered 6; Running; run from 5, singly to 7, without [6]");
    // It is not blamed twice, and forgotten once the offset is past it.
    let line = last(AfterRetries::DeadLetter, 0, &format!("{put}{failed}"));
    assert_eq!(line, "opened -> dead letter None after 1");
    let line = last(AfterRetries::DeadLetter, 0, &format!("{failed}no-record"));
    assert_eq!(line, "no-record -> release HandlerFailed: bad row");
}

#[test]
fn dead_letter_at_the_home_is_taken_once_the_offset_is_past_it() {
    let failed = format!("failed said bad row\nsettled\n{}", acquired(5));
    let at_home =
        |script: &str| last(AfterRetries::DeadLetterAtHome, 0, &format!("{failed}{script}"));
    let again = |offset| format!("settled\n{}", acquired(offset).replace("opened\n", ""));
    assert_eq!(at_home("put at 5"), "put at 5 -> settle");
    let line = at_home(&format!("put at 5 said no answer\n{}", again(6)));
    assert_eq!(line, "offset at 6 -> dead lettered 5; open 6");
    let line = at_home(&format!("put at 5\n{}", again(5)));
    assert_eq!(line, "offset at 5 -> Running (dead letter 5: it did not move the offset)");
    // The records before the failing one are done first; if that brings nothing, the partition is given back.
    assert_eq!(at_home("not-first"), "not-first -> Running; run from 5, singly to 9, without []");
    let line = at_home(&format!("not-first\n{failed}not-first"));
    assert_eq!(line, "not-first -> release HandlerFailed: bad row");
}

#[test]
fn continuing_grant_is_verified_only_until_it_is_acquired() {
    let machine = Machine::new(Arc::new(settings(AfterRetries::Release, 1)), 7);
    let first = play(machine, "continues\nregistered\nregistered");
    assert!(first.ends_with("registered -> Verifying; verify\n"), "{first}");

    let restart = "continues\nfailed\nsettled\nregistered\nregistered";
    assert_eq!(last(AfterRetries::Release, 1, restart), "registered -> Resuming; read offset");
}

#[test]
fn cut_off_grant_is_retried_where_a_connected_one_is_released() {
    for failure in ["failed", "returned", "outage\nsettled\nwake\nwait 40"] {
        let released = last(AfterRetries::Release, 0, &format!("continues\n{failure}"));
        assert!(released.contains("-> release"), "{released}");

        let retry = "settled\nwake\nregistered\nregistered\noffset at 5\nopened";
        let script = format!("continues cut off\n{failure}\n{retry}");
        let retried = last(AfterRetries::Release, 0, &script);
        assert!(retried.contains("run from 5"), "{retried}");
    }
}

#[test]
fn cut_off_grant_ends_when_a_sink_refuses_it() {
    let refused = last(AfterRetries::Release, 0, "continues cut off\nrefused 9");
    assert_eq!(refused, "refused 9 -> release Fenced: no");
}
