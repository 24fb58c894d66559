//! Offsets that operators move.

use tenure_model::{OffsetTarget, Partition, RequestId};

use super::{Run, check, grant, group, member, next_offset, partition};
use crate::command::{AdvanceReset, GrantRef};

/// Of the grant `7@e1`, whose home has moved.
pub(super) fn advance(request: &str, name: &str, at: &str) -> AdvanceReset {
    let GrantRef { group, partition, epoch } = grant(at);
    let request = RequestId::new(request).unwrap();
    AdvanceReset {
        group,
        member: member(name),
        partition,
        epoch,
        request,
        found: None,
        is_kept: false,
    }
}

/// `0`, which goes to `to`, or `0=7` with a place of its own: `back`, `earliest` or an offset.
pub(super) fn place(text: &str, to: &str) -> (Partition, Option<OffsetTarget>) {
    let (at, to) = text.split_once('=').unwrap_or((text, to));
    let to = match to {
        "back" => None,
        "earliest" => Some(OffsetTarget::Earliest),
        offset => Some(OffsetTarget::At(next_offset(offset))),
    };
    (partition(at), to)
}

#[test]
fn owner_is_asked_back_and_the_next_grant_moves_the_offset_before_it_reads() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        commit ann 0@e1#1:90 -> 0 = 90
        reset r1 earliest 0 -> 0 is to go to earliest; 0 asked back from ann; r1 logged; epoch 1 moves [0 ann>ann]
        commit ann 0@e1#2:95 -> 0 = 95
        release ann 0@e1:99 -> 0 = 99; 0 e1 of ann free: released; 0 to ann at e3
        found r1 ann 0@e1 99 0 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        moved r1 ann 0@e3 -> no: nothing to do: the reset r1 of 0 does not wait for this
        found r1 ann 0@e3 99 3 -> 0 goes from 99 to 3
        found r1 ann 0@e3 99 3 -> ok
        found r1 ann 0@e3 3 3 -> no: nothing to do: the reset r1 of 0 does not wait for this
        moved r1 ann 0@e3 -> 0 reset from 99 to 3
        moved r1 ann 0@e3 -> ok
        commit ann 0@e3#1:4 -> 0 = 4
        reset r1 earliest 0 -> epoch 1 moves [0 ann>ann]
        reset r1 7 0 -> no: request id r1 was used for another request (reset-offsets 0 to earliest in group g): use a new ID
        ",
    );
}

#[test]
fn owner_that_died_half_way_is_followed_by_one_that_goes_to_the_same_place() {
    let mut run = Run::default();
    let pending = |run: &Run| {
        let state = run.state.partition(&group(), partition("0")).unwrap();
        state.pending_reset().map(|reset| reset.stage.found().map(|found| found.to.get()))
    };
    run.line("join ann sees t=1 home sink sinks pg");
    run.line("join bob home sink sinks pg");
    run.line("target 0=ann");
    run.line("reset r1 earliest 0");
    assert_eq!(pending(&run), None, "whoever is to release it moves nothing");
    run.line("release ann 0@e1");
    assert_eq!(pending(&run), Some(None));
    run.line("target 0=bob");
    assert_eq!(pending(&run), Some(None), "an owner that is asked back again has read nothing yet");
    run.line("target 0=ann");
    run.line("found r1 ann 0@e2 40 7");
    run.line("expire ann");
    run.line("target 0=bob");
    assert_eq!(pending(&run), Some(Some(7)));
    assert_eq!(run.line("moved r1 bob 0@e3"), "0 reset from 40 to 7");
    assert_eq!(pending(&run), None);
    let state = run.state.partition(&group(), partition("0")).unwrap();
    assert!(state.home_initialised && state.committed.is_none(), "a sink keeps the offset");
}

#[test]
fn reset_without_a_member_waits_and_is_taken_back_before_anybody_has_begun() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        release ann 0@e1:50 -> 0 = 50; 0 e1 of ann free: released; 0 to ann at e2
        leave ann 0@e2 -> 0 e2 of ann free: released; ann left; group epoch 2
        reset r1 back 0 -> no: nothing to do: the offset of 0 was never reset
        reset r2 7 0 -> 0 is to go to 7; r2 logged; epoch 2 moves [0 ->-]
        reset r3 back 0 -> 0 is not reset; r3 logged; epoch 2 moves [0 ->-]
        reset r4 7 0 -> 0 is to go to 7; r4 logged; epoch 2 moves [0 ->-]
        join bob -> bob joined; group epoch 3; member epoch 9, ttl 10000
        target 0=bob -> target for 3; 0 to bob at e3
        found r4 bob 0@e3 50 7 -> 0 goes from 50 to 7
        moved r4 bob 0@e3 -> 0 reset from 50 to 7
        reset r5 back 0 -> 0 is to go to 50; 0 asked back from bob; r5 logged; epoch 3 moves [0 bob>bob]
        ",
    );
}

#[test]
fn reset_ends_the_back_off_and_locks_have_no_offset() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        release ann 0@e1 handler-failed -> 0 e1 of ann free: released; 0 backs off: sink is away; group epoch 2
        target 0=ann -> target for 2
        reset r1 7 0 -> 0 is to go to 7; 0 has backed off; r1 logged; 0 to ann at e2; epoch 2 moves [0 ->ann]
        join bob wants lock sees lock=1 -> bob joined; lock has 1; group epoch 3; lock/0 is for bob; target holds for 3; lock/0 to bob at e3; member epoch 6, ttl 10000
        reset r2 7 lock/0 -> no: lock is a lock: it has no offset to move
        ",
    );
}

#[test]
fn last_reset_is_taken_back_with_all_its_parts_and_a_repetition_answers_the_same() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        reset r0 back -> no: nothing to do: no offset of group g was reset
        reset r1 5 2 -> 2 is to go to 5; r1 logged; epoch 1 moves [2 ->-]
        reset r2 7 0 -> 0 is to go to 7; r2 logged; epoch 1 moves [0 ->-]
        reset r2.part2 7 1 -> 1 is to go to 7; r2.part2 logged; epoch 1 moves [1 ->-]
        reset r3 back -> 0 is not reset; 1 is not reset; r3 logged; epoch 1 moves [0 ->-, 1 ->-]
        reset r3 back -> epoch 1 moves [0 ->-, 1 ->-]
        reset r4 back -> 2 is not reset; r4 logged; epoch 1 moves [2 ->-]
        reset r4 back 2 -> no: request id r4 was used for another request (reset-offsets of the last reset back in group g): use a new ID
        ",
    );
}
