//! Which records owners have handled, and what is found of them.

use tenure_model::limits::{GRANT_HISTORY_MAX, LABEL_SETS_MAX};
use tenure_model::{NextOffset, Timestamp};

use super::{Run, group, label, member, partition};
use crate::history::PastGrant;
use crate::records::{Handled, Records, Selection};
use crate::state::PartitionState;

fn run(script: &str) -> Run {
    let mut run = Run::default();
    go_on(&mut run, script);
    run
}

fn go_on(run: &mut Run, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let answer = run.line(line);
        assert!(!answer.starts_with("no: "), "{line} -> {answer}");
    }
}

/// Each grant of partition 0 with its records, and the version of its owner.
fn grants(run: &Run) -> String {
    let found = run.state.group(&group()).unwrap();
    let state = run.state.partition(&group(), partition("0")).unwrap();
    let text = |offset: Option<NextOffset>| offset.map_or("?".to_owned(), |at| at.to_string());
    let grants = state.grants().map(|grant| {
        let Records { first, next } = grant.records;
        let records = match first {
            None => "nothing".to_owned(),
            Some(first) => format!("{first}..{}", text(next)),
        };
        let labels = found.labels_of(&grant);
        let version = labels.and_then(|labels| labels.values().next()).map_or("?", String::as_str);
        format!("{} {version} {records}", grant.member)
    });
    grants.collect::<Vec<_>>().join(", ")
}

fn selection(version: &str) -> Selection {
    Selection { labels: [label(&format!("version={version}"))].into(), ..Selection::default() }
}

/// What is found in partition 0, which others say is read at `position`.
fn found(run: &Run, selection: &Selection, position: Option<u64>) -> Option<Handled> {
    let position = position.map(|position| NextOffset::new(position).unwrap());
    let found = run.state.group(&group()).unwrap();
    found.handled(selection, None, |_| position, |_| None).next().map(|(_, handled)| handled)
}

fn text(handled: Option<Handled>) -> String {
    let Some(Handled { first, count, by_others, others, left_out, known_from }) = handled else {
        return "nothing".to_owned();
    };
    let first = first.map_or("none".to_owned(), |first| first.to_string());
    let count = count.map_or("?".to_owned(), |count| count.to_string());
    let others: Vec<&str> = others.iter().map(|other| other.as_str()).collect();
    let known = known_from.map_or(String::new(), |from| format!(", known from {}", from.0));
    format!(
        "{count} from {first}, {by_others} by [{}], {left_out} left out{known}",
        others.join(" ")
    )
}

/// Three releases in a row. The coordinator keeps the offsets.
const RELEASES: &str = "
    join ann label version=1 sees t=1
    join bob label version=2
    join cat label version=3
    target 0=ann
    acquired ann 0 e1 from 0
    commit ann 0@e1#1:90
    move r1 0 bob
    release ann 0@e1:100
    acquired bob 0 e2 from 100
    commit bob 0@e2#1:250
    leave bob
    target 0=cat
    acquired cat 0 e3 from 250
    commit cat 0@e3#1:300
";

#[test]
fn grants_say_what_their_owners_have_handled_and_with_which_labels() {
    let run = run(RELEASES);
    assert_eq!(grants(&run), "ann 1 0..100, bob 2 100..250, cat 3 250..?");
}

#[test]
fn records_of_a_bad_release_are_found_with_what_others_have_handled_since() {
    let mut run = run(RELEASES);
    let bad = selection("2");
    assert_eq!(text(found(&run, &bad, None)), "150 from 100, 50 by [cat], 0 left out");
    assert_eq!(
        text(found(&run, &selection("1"), None)),
        "100 from 0, 200 by [cat bob], 0 left out"
    );
    assert_eq!(text(found(&run, &selection("4"), None)), "nothing");
    let of_bob = Selection { member: Some(member("bob")), ..Selection::default() };
    assert_eq!(text(found(&run, &of_bob, None)), "150 from 100, 50 by [cat], 0 left out");
    // Entry n is proposed at n seconds. Bob had the partition from 8 to 11.
    for (since, until, has_it) in [(0, 7, false), (0, 8, true), (11, 20, true), (12, 20, false)] {
        let (since, until) = (Timestamp(since * 1_000), Some(Timestamp(until * 1_000)));
        let selection = Selection { since, until, ..bad.clone() };
        assert_eq!(found(&run, &selection, None).is_some(), has_it, "{since:?} {until:?}");
    }
    // Once it is asked for, it comes anyway; and what has come again is nobody else's any more.
    run.line("reset r2 100 0");
    assert_eq!(text(found(&run, &bad, None)), "nothing");
    let steps = "
        release cat 0@e3
        found r2 cat 0@e4 300 100
        moved r2 cat 0@e4
        acquired cat 0 e4 from 100
        commit cat 0@e4#1:180
    ";
    go_on(&mut run, steps);
    assert_eq!(grants(&run), "ann 1 0..100, bob 2 100..250, cat 3 250..300, cat 3 100..?");
    assert_eq!(text(found(&run, &bad, None)), "nothing");
    assert_eq!(text(found(&run, &selection("3"), None)), "80 from 100, 0 by [], 0 left out");
}

