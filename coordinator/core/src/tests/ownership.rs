//! Rows of the tables at `Ownership` and in `reconcile`, and each refusal.

use tenure_model::Index;

use super::{Run, check, describe, member, readable};
use crate::{Command, Context};

#[test]
fn free_partition_is_granted_to_its_target_at_the_next_epoch() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        due -> plan for 1
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        show ann -> version 2; 0 e1; 1 e2
        due -> acquire 0 within 30000ms; acquire 1 within 30000ms
        ",
    );
}

#[test]
fn held_partition_that_is_acquired_runs() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        acquired ann 0 e1 -> 0 runs at ann
        acquired ann 0 e1 -> ok
        acquired ann 0 e1 home -> 0 runs at ann
        acquired ann 0 e1 home -> ok
        due -> nothing
        ",
    );
}

#[test]
fn acquired_is_refused_for_another_member_or_epoch() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann -> target for 2; 0 to ann at e1
        acquired bob 0 e1 -> no: partition 0 is not owned by bob: wait for a grant
        acquired ann 0 e2 -> no: partition 0 is not owned by ann: wait for a grant
        acquired ann 1 e1 -> no: partition 1 is not owned by ann: wait for a grant
        acquired ann 7 e1 -> no: partition 7 is not known to group g: a member that reads its topic reports it
        ",
    );
}

#[test]
fn release_by_one_and_grant_to_the_next_are_one_entry() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        acquired ann 0 e1 -> 0 runs at ann
        join bob -> bob joined; group epoch 2; member epoch 4, ttl 10000
        target 0=bob -> target for 2; 0 asked back from ann
        show ann -> version 5; 0 e1 revoking
        due -> drain 0 within 30000ms
        release ann 0@e1:42 -> 0 = 42; 0 e1 of ann free: released; 0 to bob at e2
        show ann -> version 6
        show bob -> version 6; 0 e2 initialised
        ",
    );
}

#[test]
fn partition_without_a_target_is_asked_back_and_stays_free() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        target -> target for 2; 0 asked back from ann
        release ann 0@e1 -> 0 e1 of ann free: released
        ",
    );
}

#[test]
fn revoking_partition_never_returns_to_held_though_the_target_does_e01() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        target 0=bob -> target for 2; 0 asked back from ann
        join cat -> cat joined; group epoch 3; member epoch 5, ttl 10000
        target 0=ann -> target for 3
        show ann -> version 4; 0 e1 revoking
        acquired ann 0 e1 -> ok
        show ann -> version 4; 0 e1 revoking
        release ann 0@e1 -> 0 e1 of ann free: released; 0 to ann at e2
        show ann -> version 8; 0 e2
        ",
    );
}

#[test]
fn revoking_partition_keeps_its_owner_through_any_later_target_e01() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        target 0=bob -> target for 2; 0 asked back from ann
        join cat -> cat joined; group epoch 3; member epoch 5, ttl 10000
        target 0=cat -> target for 3
        verify ann 0 e1 -> owner
        release ann 0@e1 -> 0 e1 of ann free: released; 0 to cat at e2
        verify ann 0 e1 -> no: partition 0 is fenced: given e1, current is e2: stop writing to it
        verify bob 0 e1 -> no: partition 0 is fenced: given e1, current is e2: stop writing to it
        verify cat 0 e2 -> owner
        ",
    );
}

#[test]
fn drain_deadline_takes_a_revoking_partition_back() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        acquired ann 0 e1 -> 0 runs at ann
        join bob -> bob joined; group epoch 2; member epoch 4, ttl 10000
        target 0=bob -> target for 2; 0 asked back from ann
        pass 29999 -> ok
        pass 1 -> 0 e1 of ann free: drain deadline; 0 to bob at e2
        ",
    );
}

#[test]
fn only_a_planned_move_waits_for_the_drain_time_of_its_owner() {
    let cases = [
        ("", 300_000),
        ("; pause r1 0", 30_000),
        ("; fence r1", 30_000),
        ("; reset r1 earliest 0", 30_000),
    ];
    for (stop, wait_ms) in cases {
        let script = format!(
            "join ann sees t=1 drain 300000; target 0=ann; acquired ann 0 e1; join bob; target 0=bob{stop}"
        );
        let mut run = super::Run::at_level(6, &script);

        assert_eq!(run.line(&format!("pass {}", wait_ms - 1)), "ok", "{stop}");
        assert!(run.line("pass 1").contains("free: drain deadline"), "{stop}");
    }
}

#[test]
fn acquire_deadline_asks_for_a_held_partition_and_avoids_the_member() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        acquired ann 1 e2 -> 1 runs at ann
        pass 30000 -> 0 asked back from ann; 0 backs off: not acquired before the deadline; group epoch 2
        due -> plan for 2; drain 0 within 30000ms
        pass 30000 -> 0 e1 of ann free: drain deadline
        pass 30000 -> 0 has backed off; group epoch 3; 0 to ann at e3
        ",
    );
}

