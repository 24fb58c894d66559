//! Groups and topics that end, by command and by themselves.

use super::check;

#[test]
fn group_is_deleted_once_its_members_are_gone_and_epochs_go_on() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann 1=ann -> target for 1; 0 to ann at e1; 1 to ann at e2
        acquired ann 0 e1 -> 0 runs at ann
        commit ann 0@e1#1:42 -> 0 = 42
        delete-group r1 -> no: group g has 1 members, ann among them: stop them first
        expire ann -> 0 e1 of ann free: expired; 1 e2 of ann free: expired; ann expired; group epoch 2
        delete-group r1 -> group g removed; r1 logged; epoch 2 moves []
        delete-group r1 -> epoch 2 moves []
        delete-group r2 -> no: group g does not exist: list the groups, or join it first
        commit ann 0@e1#2:43 -> no: group g does not exist: list the groups, or join it first
        join ann rejoin 1 sees t=2 -> no: membership of ann in group g has ended: join under a new member id
        join bob sees t=2 -> group g created; bob joined; t has 2; group epoch 1; member epoch 12, ttl 10000
        commit ann 0@e1#3:44 -> no: partition 0 is not owned by ann: wait for a grant
        target 0=bob -> target for 1; 0 to bob at e3
        commit ann 0@e1#4:45 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        verify ann 0 e1 -> no: partition 0 is fenced: given e1, current is e3: stop writing to it
        ",
    );
}

#[test]
fn topic_is_deleted_with_its_offsets_once_no_member_wants_it() {
    check(
        "
        join ann wants t,u sees t=1 sees u=2 -> group g created; ann joined; u has 2; t has 1; group epoch 1; member epoch 1, ttl 10000
        delete-topic r1 u -> no: member ann of group g subscribes to topic u: stop it first
        delete-topic r1 v -> no: topic v is not known to group g: `tenure describe g` lists its topics
        join bob wants t -> bob joined; group epoch 2; member epoch 4, ttl 10000
        leave ann -> ann left; group epoch 3
        delete-topic r1 u -> u removed; group epoch 4; r1 logged; epoch 4 moves []
        delete-topic r1 u -> epoch 4 moves []
        target 0=bob -> target for 4; 0 to bob at e1
        target u/0=bob -> no: partition u/0 is not known to group g: a member that reads its topic reports it
        ",
    );
}

#[test]
fn partitions_of_earlier_lives_go_while_the_topic_is_in_use() {
    check(
        "
        join ann sees t=2 -> group g created; ann joined; t has 2; group epoch 1; member epoch 1, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        acquired ann 0 e1 -> 0 runs at ann
        commit ann 0@e1#1:42 -> 0 = 42
        sees ann t#2=1 -> t has 1; group epoch 2
        delete-topic r1 t -> no: member ann of group g subscribes to topic t: stop it first
        target t#2/0=ann -> target for 2; t#2/0 to ann at e2; 0 asked back from ann
        release ann 0@e1 -> 0 e1 of ann free: released
        delete-topic r1 t -> partitions of t removed; group epoch 3; r1 logged; epoch 3 moves []
        delete-topic r2 t -> no: member ann of group g subscribes to topic t: stop it first
        sees ann t=2 -> ok
        verify ann t#2/0 e2 -> owner
        ",
    );
}

#[test]
fn group_without_members_ends_after_its_retention_and_not_before() {
    check(
        "
        settings s1 group_retention_ms=4000000 -> settings changed; s1 logged; epoch 0 moves []
        join ann sees t=1 -> group g created; ann joined; t has 1; group epoch 1; member epoch 2, ttl 10000
        target 0=ann -> target for 1; 0 to ann at e1
        release ann 0@e1 acquire-failed -> 0 e1 of ann free: released; 0 backs off: sink is away; group epoch 2
        leave ann -> ann left; group epoch 3
        target -> target for 3
        due -> back off 0 within 1000ms; retention of the group within 4000000ms
        pass 4000 -> 0 has backed off; group epoch 4
        join bob -> bob joined; group epoch 5; member epoch 8, ttl 10000
        target 0=bob -> target for 5; 0 to bob at e2
        acquired bob 0 e2 -> 0 runs at bob
        pass 60000 -> ok
        leave bob -> 0 e2 of bob free: left; bob left; group epoch 6
        pass 3999999 -> ok
        pass 1 -> group g removed
        due -> nothing
        ",
    );
}
