//! Lag of a group without members, which `tenure report-lag` tells, on a real Kafka.

use std::process::Command;
use std::sync::Arc;

use serde_json::Value;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::{Kafka, require};
use tenure_harness::wait::{TIMEOUT, until};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::{GroupId, TopicName};
use tenure_sdk::Consumer;
use tokio::runtime::Runtime;

use super::{Dev, LEASE, read_on, said};

#[test]
fn lag_without_members_is_told_and_grows_old_instead_of_vanishing() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let (dev, topic) = (Dev::start(), kafka.new_topic("lag", 2));
    kafka.produce(&topic, 0, &["a", "b", "c"]);
    kafka.produce(&topic, 1, &["d"]);
    let (runtime, settings) = (Runtime::new().unwrap(), KafkaSettings::new(kafka.bootstrap()));
    let consumer = Consumer::builder(
        GroupId::new("billing").unwrap(),
        vec![TopicName::new(&topic).unwrap()],
        Arc::new(KafkaSource::new(settings).unwrap()),
        vec![dev.address.clone()],
    );
    let consumer = consumer.lease(LEASE).build().unwrap();
    let stopper = consumer.stopper();
    let run = runtime.spawn(consumer.run(read_on));
    let committed = || {
        let listed = dev.run(&["partitions", "billing", "--output", "json"]);
        let listed: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        [0, 1].map(|index| listed["partitions"][index]["committed"].as_u64())
    };
    until("everything read", || committed() == [Some(3), Some(1)]);
    stopper.stop(TIMEOUT);
    assert!(runtime.block_on(run).unwrap().unwrap().clean);
    kafka.produce(&topic, 0, &["e", "f"]);

    let group = || dev.json(&["groups"])["groups"][0].clone();
    until("no members", || group()["members"] == 0);
    assert_eq!(group()["lag"], Value::Null, "what nobody says is not 0");
    let mut report = Command::new(tenure_bin());
    report.args(["report-lag", "--kafka", kafka.bootstrap(), "--interval-ms", "200"]);
    report.args(["--coordinators", &dev.address]);
    let mut reporter = Process::spawn("reporter", &mut report);
    until("a report", || group()["lag"] == 2);
    let partition =
        |index: usize| dev.json(&["partitions", "billing"])["partitions"][index].clone();
    let waiting_ms = || partition(0)["lag_waiting_ms"].as_u64().unwrap();
    assert!(waiting_ms() > 0, "{}", partition(0));
    assert_eq!((&partition(0)["lag"], &partition(0)["end_offset"]), (&2.into(), &5.into()));
    assert_eq!((&partition(1)["lag"], &partition(1)["lag_waiting_ms"]), (&0.into(), &0.into()));

    reporter.terminate();
    assert!(reporter.wait(TIMEOUT).unwrap().success(), "{}", reporter.tail());
    let before = waiting_ms();
    until("an old report", || group()["lag_age_ms"].as_u64().unwrap() > 2_000);
    assert_eq!(group()["lag"], 2);
    assert!(waiting_ms() > before, "the record goes on waiting");

    // The same look tells where a reset would go.
    let reset = ["offsets", "reset", "billing", "--reason", "try", "--dry-run", "--kafka"];
    let reset = [&reset[..], &[kafka.bootstrap(), "--to"]].concat();
    for (to, offsets, says) in [
        ("1 hour ago", [0, 0], "3 reprocessed"),
        ("latest", [5, 1], "2 skipped"),
        ("4", [4, 1], "1 skipped"),
    ] {
        let told = dev.json(&[&reset[..], &[to]].concat());
        let found = [0, 1].map(|index| told["partitions"][index]["to_offset"].as_u64());
        assert_eq!(found, offsets.map(Some), "{to}: {told}");
        let table = said(&dev.run(&[&reset[..], &[to]].concat()));
        assert!(table.contains(says), "{to}: {table}");
    }
    assert_eq!(committed(), [Some(3), Some(1)], "a dry run moves nothing");
}
