//! Topics that are read together.

use super::check;

#[test]
fn unit_is_granted_as_a_whole_once_all_of_it_is_planned_and_free() {
    check(
        "
        join ann wants t,u together t,u sees t=1 sees u=1 -> group g created; ann joined; u has 1; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1
        target u/0=ann 0=ann -> target for 1; u/0 to ann at e1; 0 to ann at e2
        join bob wants t,u together t,u -> bob joined; group epoch 2; member epoch 4, ttl 10000
        target u/0=bob 0=bob -> target for 2; u/0 asked back from ann; 0 asked back from ann
        release ann 0@e2 -> 0 e2 of ann free: released
        release ann u/0@e1 -> u/0 e1 of ann free: released; u/0 to bob at e3; 0 to bob at e4
        ",
    );
}

#[test]
fn full_member_gets_a_unit_once_it_has_room_for_all_of_it() {
    check(
        "
        join ann wants t,u together t,u cap 2 sees t=2 sees u=2 -> group g created; ann joined; u has 2; t has 2; group epoch 1; member epoch 1, ttl 10000
        join bob wants t,u together t,u -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target u/0=ann 0=ann -> target for 2; u/0 to ann at e1; 0 to ann at e2
        target u/0=bob u/1=ann 0=bob 1=ann -> target for 2; u/0 asked back from ann; 0 asked back from ann
        release ann 0@e2 -> 0 e2 of ann free: released
        release ann u/0@e1 -> u/0 e1 of ann free: released; u/0 to bob at e3; u/1 to ann at e4; 0 to bob at e5; 1 to ann at e6
        ",
    );
}

#[test]
fn operator_moves_a_unit_by_one_of_its_partitions_and_none_that_is_incomplete() {
    check(
        "
        join ann wants t,u together t,u sees t=1 sees u=2 -> group g created; ann joined; u has 2; t has 1; group epoch 1; member epoch 1, ttl 10000
        join bob wants t,u together t,u -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target u/0=ann 0=ann -> target for 2; u/0 to ann at e1; 0 to ann at e2
        move r1 0 bob -> 0 pinned to bob; u/0 is for bob; 0 is for bob; group epoch 3; target holds for 3; r1 logged; u/0 asked back from ann; 0 asked back from ann; epoch 3 moves [u/0 ann>bob, 0 ann>bob]
        move r2 u/1 bob -> no: not all co-partitioned topics have partition u/1: give them the same partition count
        ",
    );
}

#[test]
fn newest_member_decides_what_is_read_together_and_wants_all_of_it_or_nothing() {
    check(
        "
        join ann wants t,u -> group g created; ann joined; group epoch 1; member epoch 1, ttl 10000
        join bob wants t together t,u -> no: t is co-partitioned with u: subscribe to both, or to neither
        join bob wants t,u together t,u -> bob joined; [t, u] read together; group epoch 2; member epoch 3, ttl 10000
        join cec wants v together t,u -> cec joined; group epoch 3; member epoch 4, ttl 10000
        join dan wants t,u -> dan joined; weighed by Count; group epoch 4; member epoch 5, ttl 10000
        ",
    );
}

#[test]
fn unit_is_taken_from_its_owner_as_a_whole_once_the_next_one_has_prepared_for_all_of_it() {
    check(
        "
        join ann wants t,u together t,u sees t=1 sees u=1 -> group g created; ann joined; u has 1; t has 1; group epoch 1; member epoch 1, ttl 10000
        target u/0=ann 0=ann -> target for 1; u/0 to ann at e1; 0 to ann at e2
        acquired ann u/0 e1 -> u/0 runs at ann
        acquired ann 0 e2 -> 0 runs at ann
        join bob wants t,u together t,u prepares yes -> bob joined; group epoch 2; member epoch 5, ttl 10000
        target u/0=bob 0=bob -> target for 2; bob prepares for u/0; bob prepares for 0
        prepared bob 0 -> bob is ready for 0
        prepared bob u/0 -> bob is ready for u/0; u/0 asked back from ann; 0 asked back from ann
        release ann 0@e2 -> 0 e2 of ann free: released
        release ann u/0@e1 -> u/0 e1 of ann free: released; u/0 to bob at e3; 0 to bob at e4
        ",
    );
}

#[test]
fn pause_and_move_of_a_part_are_about_the_whole_unit() {
    check(
        "
        join ann wants t,u together t,u sees t=1 sees u=1 -> group g created; ann joined; u has 1; t has 1; group epoch 1; member epoch 1, ttl 10000
        join bob wants t,u together t,u -> bob joined; group epoch 2; member epoch 2, ttl 10000
        target u/0=ann 0=ann -> target for 2; u/0 to ann at e1; 0 to ann at e2
        pause r1 u/0 -> pause of u/0; group epoch 3; r1 logged; epoch 3 moves [u/0 ann>-, 0 ann>-]
        go-on r2 u/0 -> end of the pause of u/0; group epoch 4; r2 logged; epoch 4 moves []
        move r3 t/0 bob -> 0 pinned to bob; u/0 is for bob; 0 is for bob; group epoch 5; r3 logged; u/0 asked back from ann; 0 asked back from ann; epoch 5 moves [u/0 ann>bob, 0 ann>bob]
        move r4 u/0 ann -> 0 not pinned any more; u/0 pinned to ann; u/0 is for ann; 0 is for ann; group epoch 6; r4 logged; epoch 6 moves [u/0 ann>ann, 0 ann>ann]
        ",
    );
}

#[test]
fn paused_partition_that_a_fence_has_given_out_is_taken_back_when_it_is_lifted() {
    check(
        "
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        pause r1 0 -> pause of 0; group epoch 2; r1 logged; epoch 2 moves [0 ann>-]
        target -> target for 2; 0 asked back from ann
        release ann 0@e1 -> 0 e1 of ann free: released
        fence r2 -> fence of all partitions; group epoch 3; r2 logged; epoch 3 moves []
        target 0=ann -> target for 3; 0 to ann at e2
        unfence r3 -> end of the fence of all partitions; 0 asked back from ann; group epoch 4; r3 logged; epoch 4 moves []
        ",
    );
}
