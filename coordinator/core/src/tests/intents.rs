//! Freezes, pauses, cordons and caps. Drains are among `operator`.

use super::{Run, check, group};

#[test]
fn paused_partition_has_no_owner_until_it_goes_on_and_keeps_its_offset() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        pause r1 0 -> pause of 0; group epoch 2; r1 logged; epoch 2 moves [0 ann>-]
        pause r2 0 -> no: nothing to do: the pause of 0 already exists
        target 0=ann 1=ann -> no: the target leaves 0 with ann, although it is paused
        target 1=ann -> target for 2; 0 asked back from ann
        release ann 0@e1:7 -> 0 = 7; 0 e1 of ann free: released
        join bob -> bob joined; group epoch 3; member epoch 8, ttl 10000
        target 0=bob 1=ann -> no: partition 0 has no owner because of the pause of 0: resume it first
        move r3 0 bob -> no: partition 0 has no owner because of the pause of 0: resume it first
        target 1=ann -> target for 3
        go-on r4 0 -> end of the pause of 0; group epoch 4; r4 logged; epoch 4 moves []
        target 0=bob 1=ann -> target for 4; 0 to bob at e3
        ",
    );
}

#[test]
fn pause_of_a_topic_or_a_group_holds_for_partitions_that_appear_later() {
    check(
        "
        join ann wants t,u sees t=1 sees u=1 -> group g created; ann joined; u has 1; t has 1; group epoch 1; member epoch 1, ttl 10000
        target u/0=ann 0=ann -> target for 1; u/0 to ann at e1; 0 to ann at e2
        pause r1 topic t for 5000 -> pause of topic t; group epoch 2; r1 logged; epoch 2 moves [0 ann>-]
        pause r2 topic v -> no: topic v is not known to group g: `tenure describe g` lists its topics
        sees ann t=2 -> t has 2; group epoch 3
        target u/0=ann 0=ann 1=ann -> no: partition 1 has no owner because of the pause of topic t: resume it first
        target u/0=ann -> target for 3; 0 asked back from ann
        pause r3 all -> pause of all partitions; group epoch 4; r3 logged; epoch 4 moves [u/0 ann>-, 0 ann>-]
        target -> target for 4; u/0 asked back from ann
        pass 5000 -> end of the pause of topic t; group epoch 5
        ",
    );
}

#[test]
fn frozen_partition_stays_with_its_owner_and_a_move_of_it_is_refused() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        join bob prepares yes -> bob joined; group epoch 2; member epoch 3, ttl 10000
        acquired ann 0 e1 -> 0 runs at ann
        target 0=bob 1=ann -> target for 2; bob prepares for 0
        freeze r1 0 -> freeze of 0; 0 is for ann; group epoch 3; r1 logged; bob need not prepare for 0; epoch 3 moves []
        move r2 0 bob -> no: partition 0 is frozen: unfreeze it first
        unfreeze r3 0 -> end of the freeze of 0; group epoch 4; r3 logged; epoch 4 moves []
        move r4 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 5; r4 logged; bob prepares for 0; epoch 5 moves [0 ann>bob]
        unpin r5 0 -> 0 not pinned any more; group epoch 6; r5 logged; epoch 6 moves []
        ",
    );
}

#[test]
fn cordoned_member_keeps_what_it_has_and_gets_nothing_new() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        join bob label rack=r1 -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        cordon r1 label rack=r1 -> cordon of label rack=r1; group epoch 3; r1 logged; epoch 3 moves []
        target 0=ann 1=bob 2=bob -> no: member bob is cordoned: uncordon it, or name another
        move r2 0 bob -> no: member bob is cordoned: uncordon it, or name another
        target 0=ann 1=bob 2=ann -> target for 3; 2 to ann at e3
        release bob 1@e2 lost -> 1 e2 of bob free: released; 1 to bob at e4
        cap r3 bob at 1 -> cap of bob at 1; group epoch 4; r3 logged; epoch 4 moves []
        uncordon r4 bob -> no: nothing to do: there is no cordon of bob under this name: `tenure describe g` shows all intents
        uncordon r5 label rack=r1 -> end of the cordon of label rack=r1; group epoch 5; r5 logged; epoch 5 moves []
        ",
    );
}

