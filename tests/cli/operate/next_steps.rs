//! The commands that `tenure why` prints can be pasted into a shell, and do what they say.

use std::time::Duration;

use tenure_harness::wait::happens;
use tenure_sdk::consumer::{Backoff, ErrorPolicy, Then};

use crate::operate::scene::{Scene, read_on};

const NAME: &str = "app.kubernetes.io/team";
const VALUE: &str = "data platform's $(echo expanded); \"$HOME\" *";

/// Waits until `why` suggests `verb`, and pastes that command.
#[track_caller]
fn follow(scene: &Scene, subject: &str, verb: &str, prints: &str) {
    let mut command = None;
    happens(|| {
        command = scene
            .next_commands(subject)
            .into_iter()
            .find(|command| command.starts_with(&format!("tenure {verb} ")));
        command.is_some()
    });
    let Some(command) = command else { panic!("no {verb} is suggested: {:#}", scene.described()) };
    scene.expect(&format!("{command} --timeout-ms 60s"), 0, &[prints]);
}

#[test]
fn intents_on_a_label_with_shell_syntax_are_lifted_by_the_printed_commands() {
    let scene = Scene::new("pasted-labels", 2);
    scene.run(scene.consumer("ann").label(NAME.parse().unwrap(), VALUE), read_on);
    scene.until_runs("ann", 2);

    let label = format!("{NAME}={VALUE}");
    for (kind, more, subject) in
        [("drain", &[][..], ""), ("cordon", &[], "ann"), ("cap", &["--most", "1"], "")]
    {
        scene.operate(kind, &[&["--label", &label], more].concat());
        follow(
            &scene,
            subject,
            &format!("un{kind}"),
            &format!("the {kind} of label {label} is removed"),
        );

        assert_eq!(scene.described()["intents"], serde_json::json!([]));
        scene.until_runs("ann", 2);
    }
}

#[test]
fn stopped_partitions_run_again_after_the_printed_commands() {
    let scene = Scene::new("pasted-partitions", 2);
    scene.member("ann");
    scene.until_runs("ann", 2);

    scene.operate("pause", &["orders/0"]);
    scene.until_runs("ann", 1);
    scene.expect("tenure offsets reset $G orders/0 --to latest -r test", 0, &["they are paused"]);
    follow(&scene, "orders/0", "offsets undo", "reset cancelled");
    follow(&scene, "orders/0", "resume", "orders/0 is resumed");
    scene.until_runs("ann", 2);

    scene.expect("tenure fence $G --wait 1m -r test", 1, &["no sink"]);
    assert!(!scene.expect("tenure why $G", 0, &["fenced"]).contains("nothing is wrong"));
    follow(&scene, "", "unfence", "is unfenced");
    scene.until_runs("ann", 2);

    scene.operate("freeze", &[]);
    scene.member("bob");
    follow(&scene, "bob", "unfreeze", "is unfrozen");
    scene.until_runs("bob", 1);
}

#[test]
fn printed_skip_command_skips_exactly_the_bad_record() {
    let scene = Scene::new("pasted-skip", 2);
    scene.append(5);
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
    scene.run(scene.consumer("ann").on_error(policy), |owned| async {
        let (mut input, mut offsets) = owned.split();
        while let Some(record) = input.next_record().await {
            if record.offset.get() == 2 {
                return Err("invalid price".into());
            }
            offsets.done(&record);
        }
        Ok(())
    });
    assert!(happens(|| scene.described()["diagnosis"]["problem"] == "parked"));

    follow(&scene, "orders/0", "offsets skip", "2 to 3  1 skipped");
    assert!(happens(|| scene.described()["partitions"][0]["committed"] == 5));
}