#[test]
fn where_a_sink_keeps_the_offset_the_next_owner_says_how_far_the_last_one_came() {
    let mut run = run("
        join ann label version=1 home sink sinks pg sees t=1
        join bob label version=2 home sink sinks pg
        join cat label version=3 home sink sinks pg
        target 0=ann
        acquired ann 0 e1 from 7
        move r1 0 bob
        release ann 0@e1
    ");
    assert_eq!(grants(&run), "ann 1 7..?, bob 2 nothing");
    assert_eq!(text(found(&run, &selection("1"), None)), "? from 7, 0 by [], 0 left out");
    // Bob never acquires it.
    go_on(&mut run, "expire bob\n target 0=cat\n acquired cat 0 e3 from 50");
    assert_eq!(grants(&run), "ann 1 7..50, bob 2 nothing, cat 3 50..?");
    assert_eq!(text(found(&run, &selection("1"), None)), "43 from 7, 0 by [], 0 left out");
    assert_eq!(text(found(&run, &selection("1"), Some(70))), "43 from 7, 20 by [cat], 0 left out");
    assert_eq!(text(found(&run, &selection("2"), None)), "nothing");
}

#[test]
fn reset_in_between_does_not_shorten_what_was_handled_before_it() {
    let mut run = run("
        join ann label version=1 home sink sinks pg sees t=1
        join bob label version=2 home sink sinks pg
        target 0=ann
        acquired ann 0 e1 from 0
        reset r1 20 0
        release ann 0@e1
        found r1 ann 0@e2 90 20
    ");
    assert_eq!(grants(&run), "ann 1 0..90, ann 1 nothing");
    // Whoever finds the home moved half-way says nothing new of it.
    go_on(
        &mut run,
        "
        expire ann
        target 0=bob
        moved r1 bob 0@e3
        acquired bob 0 e3 from 20
        ",
    );
    assert_eq!(grants(&run), "ann 1 0..90, ann 1 nothing, bob 2 20..?");
    // Bob has handled 20 to 39 once more. The rest comes to him anyway.
    assert_eq!(text(found(&run, &selection("1"), Some(40))), "20 from 0, 20 by [bob], 0 left out");
}

#[test]
fn records_that_an_operator_left_out_would_come_too() {
    let mut run = run(RELEASES);
    let steps = "
        reset r2 310 0
        release cat 0@e3
        found r2 cat 0@e4 300 310
        moved r2 cat 0@e4
        acquired cat 0 e4 from 310
        commit cat 0@e4#1:330
    ";
    go_on(&mut run, steps);
    assert_eq!(text(found(&run, &selection("2"), None)), "150 from 100, 70 by [cat], 10 left out");
}

#[test]
fn owner_that_rewinds_has_handled_all_between_its_lowest_and_its_highest_offset() {
    let mut run = run("
        join ann label version=1 sees t=1
        target 0=ann
        acquired ann 0 e1 from 50
        commit ann 0@e1#1:90
        rewind again ann 0@e1#2:10
        commit ann 0@e1#3:30
    ");
    assert_eq!(grants(&run), "ann 1 10..90");
    run.line("leave ann");
    assert_eq!(grants(&run), "ann 1 10..90");
}

#[test]
fn grant_that_only_registers_for_a_fence_handles_nothing() {
    let mut run = run("
        join ann label version=1 sees t=1
        target 0=ann
        acquired ann 0 e1 from 0
        commit ann 0@e1#1:40
        fence r1
        release ann 0@e1
        release ann 0@e2 registered
        unfence r2
    ");
    assert_eq!(grants(&run), "ann 1 0..40, ann 1 nothing, ann 1 nothing");
    go_on(&mut run, "acquired ann 0 e3 from 40");
    assert_eq!(grants(&run), "ann 1 0..40, ann 1 nothing, ann 1 40..?");
}

#[test]
fn static_member_that_returns_with_another_release_is_another_owner() {
    let run = run("
        join ann instance i1 label version=1 sees t=1
        target 0=ann
        acquired ann 0 e1 from 0
        commit ann 0@e1#1:40
        reserve 60000 ann
        join ann2 instance i1 label version=2
        acquired ann2 0 e2 from 40
        commit ann2 0@e2#1:50
    ");
    assert_eq!(grants(&run), "ann 1 0..40, ann2 2 40..?");
    assert_eq!(text(found(&run, &selection("1"), None)), "40 from 0, 10 by [ann2], 0 left out");
    assert_eq!(text(found(&run, &selection("2"), None)), "10 from 40, 0 by [], 0 left out");
}

#[test]
fn history_that_is_too_short_is_told_unless_nobody_can_have_had_the_labels_then() {
    let mut run = run("join ann label version=1 sees t=1\n target 0=ann");
    let handoffs = GRANT_HISTORY_MAX as u64 + 20;
    for at in 1..=handoffs {
        run.line(&format!("acquired ann 0 e{at} from {at}"));
        run.line(&format!("release ann 0@e{at}:{}", at + 1));
    }
    // What ended up to entry 42 is forgotten.
    let ann = selection("1");
    assert_eq!(text(found(&run, &ann, None)), "100 from 21, 0 by [], 0 left out, known from 42000");
    let later = Selection { since: Timestamp(42_000), ..ann };
    assert_eq!(text(found(&run, &later, None)), "100 from 21, 0 by [], 0 left out");
    run.line("join bob label version=2");
    assert_eq!(text(found(&run, &selection("2"), None)), "nothing");
}

#[test]
fn labels_are_kept_once_for_all_who_had_them_and_the_oldest_are_forgotten() {
    let mut run = run(RELEASES);
    let sets = |run: &Run| run.state.group(&group()).unwrap().label_sets.known.len();
    assert_eq!(sets(&run), 3);
    // Bad releases crash: its members are many, its labels few.
    for at in 0..LABEL_SETS_MAX {
        run.line(&format!("join crash{at} label version=4"));
        run.line(&format!("leave crash{at}"));
    }
    assert_eq!((sets(&run), grants(&run).contains("bob 2 100..250")), (4, true));
    for at in 0..LABEL_SETS_MAX {
        run.line(&format!("join pod{at} label pod={at}"));
        run.line(&format!("leave pod{at}"));
    }
    assert!(sets(&run) < LABEL_SETS_MAX, "{}", sets(&run));
    assert_eq!(grants(&run), "ann 1 0..100, bob ? 100..250, cat 3 250..?");
    // Its labels may have been these.
    assert_eq!(
        text(found(&run, &selection("2"), None)),
        "? from none, 0 by [], 0 left out, known from 11000"
    );
    let later = Selection { since: Timestamp(11_000), ..selection("2") };
    assert_eq!(text(found(&run, &later, None)), "nothing");
}

#[test]
fn what_comes_again_is_not_offered_before_its_owner_is_heard() {
    let mut run = run("
        join ann label version=1 home sink sinks pg sees t=1
        join bob label version=2 home sink sinks pg
        target 0=ann
        acquired ann 0 e1 from 0
        move r1 0 bob
        release ann 0@e1
        acquired bob 0 e2 from 90
        reset r2 0 0
        release bob 0@e2
        found r2 bob 0@e3 120 0
        moved r2 bob 0@e3
    ");
    assert_eq!(text(found(&run, &selection("1"), None)), "nothing");
    go_on(&mut run, "acquired bob 0 e3 from 0");
    assert_eq!(text(found(&run, &selection("1"), None)), "nothing");
}

#[test]
fn records_of_another_incarnation_do_not_end_where_this_one_goes_on() {
    let mut run = run("
        join ann label version=1 home sink sinks pg sees t=1
        target 0=ann
        acquired ann 0 e1 from 5
    ");
    let state = &mut run.state;
    let context = crate::Context {
        index: tenure_model::Index(100),
        time: state.time,
        proposed_at: Timestamp(100_000),
    };
    state.restore(context, tenure_model::Epoch::new(1_000).unwrap());
    run.line("pass 20000");
    go_on(
        &mut run,
        "
        join bob label version=2 home sink sinks pg
        target 0=bob
        acquired bob 0 e1000 from 70
        ",
    );
    assert_eq!(grants(&run), "ann 1 5..?, bob 2 70..?");
    assert_eq!(text(found(&run, &selection("1"), Some(80))), "? from 5, 10 by [bob], 0 left out");
    go_on(
        &mut run,
        "
        reset r9 5 0
        release bob 0@e1000
        found r9 bob 0@e1001 80 5
        moved r9 bob 0@e1001
        acquired bob 0 e1001 from 5
        ",
    );
    assert_eq!(text(found(&run, &selection("1"), Some(90))), "nothing");
}

/// There may be a million of both: see `GROUP_GRANT_HISTORY_MAX`.
#[test]
fn partitions_and_past_grants_take_little_room() {
    assert_eq!(size_of::<PastGrant>(), 80);
    assert_eq!(size_of::<PartitionState>(), 216);
}