#[test]
fn what_is_on_its_way_to_a_member_does_not_reach_it_once_it_is_cordoned() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        target 0=bob -> target for 2; 0 asked back from ann
        cordon r1 bob -> cordon of bob; 0 is for ann; group epoch 3; r1 logged; epoch 3 moves []
        release ann 0@e1 -> 0 e1 of ann free: released; 0 to ann at e2
        ",
    );
}

#[test]
fn smaller_one_of_both_caps_counts_and_room_is_used_once_it_is_lifted() {
    check(
        "
        join ann cap 2 sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        cap r1 ann at 0 -> no: a cap is at least 1: drain a member to move all its partitions
        cap r2 ann at 1 -> cap of ann at 1; group epoch 2; r2 logged; epoch 2 moves []
        target 0=ann 1=ann -> no: partitions of member ann: 2: the limit is 1
        target 0=ann -> target for 2; 0 to ann at e1
        cap r3 ann at 5 -> cap of ann at 5; group epoch 3; r3 logged; epoch 3 moves []
        target 0=ann 1=ann 2=ann -> no: partitions of member ann: 3: the limit is 2
        target 0=ann 1=ann -> target for 3; 1 to ann at e2
        cap r4 ann at 1 -> cap of ann at 1; group epoch 4; r4 logged; epoch 4 moves []
        release ann 1@e2 lost -> 1 e2 of ann free: released
        uncap r5 ann -> end of the cap of ann; group epoch 5; r5 logged; 1 to ann at e3; epoch 5 moves []
        ",
    );
}

#[test]
fn cap_below_what_is_pinned_is_refused_and_a_drain_says_which_pin_yields() {
    let mut run = Run::default();
    for line in [
        "join ann sees t=3",
        "join bob",
        "target 0=ann 1=ann 2=ann",
        "move r1 0 bob",
        "move r2 1 bob",
        "freeze r3 all",
        "move r4 2 bob",
    ] {
        assert!(!run.line(line).contains("no: "), "{line}");
    }
    let answer = run.line("cap r5 bob at 2");
    let want =
        "no: 3 partitions are pinned to bob, 0 among them: raise the cap, or unpin some first";
    assert_eq!(answer, want);
    let contradictions = |run: &Run, verb: &str, words: &[&str]| -> Vec<String> {
        let found = run.state.groups[&group()].contradictions(&super::intent(verb, words).0);
        found.iter().map(|found| super::readable(&found.to_string())).collect()
    };
    let pin = crate::intent::IntentId::Pin(super::partition("2"));
    let found = run.state.groups[&group()].contradictions(&pin);
    assert_eq!(found.len(), 1, "{found:?}");
    run.line("drain r6 bob");
    run.line("pause r7 0");
    assert_eq!(
        contradictions(&run, "drain", &["bob"]),
        ["the pin of 1 yields to the drain of bob", "the pin of 2 yields to the drain of bob"]
    );
    assert_eq!(contradictions(&run, "pause", &["0"]), ["the pin of 0 yields to the pause of 0"]);
}

#[test]
fn intents_end_with_what_they_name() {
    let mut run = Run::default();
    for line in [
        "join ann sees t=1",
        "cordon r1 ann",
        "cap r2 ann at 1",
        "freeze r3 0",
        "pause r4 topic t",
        "leave ann",
    ] {
        assert!(!run.line(line).contains("no: "), "{line}");
    }
    assert_eq!(run.state.groups[&group()].intents.len(), 2);
    run.line("delete-topic r5 t");
    assert!(run.state.groups[&group()].intents.is_empty());
}

