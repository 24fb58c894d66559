//! Topics that come and go under patterns.

use std::collections::BTreeSet;

use super::*;
use crate::command::{PatternId, PatternReport};

/// `matches NAME [1:t=2] [1:] [+t] [-t]`: pattern 1 matches t or nothing, t appeared, t is deleted. Pattern 0 has no ID.
pub(super) fn matches(name: &str, words: &[&str]) -> ReportTopics {
    let marked = |mark| -> BTreeSet<_> {
        words.iter().filter_map(|word| word.strip_prefix(mark)).map(topic).collect()
    };
    let mut topics = Vec::new();
    let mut patterns = Vec::new();
    for (id, matched) in words.iter().filter_map(|word| word.split_once(':')) {
        let found = Vec::from_iter(matched.split_terminator(',').map(report));
        patterns.push(PatternReport {
            id: (id != "0").then(|| PatternId(id.parse().unwrap())),
            topics: found.iter().map(|one| one.topic.clone()).collect(),
            appeared: marked('+'),
        });
        topics.extend(found);
    }
    ReportTopics { group: group(), member: member(name), topics, patterns, deleted: marked('-') }
}

fn state(run: &Run) -> &crate::state::Group {
    &run.state.groups[&group()]
}

fn starts_at_earliest(run: &Run, partitions: [&str; 2]) -> [bool; 2] {
    partitions.map(|at| state(run).starts_at_earliest(partition(at)))
}

#[test]
fn new_topic_starts_at_earliest_only_under_a_pattern_with_which_the_group_has_run() {
    for (earlier, later, expected) in [
        ("1:t=2", "1:t=2,u=2", true),
        ("1: 2:t=2", "1:u=2 3:t=2", true),
        ("1:t=2", "2:t=2,u=2", false),
        ("1:t=2", "1:t=2 2:u=2", false),
        ("0:t=2", "0:t=2,u=2", false),
        ("0:t=2", "0:t=2,u=2 +u", true),
        ("1:t=2,u=2", "1:t=2,u=2", false),
        ("2:t=2,u=2", "1:t=2,u=2 +u", true),
    ] {
        let mut run = Run::at_level(5, &format!("join ann; matches ann {earlier}; leave ann"));
        run.lines(&format!("join bob wants t,u; matches bob {later}"));

        assert_eq!(starts_at_earliest(&run, ["0", "u/0"]), [false, expected], "{earlier} {later}");
    }
}

#[test]
fn topic_that_exceeded_a_limit_in_the_first_report_follows_the_reset_policy() {
    let mut run = Run::at_level(5, "join ann wants t,u");
    run.state.settings.group_partitions_max = 3;
    run.line("matches ann 1:t=2,u=2");
    assert_eq!(state(&run).partitions.len(), 2);

    run.state.settings.group_partitions_max = 4;
    run.lines("matches ann 1:t=2,u=2");
    assert_eq!(starts_at_earliest(&run, ["0", "u/0"]), [false, false]);
}

#[test]
fn deletion_applies_once_no_member_subscribes_and_keeps_the_offsets() {
    let mut run = Run::at_level(5, "join ann; matches ann 1:t=2; target 0=ann");
    run.lines("commit ann 0@e1#1:42; join bob wants nothing; matches bob 1: -t");
    assert_eq!(state(&run).deleted_count(), 0);

    run.lines("leave ann; matches bob 1: -t");
    assert_eq!(state(&run).deleted_count(), 2);

    run.lines("join bob; matches bob 1:t=2; target 0=bob");
    assert_eq!(state(&run).deleted_count(), 0);
    assert_eq!(run.line("verify bob 0 e2"), "owner");
    let committed = run.state.committed(&group(), partition("0")).unwrap().unwrap();
    assert_eq!(committed.next_offset.get(), 42);
}

#[test]
fn deleted_topic_is_removed_after_the_retention_and_its_successor_starts_at_earliest() {
    let mut run = Run::at_level(5, "join ann wants t,u; matches ann 1:t=2,u=2");
    run.lines("join ann wants nothing; matches ann 1: -t -u");
    run.lines("join ann wants u; matches ann 1:u#2=1");
    assert!(state(&run).starts_at_earliest(partition("u#2/0")));

    let retention_ms = run.state.settings.group_retention_ms;
    run.lines(&format!("pass {}; matches ann 1:u#2=1", retention_ms - 1));
    assert!(state(&run).topics.contains_key(&life("t").1));

    run.lines("pass 1; matches ann 1:u#2=1");
    assert!(!state(&run).topics.contains_key(&life("t").1));
}

#[test]
fn patterns_and_empty_subscriptions_need_level_5() {
    let mut run = Run::at_level(4, "join ann");

    assert!(run.line("matches ann 1:t=2").contains("requires feature level 5"));
    assert!(run.line("join bob wants nothing").contains("requires feature level 5"));
}
