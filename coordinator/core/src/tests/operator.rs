//! What operators ask for.

use tenure_model::Epoch;

use super::*;

#[test]
fn moved_partition_goes_at_once_and_stays_pinned() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        move r1 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 3; target holds for 3; r1 logged; 0 asked back from ann; epoch 3 moves [0 ann>bob]
        due -> drain 0 within 30000ms; acquire 1 within 30000ms
        release ann 0@e1:7 -> 0 = 7; 0 e1 of ann free: released; 0 to bob at e3
        move r2 0 bob -> no: nothing to do: bob already owns 0 and keeps it
        ",
    );
}

#[test]
fn move_while_a_plan_is_due_leaves_it_due() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        join bob -> bob joined; group epoch 2; member epoch 3, ttl 10000
        move r1 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 3; r1 logged; 0 asked back from ann; epoch 3 moves [0 ann>bob]
        due -> plan for 3; drain 0 within 30000ms
        ",
    );
}

#[test]
fn same_request_id_is_the_same_request_p02() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann -> target for 2; 0 to ann at e1
        move r1 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 3; target holds for 3; r1 logged; 0 asked back from ann; epoch 3 moves [0 ann>bob]
        release ann 0@e1 -> 0 e1 of ann free: released; 0 to bob at e2
        move r1 0 bob -> epoch 3 moves [0 ann>bob]
        drain r1 ann -> no: request id r1 was used for another request (move 0 to bob in group g): use a new ID
        drain r2 bob -> drain of bob; bob draining; group epoch 4; r2 logged; epoch 4 moves [0 bob>-]
        drain r2 bob -> epoch 4 moves [0 bob>-]
        drain r3 bob -> no: nothing to do: the drain of bob already exists
        undrain r4 bob -> end of the drain of bob; bob undrained; group epoch 5; r4 logged; epoch 5 moves []
        undrain r4 bob -> epoch 5 moves []
        undrain r5 bob -> no: nothing to do: there is no drain of bob under this name: `tenure describe g` shows all intents
        drain r2 bob -> epoch 4 moves [0 bob>-]
        floor r6 e100 -> floor e100; r6 logged; epoch 0 moves []
        rebalance r7 0=bob -> group epoch 6; target for 6; r7 logged; epoch 6 moves []
        rebalance r7 0=ann -> epoch 6 moves []
        ",
    );
}

#[test]
fn resumed_group_is_one_that_was_paused_as_a_whole_and_a_repetition_answers_the_same() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        pause r1 0 -> pause of 0; group epoch 2; r1 logged; epoch 2 moves []
        resume r2 -> no: nothing to do: group g is neither halted nor paused as a whole: `tenure describe g` shows what else is paused
        pause r3 all -> pause of all partitions; group epoch 3; r3 logged; epoch 3 moves []
        resume r4 -> end of the pause of all partitions; group epoch 4; r4 logged; epoch 4 moves []
        resume r4 -> epoch 4 moves []
        ",
    );
}

#[test]
fn request_id_of_another_request_is_refused_and_nothing_happens() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=ann -> target for 2; 0 to ann at e1; 1 to ann at e2
        move r1 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 3; target holds for 3; r1 logged; 0 asked back from ann; epoch 3 moves [0 ann>bob]
        move r1 1 bob -> no: request id r1 was used for another request (move 0 to bob in group g): use a new ID
        move r1 0 ann -> no: request id r1 was used for another request (move 0 to bob in group g): use a new ID
        rebalance r1 0=bob -> no: request id r1 was used for another request (move 0 to bob in group g): use a new ID
        drain r2 ann -> drain of ann; ann draining; group epoch 4; r2 logged; epoch 4 moves [0 ann>-, 1 ann>-]
        drain r2 bob -> no: request id r2 was used for another request (drain ann in group g): use a new ID
        undrain r2 ann -> no: request id r2 was used for another request (drain ann in group g): use a new ID
        floor r3 e1000 -> floor e1000; r3 logged; epoch 0 moves []
        floor r3 e5000 -> no: request id r3 was used for another request (raise-epoch-floor 1000): use a new ID
        floor r3 e1000 -> epoch 0 moves []
        settings r4 backoff_ms=700 -> settings changed; r4 logged; epoch 0 moves []
        settings r4 backoff_ms=800 -> no: request id r4 was used for another request (change-settings backoff_ms=700): use a new ID
        ",
    );
}

