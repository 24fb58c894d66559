//! The commands that `tenure why` prints can be pasted into a shell, and do what they say.

use std::time::Duration;

use tenure_harness::wait::happens;
use tenure_sdk::consumer::{Backoff, ErrorPolicy, Then};

use crate::operate::group::{OperatedGroup, read_on};

const NAME: &str = "app.kubernetes.io/team";
const VALUE: &str = "data platform's $(echo expanded); \"$HOME\" *";

/// Waits until `why` suggests `verb`, and pastes that command.
#[track_caller]
fn follow(operated: &OperatedGroup, subject: &str, verb: &str, prints: &str) {
    let mut command = None;
    happens(|| {
        command = operated
            .next_commands(subject)
            .into_iter()
            .find(|command| command.starts_with(&format!("tenure {verb} ")));
        command.is_some()
    });
    let Some(command) = command else {
        panic!("no {verb} is suggested: {:#}", operated.described())
    };
    operated.expect(&format!("{command} --timeout-ms 60s"), 0, &[prints]);
}

#[test]
fn intents_on_a_label_with_shell_syntax_are_lifted_by_the_printed_commands() {
    let operated = OperatedGroup::new("pasted-labels", 2);
    operated.run(operated.consumer("ann").label(NAME.parse().unwrap(), VALUE), read_on);
    operated.until_runs("ann", 2);

    let label = format!("{NAME}={VALUE}");
    for (kind, more, subject) in
        [("drain", &[][..], ""), ("cordon", &[], "ann"), ("cap", &["--most", "1"], "")]
    {
        operated.operate(kind, &[&["--label", &label], more].concat());
        follow(
            &operated,
            subject,
            &format!("un{kind}"),
            &format!("the {kind} of label {label} is removed"),
        );

        assert_eq!(operated.described()["intents"], serde_json::json!([]));
        operated.until_runs("ann", 2);
    }
}

#[test]
fn stopped_partitions_run_again_after_the_printed_commands() {
    let operated = OperatedGroup::new("pasted-partitions", 2);
    operated.member("ann");
    operated.until_runs("ann", 2);

    operated.operate("pause", &["orders/0"]);
    operated.until_runs("ann", 1);
    operated.expect(
        "tenure offsets reset $G orders/0 --to latest -r test",
        0,
        &["they are paused"],
    );
    follow(&operated, "orders/0", "offsets undo", "reset cancelled");
    follow(&operated, "orders/0", "resume", "orders/0 is resumed");
    operated.until_runs("ann", 2);

    operated.expect("tenure fence $G --wait 1m -r test", 1, &["no sink"]);
    assert!(!operated.expect("tenure why $G", 0, &["fenced"]).contains("nothing is wrong"));
    follow(&operated, "", "unfence", "is unfenced");
    operated.until_runs("ann", 2);

    operated.operate("freeze", &[]);
    operated.member("bob");
    follow(&operated, "bob", "unfreeze", "is unfrozen");
    operated.until_runs("bob", 1);
}

#[test]
fn printed_skip_command_skips_exactly_the_bad_record() {
    let operated = OperatedGroup::new("pasted-skip", 2);
    operated.append(5);
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
    operated.run(operated.consumer("ann").on_error(policy), |owned| async {
        let (mut input, mut offsets) = owned.split();
        while let Some(record) = input.next_record().await {
            if record.offset.get() == 2 {
                return Err("invalid price".into());
            }
            offsets.done(&record);
        }
        Ok(())
    });
    assert!(happens(|| operated.described()["diagnosis"]["problem"] == "parked"));

    follow(&operated, "orders/0", "offsets skip", "2 to 3  1 skipped");
    assert!(happens(|| operated.described()["partitions"][0]["committed"] == 5));
}
