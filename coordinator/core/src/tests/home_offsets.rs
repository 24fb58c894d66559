//! The offsets that are kept for a partition whose home is a sink. The tests follow the table in [`crate::home_offset`].

use super::*;
use crate::fault::Observation;
use crate::home_offset::HomeOffset;

const START: &str = "join ann home sink sees t=1; target 0=ann; acquired ann 0 e1 from 5";

/// The stored offset, and whether it is exact.
fn kept(run: &Run) -> Option<(u64, bool)> {
    let found = run.state.partition(&group(), partition("0")).unwrap();
    Some((found.home_offset?.next_offset.get(), found.has_exact_home_offset()))
}

/// The first owner releases the partition at offset 9, after a pause.
fn released(level: u32) -> Run {
    let mut run = Run::at_level(level, START);
    run.lines("pause r0 0");

    let mut partitions = releases(&["0@e1"]);
    partitions[0].home_offset = Some(HomeOffset { next_offset: next_offset("9"), is_final: true });
    let release = ReleasePartitions { group: group(), member: member("ann"), partitions };
    run.apply(&Command::ReleasePartitions(release)).result.unwrap();
    run
}

fn granted_again() -> Run {
    let mut run = released(3);
    run.lines("go-on r1 0; target 0=ann");
    run
}

fn report_loss(run: &mut Run, offset: &str) {
    let observations = vec![(grant("0@e1"), Observation::LostAt(next_offset(offset)))];
    run.apply(&Command::RecordObservations { observations }).result.unwrap();
}

#[test]
fn released_offset_is_kept_from_level_3() {
    assert_eq!(kept(&released(2)), None);
    assert_eq!(kept(&released(3)), Some((9, true)));
}

#[test]
fn offset_is_exact_only_while_no_later_owner_can_have_committed() {
    assert_eq!(kept(&granted_again()), Some((9, false)));

    for (script, expected) in [
        ("acquired ann 0 e2 from 9", None),
        ("release ann 0@e2 shutdown", Some((9, true))),
        ("leave ann", Some((9, true))),
        ("expire ann", Some((9, false))),
    ] {
        let mut run = granted_again();
        run.lines(script);
        assert_eq!(kept(&run), expected, "{script}");
    }
}

#[test]
fn fence_leaves_the_offset_exact() {
    let mut run = released(3);
    run.lines("fence r1; target 0=ann; release ann 0@e2 registered");
    assert_eq!(kept(&run), Some((9, true)));
}

#[test]
fn last_heartbeat_of_a_lost_owner_counts_until_something_newer_is_known() {
    let next = "expire ann; join bob home sink; target 0=bob";
    for (script, expected) in [
        ("pass 1", None),
        ("expire ann", Some((8, false))),
        (next, Some((8, false))),
        (&format!("{next}; acquired bob 0 e2 from 9"), None),
        (&format!("{next}; acquired bob 0 e2 from 9; expire bob"), None),
        (&format!("reset r1 2 0; {next}; found r1 bob 0@e2 9 2"), Some((2, false))),
    ] {
        let mut run = Run::at_level(3, START);
        run.lines(script);
        report_loss(&mut run, "8");
        assert_eq!(kept(&run), expected, "{script}");
    }
}

#[test]
fn offset_is_never_ahead_of_the_home_during_a_reset() {
    for (to, during) in [(2, 2), (20, 9)] {
        let mut run = granted_again();
        run.lines(&format!("reset r2 {to} 0; release ann 0@e2; found r2 ann 0@e3 9 {to}"));
        assert_eq!(kept(&run), Some((during, false)));

        run.lines("moved r2 ann 0@e3");
        assert_eq!(kept(&run), Some((to, false)));
    }
}

#[test]
fn restore_forgets_the_offset() {
    let mut run = released(3);
    let context = Context { index: Index(100), time: run.state.time, proposed_at: run.state.now };
    run.state.restore(context, epoch("e100"));
    assert_eq!(kept(&run), None);
}
