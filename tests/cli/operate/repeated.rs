//! Requests that are sent again under the same name, as after an answer that was lost.

use std::time::Duration;

use serde_json::Value;
use tenure_harness::wait::happens;
use tenure_sdk::consumer::{Backoff, ErrorPolicy, Then};

use crate::operate::group::OperatedGroup;

/// What a command answers; not the place in the log, which each question has of its own.
fn answer(operated: &OperatedGroup, name: &str, words: &[&str]) -> Value {
    let more = ["--request-id", name, "--reason", "bad price", "--output", "json"];
    let output = operated.tenure(&[words, &more, &["--timeout-ms", "60000"]].concat());
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {error}");
    let mut answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    answer.as_object_mut().unwrap().remove("index");
    answer
}

fn until_parked(operated: &OperatedGroup) {
    let problem = || operated.described()["partitions"][0]["diagnosis"]["problem"].clone();
    assert!(happens(|| problem() == "parked"), "{:#}", operated.described());
}

/// What these commands do follows from how the group is, and they change that.
#[test]
fn repeated_request_answers_as_the_first_time_whatever_it_has_changed() {
    // One partition of a source that knows no ids would pass for a named resource.
    let operated = OperatedGroup::new("repeated-requests", 2);
    operated.append(5);
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
    operated.run(operated.consumer("ann").on_error(policy), |owned| async {
        let (mut input, mut offsets) = owned.split();
        while let Some(record) = input.next_record().await {
            if record.offset.get() == 2 {
                return Err("price is no number".into());
            }
            offsets.done(&record);
        }
        Ok(())
    });
    until_parked(&operated);
    let group = operated.fault;
    let requests: [(&str, &[&str]); 5] = [
        ("skip", &["offsets", "skip", group, "orders/0"]),
        ("replay", &["replay", group, "--member", "ann"]),
        ("undo", &["offsets", "undo", group]),
        ("pause", &["pause", group]),
        ("resume", &["resume", group]),
    ];
    for (name, words) in requests {
        let [first, second] = [(); 2].map(|()| answer(&operated, name, words));
        assert_eq!(first, second, "{name}");
        println!("{name}: {first}");
    }
}