#[test]
fn move_to_a_member_that_cannot_take_it_is_refused_p04() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob wants u -> bob joined; group epoch 2; member epoch 2, ttl 10000
        join cat -> cat joined; group epoch 3; member epoch 3, ttl 10000
        join dan cap 1 -> dan joined; group epoch 4; member epoch 4, ttl 10000
        drain r1 cat -> drain of cat; cat draining; group epoch 5; r1 logged; epoch 5 moves []
        target 0=ann 1=dan -> target for 5; 0 to ann at e1; 1 to dan at e2
        move r2 0 bob -> no: member bob does not subscribe to topic t
        move r2 0 cat -> no: member cat is draining: undrain it, or name another
        move r2 0 eve -> no: member eve is not in group g: join first
        move r2 0 dan -> no: partitions of member dan: 2: the limit is 1
        move r2 9 ann -> no: partition 9 is not known to group g: a member that reads its topic reports it
        move r2 0 ann -> 0 pinned to ann; 0 is for ann; group epoch 6; target holds for 6; r2 logged; epoch 6 moves []
        drain r3 ann -> drain of ann; ann draining; group epoch 7; r3 logged; epoch 7 moves [0 ann>-]
        move r4 1 ann -> no: member ann is draining: undrain it, or name another
        ",
    );
}

#[test]
fn partition_moves_off_a_draining_member_p04() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann -> target for 2; 0 to ann at e1
        drain r1 ann -> drain of ann; ann draining; group epoch 3; r1 logged; epoch 3 moves [0 ann>-]
        move r2 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 4; r2 logged; 0 asked back from ann; epoch 4 moves [0 ann>bob]
        ",
    );
}

#[test]
fn drained_member_gets_nothing_and_keeps_until_the_plan_p03() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        drain r1 ann -> drain of ann; ann draining; group epoch 3; r1 logged; epoch 3 moves [0 ann>-]
        show ann -> version 3; 0 e1
        release ann 0@e1 lost -> 0 e1 of ann free: released
        target 0=bob 1=bob -> target for 3; 0 to bob at e3
        leave ann -> ann left; group epoch 4
        target 0=bob 1=bob -> target for 4
        drain r2 ann -> no: membership of ann in group g has ended: join under a new member id
        ",
    );
}

#[test]
fn drain_by_instance_or_label_holds_for_whoever_joins_until_it_is_lifted() {
    check(
        "
        join ann instance i1 sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob label rack=r1 -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        drain r1 instance i1 -> drain of instance i1; ann draining; group epoch 3; r1 logged; epoch 3 moves [0 ann>-]
        drain r2 label rack=r1 -> drain of label rack=r1; bob draining; group epoch 4; r2 logged; epoch 4 moves [1 bob>-]
        leave ann -> 0 e1 of ann free: left; ann left; group epoch 5
        join cat instance i1 label rack=r1 -> cat joined; cat draining; group epoch 6; member epoch 7, ttl 10000
        undrain r3 cat -> no: nothing to do: there is no drain of cat under this name: `tenure describe g` shows all intents
        undrain r4 instance i1 -> end of the drain of instance i1; group epoch 7; r4 logged; epoch 7 moves []
        undrain r5 label rack=r1 -> end of the drain of label rack=r1; bob undrained; cat undrained; group epoch 8; r5 logged; epoch 8 moves []
        ",
    );
}

#[test]
fn drain_for_a_limited_time_ends_by_itself() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        drain r1 ann for 5000 -> drain of ann; ann draining; group epoch 2; r1 logged; epoch 2 moves []
        pass 4999 -> ok
        pass 1 -> end of the drain of ann; ann undrained; group epoch 3
        ",
    );
}

#[test]
fn drain_and_the_place_of_an_absent_member_end_in_one_entry() {
    let mut run = Run::default();
    for line in [
        "join ann instance i1 sees t=1",
        "drain r1 instance i1 for 5000",
        "leave-for 5000 ann",
        "join bob",
    ] {
        run.line(line);
    }
    let answer = run.line("pass 10000");
    assert_eq!(answer, "ann expired; end of the drain of instance i1; group epoch 5");
    assert_eq!(run.state.groups[&super::group()].halt, None);
}

#[test]
fn evicted_member_loses_everything_at_once_and_is_refused_from_then_on() {
    check(
        "
        join ann ttl 3600000 sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 3600000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=bob -> target for 2; 0 to ann at e1; 1 to bob at e2
        evict r1 ann -> 0 e1 of ann free: evicted; ann expired; group epoch 3; r1 logged; epoch 3 moves [0 ann>-]
        evict r1 ann -> epoch 3 moves [0 ann>-]
        evict r2 ann -> no: membership of ann in group g has ended: join under a new member id
        evict r3 eve -> no: member eve is not in group g: join first
        target 0=bob 1=bob -> target for 3; 0 to bob at e3
        commit ann 0@e1#1:5 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        join ann -> no: membership of ann in group g has ended: join under a new member id
        ",
    );
}

