//! Two databases whose services have one group name and one output topic.

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Output, Pipeline, Worker};

use super::chain::ORDERS;
use super::{EPOCH, failure, publish_sql};
use crate::embedded::{TIMEOUT, bills_pipeline};

const REPORT: &str = "another database's outbox";

/// The metadata of the offset that `group` has committed.
fn stamp(pipeline: &Pipeline, output: &Output, group: &str) -> String {
    let client: BaseConsumer =
        pipeline.kafka.client_config().set("group.id", group).create().unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition(&output.topic, 0);
    client.committed_offsets(partitions, TIMEOUT).unwrap().elements()[0].metadata().to_owned()
}

#[test]
fn new_outbox_takes_its_own_name_and_a_copy_is_reported_until_it_gets_one() {
    let (Some(eu), Some(us)) = (bills_pipeline(1), bills_pipeline(1)) else { return };
    let (output, group) = (Output::new(eu.kafka, 1, &[]), &eu.name);
    // The members of one group on two databases stand in for two clusters. They get no record.
    let start_link = |pipeline: &Pipeline| -> Worker {
        let variables =
            [("LINK", "1"), ("OUTPUT", &output.topic), ("DATABASE_URL", &pipeline.db.url)];
        eu.start_worker(link_program(RUST_LINK), &variables)
    };
    let publish = |pipeline: &Pipeline, value: &str| {
        pipeline.db.sql(&publish_sql(&eu, &output, "key", value));
        pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");
    };
    for pipeline in [&eu, &us] {
        pipeline.db.sql(ORDERS);
    }

    let first = start_link(&eu);
    let relaying = first.prints("this process relays");
    publish(&eu, "1");
    let second = start_link(&us);
    publish(&us, "2");
    publish(&eu, "3");
    assert_eq!(us.db.sql("SELECT count(outbox_name) FROM tenure_outbox_topic"), "1");
    assert!(!first.process.lines().join("\n").contains(REPORT));

    // A copy of a database has claimed rows under the original's name.
    us.db.sql(&format!("SELECT tenure_outbox_rename('{group}', '{}', NULL)", output.topic));
    publish(&us, "4");
    publish(&eu, "5");
    assert!(first.prints(REPORT).contains("tenure_outbox_rename"));

    let unnamed = format!("tenure/{group}/outbox/{group}/{}", output.topic);
    assert!(relaying.contains(&unnamed), "{relaying}");
    let rename =
        |name| format!("SELECT tenure_outbox_rename('{group}', '{}', '{name}')", output.topic);
    let with_a_row = format!("{}; {}", publish_sql(&eu, &output, "key", "0"), rename("us"));
    assert_eq!(failure(&us.db, &with_a_row), "55000");
    assert_eq!(failure(&us.db, &rename("../us")), "22023");
    let lines_before = second.process.lines().len();
    us.db.sql(&rename("us"));

    publish(&us, "6");
    publish(&eu, "7");
    publish(&us, "8");
    output.has(&us, "1 2 3 4 5 6 7 8");

    let named = format!("tenure/{group}/us/outbox/{group}/{}", output.topic);
    for (pipeline, group) in [(&eu, unnamed), (&us, named)] {
        let stamp = stamp(pipeline, &output, &group);
        assert!(stamp.starts_with(&format!("tenure1;{};", pipeline.db.sql(EPOCH))), "{stamp}");
    }
    let log = second.process.lines()[lines_before..].join("\n");
    assert!(!log.contains(REPORT) && !log.contains("may repeat"), "{log}");
}