#[test]
fn partition_backs_off_after_a_failed_acquire() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann -> target for 2; 0 to ann at e1
        release ann 0@e1 acquire-failed -> 0 e1 of ann free: released; 0 backs off: sink is away; group epoch 3
        due -> plan for 3; back off 0 within 1000ms
        target 0=bob -> target for 3
        pass 1000 -> 0 has backed off; 0 to bob at e2
        acquired bob 0 e2 -> 0 runs at bob
        release bob 0@e2 handler-failed -> 0 e2 of bob free: released; 0 backs off: sink is away; group epoch 4
        due -> plan for 4; back off 0 within 1000ms
        ",
    );
}

#[test]
fn partition_that_all_members_failed_is_tried_again_after_each_back_off() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        release ann 0@e1 acquire-failed -> 0 e1 of ann free: released; 0 backs off: sink is away; group epoch 2
        target 0=ann -> target for 2
        pass 1000 -> 0 has backed off; group epoch 3; 0 to ann at e2
        release ann 0@e2 fenced -> 0 e2 of ann free: released; 0 backs off: sink is away; group epoch 4
        due -> plan for 4; back off 0 within 2000ms
        ",
    );
}

#[test]
fn fenced_after_it_ran_is_no_trouble_and_gets_a_new_epoch_at_once() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        acquired ann 0 e1 -> 0 runs at ann
        release ann 0@e1 fenced -> 0 e1 of ann free: released; 0 to ann at e3
        release ann 1@e2 lost -> 1 e2 of ann free: released; 1 to ann at e4
        ",
    );
}

#[test]
fn release_for_shutdown_gives_nothing_back_to_that_member() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=ann -> target for 2; 0 to ann at e1; 1 to ann at e2
        release ann 0@e1 shutdown -> 0 e1 of ann free: released; ann draining; group epoch 3
        target 0=bob 1=bob -> target for 3; 0 to bob at e3; 1 asked back from ann
        release ann 1@e2 shutdown -> 1 e2 of ann free: released; 1 to bob at e4
        ",
    );
}

#[test]
fn release_names_exactly_one_grant() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        release bob 0@e1 -> no: partition 0 is not owned by bob: wait for a grant
        release ann 0@e2 1@e2 2@e1 7@e1 -> no: partition 0 is not owned by ann: wait for a grant; no: partition 1 is not owned by ann: wait for a grant; no: partition 2 is not owned by ann: wait for a grant; no: partition 7 is not known to group g: a member that reads its topic reports it
        release ann 0@e1 0@e1 -> 0 e1 of ann free: released; 0 to ann at e3; no: partition 0 is not owned by ann: wait for a grant
        release ann 0@e1 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        ",
    );
}

#[test]
fn full_member_waits_for_room_before_the_owner_is_asked() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        join bob cap 1 -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob 2=ann -> target for 2; 0 to ann at e1; 1 to bob at e2; 2 to ann at e3
        join cat -> cat joined; group epoch 3; member epoch 4, ttl 10000
        target 0=bob 1=cat 2=ann -> target for 3; 1 asked back from bob
        due -> drain 1 within 30000ms; acquire 0 within 30000ms; acquire 2 within 30000ms
        release bob 1@e2 -> 1 e2 of bob free: released; 0 asked back from ann; 1 to cat at e4
        due -> drain 0 within 30000ms; acquire 1 within 30000ms; acquire 2 within 30000ms
        release ann 0@e1 -> 0 e1 of ann free: released; 0 to bob at e5
        ",
    );
}

#[test]
fn ring_of_full_members_is_opened_at_one_place() {
    check(
        "
        join ann cap 1 sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob cap 1 -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        join cat -> cat joined; group epoch 3; member epoch 4, ttl 10000
        target 0=bob 1=ann -> target for 3; 0 asked back from ann
        release ann 0@e1 -> 0 e1 of ann free: released; 1 asked back from bob
        release bob 1@e2 -> 1 e2 of bob free: released; 0 to bob at e3; 1 to ann at e4
        due -> acquire 0 within 30000ms; acquire 1 within 30000ms
        ",
    );
}

#[test]
fn raised_cap_lets_waiting_partitions_in() {
    check(
        "
        join ann cap 1 sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join ann cap 2 -> ann updated; group epoch 2; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 2; 1 to ann at e2
        join ann cap 1 -> ann updated; group epoch 3; member epoch 1, ttl 10000
        show ann -> version 4; 0 e1; 1 e2
        ",
    );
}