#[test]
fn eviction_gives_up_the_place_of_an_absent_member() {
    let mut run = Run::default();
    for line in ["join ann instance i1 sees t=1", "target 0=ann", "leave-for 60000 ann"] {
        run.line(line);
    }
    let answer = run.line("evict r1 ann");
    assert_eq!(answer, "ann expired; group epoch 2; r1 logged; epoch 2 moves []");
}

#[test]
fn rebalance_lifts_pins_only_where_it_is_asked_to() {
    check(
        "
        join ann sees t=3 -> group g created; ann joined; t has 3; group epoch 1; member epoch 1, ttl 10000
        join bob -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target 0=ann 1=ann -> target for 2; 0 to ann at e1; 1 to ann at e2
        move r1 0 bob -> 0 pinned to bob; 0 is for bob; group epoch 3; target holds for 3; r1 logged; 0 asked back from ann; epoch 3 moves [0 ann>bob]
        rebalance r2 0=bob 1=ann 2=bob -> group epoch 4; target for 4; r2 logged; 2 to bob at e3; epoch 4 moves [2 ->bob]
        rebalance-unpinned r2 0=ann 1=bob 2=bob -> no: request id r2 was used for another request (rebalance in group g): use a new ID
        rebalance-unpinned r3 0=ann 1=bob 2=bob -> 0 not pinned any more; group epoch 5; target for 5; r3 logged; 1 asked back from ann; epoch 5 moves [1 ann>bob]
        due -> drain 0 within 30000ms; drain 1 within 30000ms; acquire 2 within 30000ms
        ",
    );
}

#[test]
fn pin_ends_with_its_member() {
    let mut run = Run::default();
    for line in ["join ann sees t=1", "join bob", "target 0=ann", "move r1 0 bob", "expire bob"] {
        run.line(line);
    }
    assert!(run.state.groups[&super::group()].intents.is_empty());
}

#[test]
fn floor_lifts_the_next_epoch_and_never_lowers_it() {
    check(
        "
        floor r1 e100 -> floor e100; r1 logged; epoch 0 moves []
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 2, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e101
        floor r2 e50 -> r2 logged; epoch 0 moves []
        floor r3 e11288577 -> no: floor is e11288577, and epochs up to 10240000 can have been given by now or were reported by a sink: give at most 11288576
        floor r4 e11288576 -> floor e11288576; r4 logged; epoch 0 moves []
        release ann 0@e101 lost -> 0 e101 of ann free: released; 0 to ann at e11288577
        ",
    );
}

#[test]
fn no_epoch_left_means_no_grant_and_no_panic() {
    let mut run = Run::default();
    let last = Epoch::MAX;
    run.state.epoch_counter = last - 1;
    run.line("join ann sees t=2");
    assert!(!run.state.epochs_exhausted());
    let answer = run.line("target 0=ann 1=ann");
    assert_eq!(answer, format!("target for 1; 0 to ann at e{last}"));
    assert!(run.state.epochs_exhausted());
    assert_eq!(run.state.epoch_counter, epoch(&last.to_string()).get());
    let answer = run.line(&format!("release ann 0@e{last} lost"));
    assert_eq!(answer, format!("0 e{last} of ann free: released"));
}

#[test]
fn request_id_belongs_to_its_group_from_level_5_and_no_refusal_names_another_group() {
    let fence = |run: &mut Run, group: &str| {
        let request = RequestId::new("release").unwrap();
        let operator = OperatorContext { request, reason: "test".into(), actor: "ann".into() };
        run.apply(&Command::FenceForgotten { operator, group: GroupId::new(group).unwrap() })
    };

    let mut run = Run::at_level(4, "join ann");
    fence(&mut run, "secret").result.unwrap();
    let refusal = fence(&mut run, "other").result.unwrap_err().to_string();
    assert!(refusal.contains("another request") && !refusal.contains("secret"), "{refusal}");

    run.state.level = tenure_model::FeatureLevel(5);
    assert!(!fence(&mut run, "other").events.is_empty());
    for group in ["secret", "other"] {
        let repeated = fence(&mut run, group);
        assert!(repeated.result.is_ok() && repeated.events.is_empty(), "{repeated:?}");
    }
}
