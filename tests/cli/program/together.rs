//! Topics that are read together, from the command line.

use std::time::Duration;

use super::*;

#[test]
fn partitions_of_one_index_have_one_owner_and_move_together() {
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    let topics = ["orders", "payments"].map(|name| TopicName::new(name).unwrap()).to_vec();
    source.create_topic(&topics[0], 3);
    source.create_topic(&topics[1], 2);
    for name in ["ann", "bob"] {
        let consumer = Consumer::builder(
            GroupId::new("billing").unwrap(),
            topics.clone(),
            Arc::new(source.reader()),
            vec![dev.address.clone()],
        )
        .member(MemberId::new(name).unwrap())
        .lease(LEASE)
        .topics_interval(Duration::from_millis(200))
        .co_partitioned(topics.clone())
        .build()
        .unwrap();
        drop(runtime.spawn(consumer.run(read_on)));
    }
    let owners = || {
        let partitions = dev.json(&["partitions", "billing"]);
        let mut owners: Vec<(String, String)> = Vec::new();
        for partition in partitions["partitions"].as_array().unwrap() {
            let name = format!("{}/{}", partition["topic"].as_str().unwrap(), partition["index"]);
            owners.push((name, partition["member"].as_str().unwrap_or_default().to_owned()));
        }
        owners.sort();
        owners.into_iter().map(|(_, owner)| owner).collect::<Vec<String>>()
    };
    until("group", || dev.json(&["groups"])["groups"][0]["members"] == 2);
    // What only one topic has is nobody's; each of the others is a unit, and each member has one.
    let is_shared = |found: &[String]| {
        let is_owned = found[..2].iter().all(|owner| !owner.is_empty());
        is_owned && found[2].is_empty() && found[..2] == found[3..] && found[0] != found[1]
    };
    until("units", || owners().len() == 5 && is_shared(&owners()));
    let why = said(&dev.run(&["why", "billing", "orders/2"]));
    let cause = "orders/2 has no owner: orders is co-partitioned with payments, which has 2";
    assert!(why.starts_with(cause), "{why}");
    let group = said(&dev.run(&["describe", "billing"]));
    assert!(group.contains("\nco-partitioned: orders, payments\n"), "{group}");

    let to = owners()[1].clone();
    dev.json(&["move", "billing", "payments/0", "--to", &to, "--reason", "old host"]);
    until("moved unit", || owners()[0] == to && owners()[3] == to);

    source.create_topic(&topics[1], 3);
    until("grown topic", || {
        owners().len() == 6 && owners()[2] == owners()[5] && !owners()[2].is_empty()
    });
}
