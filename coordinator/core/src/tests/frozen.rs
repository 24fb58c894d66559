//! The reasons for halting a group are replicated state, so every release must word them alike.
//!
//! No command leads to a halt, which keeps these texts out of the transcripts.

use super::*;

#[test]
fn halt_reasons_keep_their_released_text() {
    let rewind = Event::OffsetCommitted {
        group: group(),
        member: member("ann"),
        commit: commit("0@e1#2:6"),
        rewind: None,
    };
    let heard = Event::MemberHeard { group: group(), member: member("eve") };
    let cases = [
        (granted("0", "bob", "e2"), "TOPIC/0 would be granted to bob while ann owns it"),
        (granted("1", "bob", "e1"), "TOPIC/1 would be granted at e1, which was given before"),
        (granted("1", "eve", "e2"), "an event names eve, who is no member"),
        (granted("9", "bob", "e2"), "an event names the unknown partition TOPIC/9"),
        (rewind, "the offset of TOPIC/0 would move back from 7 without a rewind"),
        (heard, "an event names eve, who is no member"),
    ];

    for (event, reason) in cases {
        let mut run = Run::default();
        for line in ["join ann sees t=2", "join bob", "target 0=ann", "commit ann 0@e1#1:7"] {
            run.line(line);
        }

        run.state.evolve(&event);

        let halt = run.state.groups[&group()].halt.as_ref().unwrap();
        assert_eq!(halt.what, reason.replace("TOPIC", &life("t").1.to_string()));
    }
}

fn granted(index: &str, to: &str, at: &str) -> Event {
    let (partition, member, epoch) = (partition(index), member(to), epoch(at));
    Event::PartitionGranted { group: group(), partition, member, epoch }
}