#[test]
fn paused_lock_is_granted_to_nobody() {
    let mut run = Run::default();
    run.line("join ann wants lock sees lock=1");
    assert_eq!(
        run.line("pause r1 lock/0"),
        "pause of lock/0; group epoch 2; r1 logged; lock/0 is for nobody; lock/0 asked back from ann; epoch 2 moves [lock/0 ann>-]"
    );
}

/// Its owner gave it up while it was paused, and no plan has come between.
#[test]
fn partition_that_is_resumed_before_the_next_plan_has_its_owner_again() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        pause r1 0 -> pause of 0; group epoch 2; r1 logged; epoch 2 moves [0 ann>-]
        release ann 0@e1 lost -> 0 e1 of ann free: released
        go-on r2 0 -> end of the pause of 0; group epoch 3; r2 logged; 0 to ann at e2; epoch 3 moves []
        ",
    );
}

#[test]
fn late_target_breaks_no_intent_that_came_after_its_plan() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann 2=ann -> target for 1; 0 to ann at e1; 1 to ann at e2; 2 to ann at e3
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        join cat -> cat joined; group epoch 3; member epoch 4, ttl 10000
        freeze r1 0 -> freeze of 0; group epoch 4; r1 logged; epoch 4 moves []
        move r2 1 cat -> 1 pinned to cat; 1 is for cat; group epoch 5; r2 logged; 1 asked back from ann; epoch 5 moves [1 ann>cat]
        pause r3 2 -> pause of 2; group epoch 6; r3 logged; epoch 6 moves [2 ann>-]
        lines-for 3 0=bob 1=bob -> target for 3; 2 asked back from ann
        ",
    );
}

#[test]
fn fence_has_every_partition_registered_by_a_grant_of_its_own_and_holds_until_it_is_lifted() {
    check(
        "
        join ann cap 1 sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        pause r1 1 -> pause of 1; group epoch 2; r1 logged; epoch 2 moves []
        fence r2 for 5000 -> no: only `tenure unfence` ends a fence: omit the duration
        fence r3 -> fence of all partitions; 0 asked back from ann; group epoch 3; r3 logged; epoch 3 moves [0 ann>-]
        fence r4 -> no: nothing to do: the fence of all partitions already exists
        release ann 0@e1 registered -> 0 e1 of ann free: released; 0 to ann at e2
        target 0=ann 1=ann -> target for 3; 1 to ann at e3
        release ann 0@e2 registered -> 0 e2 of ann free: released
        release ann 1@e3 acquire-failed -> 1 e3 of ann free: released; 1 backs off: sink is away; group epoch 4
        target 0=ann 1=ann -> target for 4
        pass 5000 -> 1 has backed off; group epoch 5; 1 to ann at e4
        release ann 1@e4 registered -> 1 e4 of ann free: released
        fence r7 -> fence of all partitions; group epoch 6; r7 logged; 0 to ann at e5; 1 to ann at e6; epoch 6 moves []
        release ann 0@e5 registered -> 0 e5 of ann free: released
        release ann 1@e6 registered -> 1 e6 of ann free: released
        sees ann t=3 -> t has 3; group epoch 7
        target 0=ann 1=ann 2=ann -> target for 7; 2 to ann at e7
        leave ann -> 2 e7 of ann free: left; ann left; group epoch 8
        due -> plan for 8
        delete-group r5 -> no: group g is fenced, and deleting it would remove the fence: run `tenure unfence g` first
        unfence r6 -> end of the fence of all partitions; group epoch 9; r6 logged; epoch 9 moves []
        due -> plan for 9; retention of the group within 604800000ms
        join bob -> bob joined; group epoch 10; member epoch 22, ttl 10000
        target 0=bob 2=bob -> target for 10; 0 to bob at e8; 2 to bob at e9
        ",
    );
}

