//! Marks and grants that only register. The tests follow the table in [`crate::continuity`].

use super::*;
use crate::continuity::FormerOwner::{self, BeingFenced, MayWrite};

const FENCED: &str = "home sink sinks rows";

/// The continuing member ann has partition 0 at epoch 1, and bob has nothing.
fn running() -> Run {
    let joins = format!("join ann {FENCED} continues yes sees t=1; join bob {FENCED}");
    Run::at_level(3, &format!("{joins}; target 0=ann; acquired ann 0 e1"))
}

fn mark(run: &Run) -> Option<FormerOwner> {
    run.state.partition(&group(), partition("0")).unwrap().former_owner
}

fn owner(run: &Run) -> Option<&str> {
    let found = run.state.partition(&group(), partition("0")).unwrap();
    found.ownership.owner().map(MemberId::as_str)
}

fn release_as(run: &mut Run, name: &str, grant: &str, reason: ReleaseReason) {
    let mut partitions = releases(&[grant]);
    partitions[0].reason = reason;
    let release = ReleasePartitions { group: group(), member: member(name), partitions };
    run.apply(&Command::ReleasePartitions(release)).result.unwrap();
}

#[test]
fn level_2_refuses_to_continue_and_to_announce_a_stop() {
    let mut run = Run::at_level(2, &format!("join ann {FENCED} sees t=1"));
    for line in [&format!("join bob {FENCED} continues yes"), "stopping ann"] {
        assert!(run.line(line).contains("requires feature level 3"), "{line}");
    }
}

#[test]
fn member_does_not_continue_with_its_offsets_at_the_coordinator() {
    let run = Run::at_level(3, "join ann continues yes sees t=1; target 0=ann; expire ann");
    assert_eq!(mark(&run), None);
}

#[test]
fn partition_is_marked_unless_its_continuing_owner_lets_go() {
    for (script, expected) in [
        ("expire ann", Some(MayWrite)),
        ("evict r1 ann", Some(MayWrite)),
        ("target 0=bob; pass 30000", Some(MayWrite)),
        ("target 0=bob; release ann 0@e1", None),
        ("leave ann", None),
        ("target 0=bob; release ann 0@e1; expire bob", None),
    ] {
        let mut run = running();
        run.lines(script);
        assert_eq!(mark(&run), expected, "{script}");
    }
}

#[test]
fn grant_that_was_never_acknowledged_marks_too() {
    let script = format!("join ann {FENCED} continues yes sees t=1; target 0=ann; expire ann");
    assert_eq!(mark(&Run::at_level(3, &script)), Some(MayWrite));
}

#[test]
fn only_an_acquire_clears_the_mark_of_a_running_partition() {
    let mut run = running();
    run.lines("expire ann; target 0=bob; release bob 0@e2");
    assert_eq!(mark(&run), Some(MayWrite));

    run.lines("acquired bob 0 e3");
    assert_eq!(mark(&run), None);
}

#[test]
fn paused_partition_is_granted_once_to_register() {
    for script in ["pause r1 0; target; expire ann", "expire ann; pause r1 0"] {
        let mut run = running();
        run.lines(script);
        run.lines("target");
        assert_eq!((owner(&run), mark(&run)), (Some("bob"), Some(BeingFenced)), "{script}");
        assert!(run.state.partition(&group(), partition("0")).unwrap().is_acquiring());
        assert!(run.line("acquired bob 0 e2").contains("is paused"));

        release_as(&mut run, "bob", "0@e2", ReleaseReason::Registered);
        assert_eq!((owner(&run), mark(&run)), (None, None));
    }
}

#[test]
fn failed_registration_is_repeated_after_the_backoff() {
    let mut run = running();
    run.lines("expire ann; pause r1 0");
    release_as(&mut run, "bob", "0@e2", ReleaseReason::AcquireFailed);
    assert_eq!((owner(&run), mark(&run)), (None, Some(MayWrite)));

    run.lines("pass 1000");
    assert_eq!((owner(&run), mark(&run)), (Some("bob"), Some(BeingFenced)));
}

#[test]
fn registration_waits_for_a_member_that_understands_it() {
    let mut run = running();
    run.lines(&format!("leave bob; expire ann; pause r1 0; join old {FENCED} secret 255"));
    assert_eq!((owner(&run), mark(&run)), (None, Some(MayWrite)));

    run.lines(&format!("join new {FENCED}"));
    assert_eq!(owner(&run), Some("new"));
}

#[test]
fn partition_that_is_resumed_meanwhile_is_granted_again_to_be_read() {
    let mut run = running();
    run.lines("expire ann; pause r1 0; go-on r2 0; target 0=bob");
    release_as(&mut run, "bob", "0@e2", ReleaseReason::Registered);

    run.lines("acquired bob 0 e3");
    assert_eq!((owner(&run), mark(&run)), (Some("bob"), None));
}

#[test]
fn pause_of_one_part_of_a_unit_registers_all_parts() {
    let unit = format!("{FENCED} wants t,u together t,u");
    let joins = format!("join ann {unit} continues yes sees t=1 sees u=1; join bob {unit}");
    let run = Run::at_level(3, &format!("{joins}; target u/0=ann 0=ann; expire ann; pause r1 0"));

    let partitions = &run.state.groups[&group()].partitions;
    assert_eq!(partitions.values().filter(|state| state.only_registers()).count(), 2);
}

#[test]
fn quarantine_gets_no_extra_grant() {
    let mut run = running();
    run.lines("settings r1 quarantine_owners=1; expire ann");

    assert_eq!(run.state.groups[&group()].quarantined().count(), 1);
    assert_eq!((owner(&run), mark(&run)), (None, Some(MayWrite)));
}

#[test]
fn fence_clears_the_mark() {
    let mut run = running();
    run.lines("expire ann; fence r1; target 0=bob");
    release_as(&mut run, "bob", "0@e2", ReleaseReason::Registered);
    assert_eq!(mark(&run), None);
}

#[test]
fn restore_marks_a_partition_that_was_paused_in_the_backup() {
    let mut run = running();
    run.lines("pause r1 0; target; release ann 0@e1");
    let context = Context { index: Index(5_000), time: run.state.time, ..Context::default() };
    run.state.restore(context, Epoch::new(7_000).unwrap());

    run.lines(&format!("join cec {FENCED}"));
    assert_eq!((owner(&run), mark(&run)), (None, Some(MayWrite)));
    run.lines("pass 10000");
    assert_eq!((owner(&run), mark(&run)), (Some("cec"), Some(BeingFenced)));
}

#[test]
fn stopping_member_keeps_its_partition_until_the_successor_has_prepared() {
    let mut run = running();
    run.lines(&format!("join cec {FENCED} prepares yes; stopping ann; target 0=cec"));
    assert!(run.state.partition(&group(), partition("0")).unwrap().runs());

    run.lines("prepared cec 0; release ann 0@e1");
    assert_eq!(owner(&run), Some("cec"));
}
