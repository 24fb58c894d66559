//! Records that are finished beyond an offset. The tests follow the table in [`crate::finished`].

use tenure_model::limits::GRANT_HISTORY_MAX;

use super::*;
use crate::fault::Observation;
use crate::finished::Finished;
use crate::home_offset::HomeOffset;
use crate::records::Selection;
use crate::state::PartitionState;

const START: &str = "join ann sees t=1; join bob; target 0=ann; acquired ann 0 e1 from 100;
    commit ann 0@e1#1:150:tenure-keys/1ranges";

/// The key of record 150 is stuck, and `count` records up to 900 are finished.
fn stuck(count: u64) -> Finished {
    Finished { offset: next_offset("150"), count, end: next_offset("901"), is_retried: true }
}

fn release(run: &mut Run, name: &str, grant: &str, finished: Finished) {
    let mut partitions = releases(&[grant]);
    partitions[0].finished = Some(finished);
    let release = ReleasePartitions { group: group(), member: member(name), partitions };
    run.apply(&Command::ReleasePartitions(release)).result.unwrap();
}

/// `ann` has finished 700 records beyond the stuck one, and `bob` has taken over.
fn handed_over(level: u32) -> Run {
    let mut run = Run::at_level(level, START);
    run.lines("move r0 0 bob");
    release(&mut run, "ann", "0@e1", stuck(700));
    run.lines("acquired bob 0 e2 from 150");
    run
}

fn reset(run: &mut Run, to: u64) {
    run.lines(&format!(
        "reset r1 {to} 0; release bob 0@e2; found r1 bob 0@e3 150 {to}; moved r1 bob 0@e3"
    ));
}

fn report_loss(run: &mut Run, at: &str, finished: Finished) -> Applied {
    let observations = vec![(grant(at), Observation::LostWith { committed: None, finished })];
    run.apply(&Command::RecordObservations { observations })
}

fn state(run: &Run) -> &PartitionState {
    run.state.partition(&group(), partition("0")).unwrap()
}

fn has_metadata(run: &Run) -> bool {
    !state(run).committed.as_ref().unwrap().metadata.is_empty()
}

/// The target of a replay of `name`, its records and those of others.
fn replay(run: &Run, name: &str, reported: Option<Finished>) -> Option<(u64, u64, u64)> {
    let selection = Selection { member: Some(member(name)), ..Selection::default() };
    let found = run.state.group(&group()).unwrap();
    let (_, handled) = found.handled(&selection, None, |_| None, |_| reported).next()?;
    Some((handled.first?.get(), handled.count?, handled.by_others))
}

#[test]
fn only_a_backward_reset_clears_finished_records() {
    for (to, is_kept) in [(151, true), (150, true), (149, false)] {
        let mut run = handed_over(8);
        reset(&mut run, to);

        assert_eq!(has_metadata(&run), is_kept, "{to}");
        assert_eq!(state(&run).finished_count(to.max(150)), if is_kept { 700 } else { 0 }, "{to}");
        let cleared_count = state(&run).offset_reset.as_ref().unwrap().cleared_count;
        assert_eq!(cleared_count, (!is_kept).then_some(700), "{to}");
    }
}

#[test]
fn forward_reset_clears_other_metadata_and_that_of_a_truncated_log() {
    let mut run = handed_over(8);
    run.lines("commit bob 0@e2#1:150:note");
    reset(&mut run, 151);
    assert!(!has_metadata(&run));

    let mut run = handed_over(8);
    let diverged = Observation::Diverged(crate::fault::Divergence { offset: None });
    let observations = vec![(grant("0@e2"), diverged)];
    run.apply(&Command::RecordObservations { observations }).result.unwrap();
    reset(&mut run, 500);
    assert!(!has_metadata(&run));
    assert_eq!(state(&run).finished_count(500), 0);
}

#[test]
fn rewind_clears_finished_records_even_if_its_owner_sends_them() {
    let mut run = handed_over(8);
    run.lines("rewind w bob 0@e2#1:120:tenure-keys/1ranges");

    assert!(!has_metadata(&run));
    assert_eq!(state(&run).finished_count(150), 0);
}