#[test]
fn fence_reaches_owners_of_an_earlier_life_of_a_topic_and_takes_locks_from_their_holders() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        sees ann t#2=1 -> t has 1; group epoch 2
        target t#2/0=ann -> target for 2; t#2/0 to ann at e2; 0 asked back from ann
        release ann 0@e1 -> 0 e1 of ann free: released
        join bob wants lock sees lock=1 -> bob joined; lock has 1; group epoch 3; lock/0 is for bob; target holds for 3; lock/0 to bob at e3; member epoch 6, ttl 10000
        fence r1 -> fence of all partitions; lock/0 asked back from bob; t#2/0 asked back from ann; group epoch 4; r1 logged; epoch 4 moves [lock/0 bob>-, t#2/0 ann>-]
        target t#2/0=ann 0=ann -> target for 4; 0 to ann at e4
        release ann 0@e4 registered -> 0 e4 of ann free: released
        release bob lock/0@e3 -> lock/0 e3 of bob free: released
        join cat wants lock -> cat joined; group epoch 5; target holds for 5; member epoch 11, ttl 10000
        unfence r2 -> end of the fence of all partitions; group epoch 6; r2 logged; epoch 6 moves []
        ",
    );
}

/// A group in which ann, who had both partitions, is lost, and the next plan is `target`.
fn after_ann(settings: &str, target: &str) -> Run {
    let mut run = Run::default();
    let change = format!("settings r1 {settings}");
    for line in [
        change.as_str(),
        "join ann sees t=2",
        "target 0=ann 1=ann",
        "join bob",
        "join cid",
        "expire ann",
        target,
    ] {
        let answer = run.line(line);
        assert!(!answer.contains("no: "), "{line}: {answer}");
    }
    run
}

#[test]
fn partition_with_which_one_owner_after_the_other_is_lost_is_paused_for_a_while() {
    let mut run = after_ann("quarantine_owners=2 quarantine_ms=5000", "target 0=bob 1=cid");
    let answer = run.line("expire bob");
    assert!(answer.contains("; pause of 0; bob expired"), "{answer}");
    let answer = run.line("target 0=cid 1=cid");
    assert!(answer.contains("no: partition 0 has no owner because of the pause of 0"), "{answer}");
    assert_eq!(run.line("target 1=cid"), "target for 5");
    let answer = run.line("pass 5000");
    assert!(answer.starts_with("end of the pause of 0"), "{answer}");
    let answer = run.line("target 0=cid 1=cid");
    assert!(answer.contains("; 0 to cid at"), "{answer}");
}

#[test]
fn nothing_is_paused_by_itself_where_it_is_no_partition_that_ends_the_owners() {
    for (settings, target) in [
        // All partitions have lost as many.
        ("quarantine_owners=2", "target 0=bob 1=bob"),
        ("quarantine_owners=3", "target 0=bob 1=cid"),
        ("quarantine_owners=0", "target 0=bob 1=cid"),
        // Entries are a second apart.
        ("quarantine_owners=2 quarantine_window_ms=3000", "target 0=bob 1=cid"),
    ] {
        let answer = after_ann(settings, target).line("expire bob");
        assert!(
            answer.contains("bob expired") && !answer.contains("pause"),
            "{settings}: {answer}"
        );
    }
}

#[test]
fn drain_is_unmatched_until_a_member_has_had_its_label() {
    let is_unmatched = |run: &Run| !run.state.groups[&group()].unmatched_drains.is_empty();
    let start = "join ann sees t=1; drain r1 label host=h1";
    assert!(!is_unmatched(&Run::at_level(2, start)));

    for (script, expected) in [
        ("join bob label host=h2", true),
        ("join bob label host=h1; leave bob", false),
        ("undrain r2 label host=h1", false),
    ] {
        assert_eq!(
            is_unmatched(&Run::at_level(3, &format!("{start}; {script}"))),
            expected,
            "{script}"
        );
    }
}
