//! Partitions in the racks of their replicas, from the source to the command line.

use std::collections::BTreeSet;

use tenure_model::{LabelName, ReplicaRacks};

use super::*;

#[test]
fn partitions_go_to_members_in_the_racks_of_their_replicas_and_why_says_so() {
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    let topic = TopicName::new("orders").unwrap();
    source.create_topic(&topic, 4);
    let racks = ["a", "b", "a", "b"].map(|rack| BTreeSet::from([rack.to_owned()]));
    source.place_replicas(&topic, ReplicaRacks::new(racks));
    for (name, rack) in [("ann", "a"), ("bob", "b")] {
        let consumer = Consumer::builder(
            GroupId::new("billing").unwrap(),
            vec![topic.clone()],
            Arc::new(source.reader()),
            vec![dev.address.clone()],
        )
        .member(MemberId::new(name).unwrap())
        .lease(LEASE)
        .label(LabelName::new("rack").unwrap(), rack)
        .build()
        .unwrap();
        drop(runtime.spawn(consumer.run(read_on)));
    }
    until("partitions", || dev.json(&["groups"])["groups"][0]["partitions"] == 4);
    until("near members", || {
        (0..4).all(|index| owner(&dev, index) == if index % 2 == 0 { "ann" } else { "bob" })
    });
    let why = said(&dev.run(&["why", "billing", "orders/1"]));
    let decided = "bob is to have it: with ann, its topic and all partitions would be spread less evenly, and read from another rack";
    assert!(why.contains(decided), "{why}");
}
