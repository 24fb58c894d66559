//! What a heartbeat says of grants that stand still.

use super::*;
use crate::partition::FaultKind;
use crate::report::{BlockCause, BlockedRecord, WindowState};
use crate::session::event::Progress;

struct Rig(Machine);

impl Rig {
    /// A member whose grant 0:e1 runs from offset 7, at 10 ms.
    fn new() -> Self {
        let mut rig = Self(Machine::new(settings(1)));
        for (ms, input) in [
            (0, Input::Tick),
            (0, Input::Connected),
            (1, joined(7, parse_assignment(&["v5", "0:e1"]))),
            (10, parse(&["acquired", "0:e1", "7"])),
        ] {
            rig.0.handle(input, at_ms(ms));
        }
        rig
    }

    fn progress(&mut self, ms: u64, position: u64, is_idle: bool) {
        let progress = Progress {
            position: NextOffset::new(position).unwrap(),
            end_offset: NextOffset::new(20).ok(),
            is_idle,
        };
        let (partition, epoch) = parse_grant("0:e1");
        self.0.handle(Input::Act(Act::Progress { partition, epoch, progress }), at_ms(ms));
    }

    /// What the heartbeat at this moment says of the grant.
    fn held(&mut self, ms: u64) -> v1::HeldPartition {
        self.heartbeat(ms).held.remove(0)
    }

    fn heartbeat(&mut self, ms: u64) -> v1::Heartbeat {
        let outputs = self.0.handle(Input::Tick, at_ms(ms));
        let beat = outputs.into_iter().find_map(|output| {
            let Output::Send(up) = output else { return None };
            let Some(Up::Heartbeat(beat)) = up.up else { return None };
            Some(beat)
        });
        let beat = beat.expect("a heartbeat is due");
        let answer = parse(&["answer", &beat.sequence.to_string(), "v5", "0:e1"]);
        self.0.handle(answer, at_ms(ms));
        beat
    }
}

#[test]
fn grant_whose_run_loop_says_nothing_stands_still() {
    // As when every thread of the runtime is blocked.
    let mut rig = Rig::new();
    assert_eq!(rig.held(1_010).still_ms, 1_000);
    assert_eq!(rig.held(2_010).still_ms, 2_000);
}

#[test]
fn grant_whose_handler_holds_records_stands_still_until_its_position_moves() {
    let mut rig = Rig::new();
    rig.progress(500, 8, false);
    rig.progress(900, 8, false);
    let held = rig.held(1_010);
    assert_eq!((held.still_ms, held.position, held.end_offset), (510, 8, Some(20)));
    rig.progress(1_500, 9, false);
    assert_eq!(rig.held(2_010).still_ms, 510);
}

#[test]
fn grant_whose_handler_waits_for_records_does_not_stand_still() {
    let mut rig = Rig::new();
    rig.progress(900, 7, true);
    assert_eq!(rig.held(1_010).still_ms, 110);
    rig.progress(1_900, 7, true);
    assert_eq!(rig.held(2_010).still_ms, 110);
}

#[test]
fn grant_that_is_loading_or_draining_does_not_stand_still() {
    let mut rig = Rig::new();
    let (partition, epoch) = parse_grant("0:e1");
    let phase = |phase| {
        let position = NextOffset::new(7).unwrap();
        Input::Act(Act::Phase { partition, epoch, phase, position, error: None })
    };
    rig.0.handle(phase(Phase::Resuming), at_ms(20));
    assert_eq!(rig.held(1_010).still_ms, 0);
    rig.0.handle(phase(Phase::Running), at_ms(1_500));
    assert_eq!(rig.held(2_010).still_ms, 510, "it counts from the end of the loading");
}

fn status(committed: u64, fault: Option<FaultKind>) -> Input {
    let (partition, epoch) = parse_grant("0:e1");
    let status =
        Status::new(NextOffset::new(committed).ok(), fault.map(|kind| kind.with("timeout")));
    Input::Act(Act::Status { partition, epoch, status })
}

#[test]
fn retries_without_a_commit_are_no_progress_and_keep_their_fault() {
    let mut rig = Rig::new();
    rig.0.handle(status(7, Some(FaultKind::Sink)), at_ms(20));
    rig.progress(500, 9, false);
    let ((partition, epoch), position) = (parse_grant("0:e1"), NextOffset::ZERO);
    let retry = Act::Phase { partition, epoch, phase: Phase::Registering, position, error: None };
    rig.0.handle(Input::Act(retry), at_ms(600));

    let held = rig.held(1_010);
    assert_eq!((held.still_ms, held.error.as_str()), (1_000, "timeout"));
    assert_eq!(held.fault.unwrap().kind(), v1::FaultKind::Sink);
}