#[test]
fn level_7_stores_no_finished_records_and_treats_their_metadata_like_any() {
    let mut run = handed_over(7);
    assert_eq!(state(&run).finished_count(150), 0);
    assert!(report_loss(&mut run, "0@e1", stuck(700)).result.is_err());

    reset(&mut run, 151);
    assert!(!has_metadata(&run));
    run.lines("rewind w bob 0@e3#1:120:tenure-keys/1ranges");
    assert!(has_metadata(&run));
}

#[test]
fn last_heartbeat_of_a_lost_owner_is_stored_once_unless_a_reset_has_cleared_it() {
    let lost = || {
        let mut run = Run::at_level(8, START);
        run.lines("expire ann; target 0=bob");
        run
    };

    let mut run = lost();
    assert_eq!(report_loss(&mut run, "0@e1", stuck(700)).events.len(), 1);
    assert_eq!(report_loss(&mut run, "0@e1", stuck(700)).events, []);
    assert_eq!(state(&run).finished_count(150), 700);

    let mut run = lost();
    reset(&mut run, 120);
    assert_eq!(report_loss(&mut run, "0@e1", stuck(700)).events, []);
}

#[test]
fn replay_covers_what_a_grant_has_finished_beyond_its_offset() {
    let mut run = handed_over(8);
    assert_eq!(replay(&run, "ann", Some(stuck(720))), Some((100, 750, 20)));
    assert_eq!(replay(&run, "bob", Some(stuck(700))), None, "it has finished none itself");

    // The offset has to move back, although `bob` has handled nothing before it.
    assert_eq!(replay(&run, "bob", Some(stuck(720))), Some((149, 720, 1)));

    run.lines("move r2 0 ann");
    release(&mut run, "bob", "0@e2", stuck(720));
    run.lines("acquired ann 0 e3 from 150; commit ann 0@e3#1:1000");
    assert_eq!(replay(&run, "bob", None), Some((151, 750, 99)));

    run.lines("reset r3 151 0");
    assert_eq!(replay(&run, "bob", None), None, "they are pending");
    run.lines("release ann 0@e3; found r3 ann 0@e4 1000 151; moved r3 ann 0@e4");
    run.lines("acquired ann 0 e4 from 151; commit ann 0@e4#1:1000");
    assert_eq!(replay(&run, "bob", None), None, "they are reprocessed");
}

#[test]
fn replay_covers_a_lost_owner_of_a_stuck_key_that_has_reported_nothing() {
    let mut run = handed_over(8);
    run.lines("expire bob");
    assert_eq!(replay(&run, "bob", None), Some((149, 700, 1)));
}

#[test]
fn full_history_keeps_a_grant_that_has_only_finished_records_beyond_its_offset() {
    let mut run = handed_over(8);
    run.lines("move r1 0 ann");
    release(&mut run, "bob", "0@e2", stuck(720));

    for epoch in 3..GRANT_HISTORY_MAX + 5 {
        run.lines(&format!("release ann 0@e{epoch}"));
    }
    assert_eq!(replay(&run, "bob", None), Some((149, 720, 1)));
}

#[test]
fn replay_moves_the_offset_of_a_sink_back_while_the_partition_has_no_owner() {
    let start = "join ann home sink sees t=1; target 0=ann; acquired ann 0 e1 from 150; pause r0 0";
    let mut run = Run::at_level(8, start);

    let mut partitions = releases(&["0@e1"]);
    partitions[0].finished = Some(stuck(700));
    partitions[0].home_offset = Some(HomeOffset { next_offset: stuck(0).offset, is_final: true });
    let release = ReleasePartitions { group: group(), member: member("ann"), partitions };
    run.apply(&Command::ReleasePartitions(release)).result.unwrap();

    let selection = Selection { member: Some(member("ann")), ..Selection::default() };
    let found = run.state.group(&group()).unwrap();
    let (_, handled) = found.handled(&selection, None, |_| None, |_| None).next().unwrap();
    assert_eq!(handled.first, Some(next_offset("149")));
}
