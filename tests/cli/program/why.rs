//! Why something does not run, and partitions by the names that people know.

use tenure_harness::wait::until;
use tenure_model::TopicName;
use tenure_sdk::testing::MemorySource;

use super::{Dev, member, owner, said};

#[test]
fn cause_and_next_step_are_said_of_group_partition_and_member() {
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    source.create_topic(&TopicName::new("orders").unwrap(), 2);
    let _ann = member(&runtime, &dev, "ann", &source);
    until("owner", || dev.json(&["groups"])["groups"][0]["unowned"] == 0);
    let why = |subject: &[&str]| said(&dev.run(&[&["why", "billing"], subject].concat()));
    until("partitions that run", || {
        why(&[]).starts_with("nothing is wrong with billing\nnext: nothing\n")
    });
    // The raft leader may not have heard its owner yet.
    until("a partition that runs", || {
        why(&["orders/0"]).starts_with("nothing is wrong with orders/0\n")
    });
    let text = why(&["orders/0"]);
    assert!(text.contains("epoch") && text.contains("ann"), "{text}");

    // It has the partition, and is to keep it.
    let keep = ["move", "billing", "orders/0", "--to", "ann", "--reason", "again"];
    dev.json(&keep);
    let refused = said(&dev.run(&keep));
    assert!(refused.contains("ann already owns orders/0"), "{refused}");

    let _bob = member(&runtime, &dev, "bob", &source);
    until("shares", || owner(&dev, 0) != owner(&dev, 1));
    let to = if owner(&dev, 0) == "ann" { "bob" } else { "ann" };
    dev.json(&["move", "billing", "orders/0", "--to", to, "--reason", "old host"]);
    until("move", || owner(&dev, 0) == to);
    let history = said(&dev.run(&["history", "billing", "orders/0"]));
    assert!(history.contains("revoked: move by ann: old host"), "{history}");

    for name in ["ann", "bob"] {
        dev.json(&["drain", "billing", name, "--reason", "old host"]);
    }
    until("drained members", || dev.json(&["groups"])["groups"][0]["unowned"] == 2);
    let text = why(&["orders/1"]);
    let mut lines = text.lines();
    let cause = "orders/1 has no owner: all members that read orders are drained by ann (old host)";
    assert_eq!(lines.next(), Some(cause), "{text}");
    let next = "next: start another, or `tenure undrain billing ann --reason TEXT`";
    assert_eq!(lines.next(), Some(next), "{text}");
    assert!(
        why(&["bob"]).starts_with("bob is drained: it gets no partitions\n"),
        "{}",
        why(&["bob"])
    );
    let partitions = said(&dev.run(&["partitions", "billing"]));
    assert!(partitions.contains("\n! orders/0"), "{partitions}");
    assert!(partitions.lines().all(|line| line.chars().count() <= 100), "{partitions}");
    let gone = dev.run(&["why", "billing", "eve"]);
    assert_eq!(gone.status.code(), Some(1), "{}", said(&gone));
    let yaml = said(&dev.run(&["why", "billing", "--output", "yaml"]));
    assert!(yaml.starts_with("---\n\"diagnosis\":\n  \"cause\": \"orders/0 has"), "{yaml}");
}

#[test]
fn problem_sets_the_exit_code_only_on_request() {
    let dev = Dev::start_patient();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    source.create_topic(&TopicName::new("orders").unwrap(), 2);
    let _ann = member(&runtime, &dev, "ann", &source);

    let run = |line: &str| dev.run(&Vec::from_iter(line.split(' ')));
    let all_exit_with = |code: i32| {
        for line in ["why billing orders/0", "why billing", "why"] {
            until(line, || run(&format!("{line} --exit-code")).status.code() == Some(code));
        }
    };
    all_exit_with(0);

    dev.json(&["drain", "billing", "ann", "--reason", "test"]);
    all_exit_with(4);
    assert!(run("why billing").status.success());
    assert_eq!(run("why missing --exit-code").status.code(), Some(1));

    let output = run("why billing --exit-code --output json");
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(4));
    assert_eq!(json["diagnosis"]["problem"], "all-drained");

    // A pause is intended.
    dev.json(&["pause", "billing", "--reason", "test"]);
    all_exit_with(0);
}
