//! Which ID of a topic a group reads. The comparisons with level 1 show what the rule prevents.

use super::*;

fn live(run: &Run) -> Vec<TopicId> {
    let topics = run.state.groups[&group()].topics.iter();
    topics.filter(|(_, topic)| topic.frozen_by.is_none()).map(|(id, _)| *id).collect()
}

#[test]
fn one_stale_report_does_not_retire_the_live_topic() {
    let script = "join ann sees t=2; join bob sees t#2=2; sees bob t#2=2";
    assert_eq!(live(&Run::at_level(1, script)), [life("t#2").1]);

    let mut run = Run::at_level(2, script);
    assert_eq!(live(&run), [life("t").1]);
    assert_eq!(run.line("sees bob t=2"), "bob agrees on t");
}

#[test]
fn recreated_topic_is_read_once_all_members_report_it() {
    let run = Run::at_level(2, "join ann sees t=2; join bob sees t#2=2; sees ann t#2=2");
    assert_eq!(live(&run), [life("t#2").1]);
    assert!(run.state.members().all(|(_, member)| member.disputed_topics.is_empty()));
}

#[test]
fn retired_id_that_members_keep_reporting_is_read_with_its_offsets() {
    let mut run =
        Run::at_level(2, "join ann sees t=2; target 0=ann; commit ann 0@e1#1:42; leave ann");
    run.lines("join bob sees t#2=2; leave bob; join cat sees t=2; target 0=cat");

    assert_eq!(live(&run), [life("t").1]);
    assert_eq!(run.line("verify cat 0 e2"), "owner");
    let committed = run.state.committed(&group(), partition("0")).unwrap().unwrap();
    assert_eq!(committed.next_offset.get(), 42);
}

#[test]
fn brokers_that_start_or_stop_reporting_ids_make_no_new_topic() {
    for (first, second) in [("t#derived", "t"), ("t", "t#derived")] {
        let script = format!("join ann sees {first}=2; sees ann {second}=3; sees ann {second}=3");
        assert_eq!(live(&Run::at_level(1, &script)), [life(second).1]);

        let mut run = Run::at_level(2, &script);
        assert_eq!(live(&run), [life(first).1]);
        assert_eq!(run.state.groups[&group()].partitions.len(), 3);

        run.lines("sees ann t#2=3");
        assert_eq!(live(&run), [life("t#2").1], "a later recreation is detected");
    }
}