#[test]
fn retry_keeps_the_end_offset_while_records_are_known_to_wait() {
    let (partition, epoch) = parse_grant("0:e1");
    for (committed, fault, end) in
        [(7, Some(FaultKind::Sink), Some(20)), (20, Some(FaultKind::Sink), None), (7, None, None)]
    {
        let mut rig = Rig::new();
        rig.progress(100, 20, false);
        rig.0.handle(status(committed, fault), at_ms(200));

        let position = NextOffset::new(committed).unwrap();
        let progress = Progress { position, end_offset: None, is_idle: false };
        rig.0.handle(Input::Act(Act::Progress { partition, epoch, progress }), at_ms(300));
        assert_eq!(rig.held(1_010).end_offset, end);
    }
}

#[test]
fn end_offset_is_not_repeated_while_the_source_and_the_sink_both_fail() {
    let (partition, epoch) = parse_grant("0:e1");
    let mut rig = Rig::new();
    rig.progress(100, 20, false);
    rig.0.handle(status(7, Some(FaultKind::Sink)), at_ms(200));

    let progress =
        Progress { position: NextOffset::new(7).unwrap(), end_offset: None, is_idle: false };
    let ends = (1..=6).map(|second| {
        rig.0.handle(
            Input::Act(Act::Progress { partition, epoch, progress }),
            at_ms(second * 1_000 - 500),
        );
        rig.held(second * 1_000 + 10).end_offset
    });

    assert_eq!(Vec::from_iter(ends)[3..], [Some(20), Some(20), None]);
}

#[test]
fn first_commit_and_refused_write_are_reported_once() {
    let mut rig = Rig::new();
    rig.0.handle(status(7, None), at_ms(20));
    assert_eq!(rig.heartbeat(1_010).checkpoints, []);

    let (partition, epoch) = parse_grant("3:e1");
    rig.0
        .handle(Input::Act(Act::RefusedWrite { partition, epoch, seen_epoch: None }), at_ms(1_400));
    rig.0.handle(status(9, None), at_ms(1_500));
    let beat = rig.heartbeat(2_010);
    assert_eq!((beat.checkpoints[0].next_offset, beat.held[0].still_ms), (9, 510));
    assert_eq!(beat.refused_writes.len(), 1);

    rig.0.handle(status(12, None), at_ms(2_500));
    let beat = rig.heartbeat(3_010);
    assert_eq!((beat.checkpoints.len(), beat.refused_writes.len()), (0, 0));
}

/// The key of record 7 is blocked, with two records behind it.
fn window(finished_count: u64, cause: BlockCause) -> WindowState {
    let offset = NextOffset::new(7).unwrap();
    let age = std::time::Duration::from_secs(4);
    WindowState {
        offset,
        finished_count,
        finished_end: NextOffset::new(20).unwrap(),
        unfinished_count: 3,
        is_full: false,
        blocked: Some(BlockedRecord { offset, cause, age, waiting_count: 2, blocked_count: 1 }),
    }
}

impl Rig {
    fn report(&mut self, ms: u64, window: Option<WindowState>) {
        let (partition, epoch) = parse_grant("0:e1");
        let mut status = Status::new(NextOffset::new(7).ok(), None);
        status.window = window.map(Box::new);
        self.0.handle(Input::Act(Act::Status { partition, epoch, status }), at_ms(ms));
    }
}

#[test]
fn record_that_finishes_beyond_the_offset_is_progress() {
    let mut rig = Rig::new();
    rig.report(100, Some(window(4, BlockCause::Slow)));
    rig.report(500, Some(window(5, BlockCause::Slow)));
    rig.report(900, Some(window(5, BlockCause::Slow)));

    let held = rig.held(1_010);
    assert_eq!((held.still_ms, held.window.unwrap().finished_count), (510, 5));

    // Between two runs.
    rig.report(1_500, None);
    let held = rig.held(2_010);
    let window = held.window.unwrap();
    assert_eq!((held.still_ms, window.finished_count, window.blocked), (1_510, 5, None));
}

#[test]
fn paused_key_is_no_stall_unless_other_records_wait_for_it() {
    let paused = || window(5, BlockCause::Paused(String::new()));
    for (window, still_ms) in [
        (paused(), 0),
        (WindowState { is_full: true, ..paused() }, 1_000),
        (WindowState { unfinished_count: 4, ..paused() }, 1_000),
    ] {
        let mut rig = Rig::new();
        rig.report(100, Some(window.clone()));
        assert_eq!(rig.held(1_010).still_ms, still_ms, "{window:?}");
    }

    let mut rig = Rig::new();
    rig.report(100, Some(paused()));
    rig.report(900, Some(window(5, BlockCause::Slow)));
    assert_eq!(rig.held(1_010).still_ms, 110, "it counts from the end of the pause");
}
