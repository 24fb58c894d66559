//! What operators want to stay true: made, shown and lifted by commands.

use tenure_harness::wait::until;
use tenure_model::TopicName;
use tenure_sdk::testing::MemorySource;

use super::{Dev, member, owned, owner, said};

#[test]
fn operators_pause_cordon_cap_freeze_and_pin_and_hear_what_yields() {
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    let orders = TopicName::new("orders").unwrap();
    source.create_topic(&orders, 4);
    for index in 0..4 {
        source.append(&orders, index, "x").unwrap();
    }
    let _ann = member(&runtime, &dev, "ann", &source);
    let _bob = member(&runtime, &dev, "bob", &source);
    let group = || dev.json(&["groups"])["groups"][0].clone();
    let owned = |name: &str| owned(&dev, name);
    let why = |subject: &str| said(&dev.run(&["why", "billing", subject]));
    let ask = |words: &[&str]| dev.json(&[words, &["--reason", "bad data"]].concat());
    let refused = |words: &[&str]| {
        let output = dev.run(&[words, &["--reason", "bad data"]].concat());
        assert_eq!(output.status.code(), Some(1), "{}", said(&output));
        said(&output)
    };
    until("members", || dev.json(&["groups"])["groups"][0]["members"] == 2);
    until("shares of two", || (owned("ann"), owned("bob")) == (2, 2));
    until("offsets", || {
        let partitions = dev.json(&["partitions", "billing"]);
        partitions["partitions"].as_array().unwrap().iter().all(|found| found["committed"] == 1)
    });

    // What is paused has no owner, keeps its offset, and is no alarm.
    ask(&["pause", "billing", "orders/0"]);
    until("paused partition", || group()["paused"] == 1);
    assert_eq!(group()["unowned"], 0);
    let paused = dev.json(&["partitions", "billing"])["partitions"][0].clone();
    assert_eq!((&paused["state"], &paused["committed"]), (&"paused".into(), &1.into()));
    let text = why("orders/0");
    let cause = "orders/0 has no owner: it is paused by ann (bad data)\n\
                 next: `tenure resume billing orders/0 --reason TEXT`\n";
    assert!(text.starts_with(cause), "{text}");
    let table = said(&dev.run(&["groups"]));
    assert!(table.contains("PAUSED") && !table.contains('!'), "{table}");
    ask(&["resume", "billing", "orders/0"]);
    until("an owner again", || !owner(&dev, 0).is_empty());
    assert!(refused(&["resume", "billing", "orders/0"]).contains("NOTHING_TO_DO"));

    // A cordoned member gets no new partitions, a capped one no more than it may.
    until("shares of two again", || (owned("ann"), owned("bob")) == (2, 2));
    ask(&["cordon", "billing", "bob"]);
    ask(&["cap", "billing", "ann", "--most", "1"]);
    until("a partition without room", || group()["unowned"] == 1);
    let text = said(&dev.run(&["why", "billing"]));
    assert!(text.contains("or `tenure uncap billing ann --reason TEXT`"), "{text}");
    assert!(
        why("bob").starts_with("bob is cordoned by ann (bad data): it gets no new partitions\n")
    );
    assert_eq!((owned("ann"), owned("bob")), (1, 2));
    ask(&["uncordon", "billing", "bob"]);
    until("the rest at bob", || (owned("ann"), owned("bob")) == (1, 3));
    ask(&["uncap", "billing", "ann"]);
    until("shares of two at last", || (owned("ann"), owned("bob")) == (2, 2));

    // Wishes that contradict each other are refused, or the answer says which one yields.
    let index = (0..4).find(|index| owner(&dev, *index) == "ann").unwrap();
    let name = format!("orders/{index}");
    let to_bob = ["move", "billing", &name, "--to", "bob"];
    ask(&["freeze", "billing", &name]);
    assert!(refused(&to_bob).contains(&format!("{name} is frozen: unfreeze it first")));
    ask(&["unfreeze", "billing", &name]);
    ask(&to_bob);
    until("move", || owner(&dev, index) == "bob");
    let drain = ask(&["drain", "billing", "bob", "--dry-run"]);
    assert_eq!(drain["yields"][0], format!("the pin of {name} yields to the drain of bob"));
    ask(&["cordon", "billing", "--label", "rack=r1", "--for", "1h"]);
    let table = said(&dev.run(&["describe", "billing"]));
    assert!(table.contains("cordon  label rack=r1") && table.contains("ENDS IN"), "{table}");
    ask(&["unpin", "billing", &name]);
    assert!(refused(&["unpin", "billing", &name]).contains("NOTHING_TO_DO"));
    let intents = dev.json(&["describe", "billing"])["intents"].clone();
    assert_eq!(intents.as_array().unwrap().len(), 1, "{intents}");
}

#[test]
fn rebalance_says_why_it_moves_and_makes_as_many_moves_as_are_wanted() {
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    source.create_topic(&TopicName::new("orders").unwrap(), 4);
    let _ann = member(&runtime, &dev, "ann", &source);
    let _bob = member(&runtime, &dev, "bob", &source);
    let owned = |name: &str| owned(&dev, name);
    until("members", || dev.json(&["groups"])["groups"][0]["members"] == 2);
    until("shares of two", || (owned("ann"), owned("bob")) == (2, 2));
    let ask = |words: &[&str]| dev.json(&[words, &["--reason", "test"]].concat());
    let all: Vec<String> = (0..4).map(|index| format!("orders/{index}")).collect();
    for name in all.iter().filter(|name| owner(&dev, name[7..].parse().unwrap()) == "bob") {
        ask(&["move", "billing", name, "--to", "ann"]);
    }
    until("pins that hold", || owned("ann") == 4);
    let rebalance = |more: &[&str]| ask(&[&["rebalance", "billing", "--dry-run"], more].concat());
    assert_eq!(rebalance(&[])["moves"].as_array().unwrap().len(), 2);
    let lifted = rebalance(&["--lift-pins", "--moves-max", "1"]);
    assert_eq!(lifted["evenness"]["before"]["most"], 4, "{lifted}");
    assert_eq!(lifted["evenness"]["after"]["most"], 2, "{lifted}");
    assert!(lifted["moves"][0]["why"].as_str().unwrap().contains("ann"), "{lifted}");
}