#[test]
fn epoch_is_compared_and_not_only_the_owner_a10() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        target 0=bob -> target for 2; 0 asked back from ann
        release ann 0@e1 -> 0 e1 of ann free: released; 0 to bob at e2
        join cat -> cat joined; group epoch 3; member epoch 6, ttl 10000
        target 0=ann -> target for 3; 0 asked back from bob
        release bob 0@e2 -> 0 e2 of bob free: released; 0 to ann at e3
        verify ann 0 e1 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        verify ann 0 e3 -> owner
        commit ann 0@e1#9:9 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        release ann 0@e1 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        acquired ann 0 e1 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        ",
    );
}

#[test]
fn target_of_an_earlier_group_epoch_is_refused() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target-for 1 0=ann -> no: target of group g was planned for group epoch 1, current is 2: plan again
        target-for 2 0=ann -> target for 2; 0 to ann at e1
        target-for 2 0=ann -> ok
        target-for 3 0=ann -> no: target of group g was planned for group epoch 3, current is 2: plan again
        ",
    );
}

#[test]
fn target_with_a_line_that_does_not_hold_is_refused_whole() {
    check(
        "
        join ann cap 1 sees t=2 sees u=1 -> group g created; ann joined; u has 1; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob wants u -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=ann -> no: partitions of member ann: 2: the limit is 1
        target 0=cat -> no: member cat is not in group g: join first
        target 0=bob -> no: member bob does not subscribe to topic t
        target 7=ann -> no: partition 7 is not known to group g: a member that reads its topic reports it
        target 1=ann 0=ann -> no: target is not sorted, or has a partition twice
        drain r1 bob -> drain of bob; bob draining; group epoch 3; r1 logged; epoch 3 moves []
        target u/0=bob -> no: member bob is draining: undrain it, or name another
        ",
    );
}

#[test]
fn late_target_line_by_line_keeps_what_holds_and_a_plan_stays_due() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        join cat -> cat joined; group epoch 3; member epoch 4, ttl 10000
        join dan -> dan joined; group epoch 4; member epoch 5, ttl 10000
        leave cat -> cat left; group epoch 5
        lines-for 3 0=dan 1=cat 2=cat -> target for 3; 0 asked back from ann
        due -> plan for 5; drain 0 within 30000ms; acquire 1 within 30000ms
        lines-for 2 0=ann -> no: target of group g was planned for group epoch 2, current is 5: plan again
        lines-for 3 0=dan 1=bob 2=bob -> target for 3; 2 to bob at e3
        due -> plan for 5; drain 0 within 30000ms; acquire 1 within 30000ms; acquire 2 within 30000ms
        ",
    );
}

#[test]
fn commands_of_one_entry_are_decided_in_order_each_with_its_own_verdict() {
    let mut run = Run::default();
    for line in ["join ann sees t=1", "join bob", "target 0=ann", "move r1 0 bob"] {
        run.line(line);
    }
    let commands: Vec<Command> =
        ["commit ann 0@e1#1:41", "release ann 0@e1", "commit ann 0@e1#2:42"]
            .iter()
            .map(|line| run.command(&line.split_whitespace().collect::<Vec<_>>()))
            .collect();
    let context = Context { index: Index(5), ..Context::default() };
    let applied = run.state.apply_batch(context, &commands);
    let told: Vec<String> = applied.iter().map(|one| readable(&describe(one))).collect();
    assert_eq!(
        told,
        [
            "0 = 41",
            "0 e1 of ann free: released; 0 to bob at e2",
            "no: partition 0 is fenced: given e1, current is e2: stop writing to it",
        ]
    );
    let affected = applied[1].events.iter().filter_map(|event| event.affects().member);
    assert!(affected.eq([&member("ann"), &member("bob")]));
    assert_eq!(run.line("show ann"), "version 5");
    assert_eq!(run.line("show bob"), "version 5; 0 e2 initialised");
}

#[test]
fn grant_that_runs_and_is_not_reported_is_asked_for_and_goes_to_another() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=ann -> target for 2; 0 to ann at e1; 1 to ann at e2
        unreported 0@e1 -> no: nothing to do: partition 0 does not run under e1
        acquired ann 0 e1 -> 0 runs at ann
        unreported 0@e9 -> no: nothing to do: partition 0 does not run under e9
        unreported 0@e1 0@e1 -> 0 asked back from ann; 0 backs off: held, but not reported by its owner; group epoch 3; no: nothing to do: partition 0 does not run under e1
        unreported 0@e1 -> no: nothing to do: partition 0 does not run under e1
        release ann 0@e1 lost -> 0 e1 of ann free: released
        target 0=bob 1=ann -> target for 3
        pass 1000 -> 0 has backed off; 0 to bob at e3
        ",
    );
}
