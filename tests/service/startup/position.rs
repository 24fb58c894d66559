//! Where a group without offsets starts.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use tempfile::NamedTempFile;
use tenure::NoTx;
use tenure::kafka::ServiceProperties;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::sdk::model::LeaseSettings;
use tenure::sdk::source::ResetPolicy;
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::Pipeline;
use tenure_harness::process::tenure_bin;
use tenure_harness::servers::{Access, SecuredKafka, require, unique_name};

use super::commit_two_records;
use crate::embedded::{BILLS, Embed, Running, bill, bills_pipeline, eventually, start};

const SETTLES_SOON: (&str, &str) = ("TENURE_SETTLING_PERIOD", "1s");

/// A service that waits for this fails its test.
const NEVER_SETTLES: (&str, &str) = ("TENURE_SETTLING_PERIOD", "1h");

type Seen = Arc<Mutex<Vec<i64>>>;

async fn note(cents: Message<i64>, _: &mut NoTx, seen: Seen) -> Result<()> {
    seen.lock().unwrap().push(*cents);
    Ok(())
}

fn noting(settings: Settings, topic: &str) -> (Running, Seen) {
    let seen = Seen::default();
    (start(Service::new(settings).with_state(Arc::clone(&seen)).on(topic, note)), seen)
}

fn billing(pipeline: &Pipeline, group: &str, variables: &[(&str, &str)]) -> Running {
    start(Service::<Tx>::new(pipeline.settings(group, variables)).on(&*pipeline.name, bill))
}

fn until_seen(seen: &Seen, value: i64) -> Vec<i64> {
    eventually(|| seen.lock().unwrap().clone(), |values| values.contains(&value))
}

fn set_group_id(settings: &mut Settings, name: &str) {
    let mut properties = ServiceProperties::from_pairs([("group.id".into(), name.into())]).unwrap();
    properties.client = settings.kafka.clone();
    settings.set_kafka(properties, &|_| None).unwrap();
}

#[test]
fn service_replaces_a_running_consumer_with_the_same_properties_file() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let group_id = unique_name("loop");
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("group.id={group_id}\nauto.offset.reset=earliest")).unwrap();

    let mut config = pipeline.kafka.client_config();
    config.set("group.id", &group_id).set("auto.offset.reset", "earliest");
    let plain: BaseConsumer = config.set("enable.auto.commit", "false").create().unwrap();
    plain.subscribe(&[&pipeline.name]).unwrap();
    let bill_in_loop = |cents: &str| {
        pipeline.produce(0, &[cents]);
        eventually(
            || plain.poll(Duration::from_millis(100)).is_some_and(|one| one.is_ok()),
            |is| *is,
        );
        pipeline.db.sql(&format!("INSERT INTO bills VALUES ({cents})"));
    };
    bill_in_loop("1");

    let variables = [("KAFKA_CONFIG", file.path().to_str().unwrap()), SETTLES_SOON];
    let running = billing(&pipeline, &pipeline.name, &variables);
    let why = pipeline.why_shows(&format!("waiting for Kafka group {group_id} to become empty"));
    assert!(why.contains("once the old consumers have stopped"), "{why}");
    bill_in_loop("2");
    plain.commit_consumer_state(CommitMode::Sync).unwrap();
    drop(plain);

    pipeline.produce(0, &["3"]);
    pipeline.db.reaches(BILLS, "1 2 3");

    // A later start does not wait.
    running.stop();
    let _running = billing(&pipeline, &pipeline.name, &[variables[0], NEVER_SETTLES]);
    pipeline.produce(0, &["4"]);
    pipeline.db.reaches(BILLS, "1 2 3 4");
}

#[test]
fn group_succeeds_the_kafka_group_of_its_name_unless_it_declines() {
    for (succeeds, expected) in [("", "3"), ("none", "1 2 3")] {
        let Some(pipeline) = bills_pipeline(1) else { return };
        pipeline.produce(0, &["1", "2", "3"]);
        drop(commit_two_records(&pipeline));

        let variables = [("TENURE_SUCCEEDS", succeeds), SETTLES_SOON];
        let _running = billing(&pipeline, &pipeline.name, &variables);

        pipeline.db.reaches("SELECT max(cents) FROM bills", "3");
        assert_eq!(pipeline.db.sql(BILLS), expected);
    }
}

#[test]
fn latest_skips_no_record_that_arrives_while_the_service_waits_for_its_predecessor() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "2"]);
    pipeline.produce(1, &["10"]);
    drop(commit_two_records(&pipeline));

    let variables = [("TENURE_RESET_POLICY", "latest"), ("TENURE_SETTLING_PERIOD", "10s")];
    let _running = billing(&pipeline, &pipeline.name, &variables);
    let partitions = || pipeline.cluster.describe(&pipeline.name).unwrap_or_default().partitions;
    eventually(partitions, |all| all.iter().filter(|one| one.acquired).count() == 2);
    pipeline.produce(1, &["20"]);

    pipeline.db.reaches(BILLS, "20");
}

#[test]
fn offsets_that_were_taken_over_are_no_predecessor_and_a_group_id_is_not_shared() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    pipeline.produce(0, &["1", "2", "3"]);
    drop(commit_two_records(&pipeline));
    let service = |suffix: &str, period| {
        let mut settings = pipeline.settings(&format!("{}-{suffix}", pipeline.name), &[period]);
        set_group_id(&mut settings, &pipeline.name);
        noting(settings, &pipeline.name)
    };

    let (first, seen) = service("first", SETTLES_SOON);
    assert_eq!(until_seen(&seen, 3), [3]);

    let error = service("second", NEVER_SETTLES).0.error();
    assert!(error.contains("share the group.id") && error.contains("TENURE_SUCCEEDS"), "{error}");

    first.stop();
    let settings = pipeline.settings(&pipeline.name, &[NEVER_SETTLES]);
    let (_namesake, seen) = noting(settings, &pipeline.name);
    assert_eq!(until_seen(&seen, 3), [1, 2, 3]);
}

#[test]
fn denied_group_id_fails_the_start_and_a_denied_own_name_counts_as_absent() {
    let Some(secured) = require(SecuredKafka::shared()) else { return };
    let topic = secured.admin().new_topic("orders", 1);
    secured.admin().produce(&topic, 0, &["1"]);
    secured.allow(SecuredKafka::USER, Access::ReadTopic(&topic));
    let cluster = Cluster::start(1);
    let mut settings = Settings::new(&topic).unwrap();
    settings.kafka = secured.settings();
    settings.coordinators = cluster.addresses().to_vec();
    let mut with_group_id = settings.clone();
    set_group_id(&mut with_group_id, &unique_name("denied"));

    let error = noting(with_group_id.clone(), &topic).0.error();
    assert!(error.contains("grant READ") && error.contains("TENURE_SUCCEEDS=none"), "{error}");

    let (running, seen) = noting(settings, &topic);
    until_seen(&seen, 1);
    running.stop();

    // The group now has offsets.
    let (_running, seen) = noting(with_group_id, &topic);
    secured.admin().produce(&topic, 0, &["2"]);
    assert_eq!(until_seen(&seen, 2), [2]);
}

#[test]
fn renamed_group_waits_until_it_gets_offsets_or_a_reset_policy() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    pipeline.produce(0, &["1", "2"]);
    let old = billing(&pipeline, &pipeline.name, &[NEVER_SETTLES]);
    pipeline.db.reaches(BILLS, "1 2");
    old.stop();
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "auto.offset.reset=earliest").unwrap();

    let variables = [("KAFKA_CONFIG", file.path().to_str().unwrap())];
    let renamed = billing(&pipeline, &format!("{}-new", pipeline.name), &variables);
    let why = pipeline.why_of_shows("@-new", &format!("offsets of group {} for", pipeline.name));
    for way in ["Rename a group", "TENURE_RESET_POLICY", "TENURE_SUCCEEDS", "offsets reset"] {
        assert!(why.contains(way), "{why}");
    }
    assert!(!why.contains("--to earliest"), "{why}");

    pipeline.operate("offsets reset @-new --to latest --timeout-ms 60000");
    pipeline.produce(0, &["3"]);
    pipeline.db.reaches(BILLS, "1 2 3");
    renamed.stop();

    let variables = [("TENURE_RESET_POLICY", "earliest")];
    let _other = billing(&pipeline, &format!("{}-other", pipeline.name), &variables);
    pipeline.db.reaches(BILLS, "1 1 2 2 3 3");
}

#[test]
fn renamed_group_does_not_succeed_the_kafka_group_that_it_has_taken_over() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1", "2", "3"]);
    drop(commit_two_records(&pipeline));
    let variables = [("TENURE_SUCCEEDS", &*pipeline.name), SETTLES_SOON];
    let old = billing(&pipeline, &pipeline.name, &variables);
    pipeline.db.reaches(BILLS, "3");
    old.stop();

    let error = billing(&pipeline, &format!("{}-new", pipeline.name), &variables).error();
    assert!(error.contains("has taken over") && error.contains("Rename a group"), "{error}");
}

#[test]
fn new_group_does_not_wait_for_one_that_reads_the_topic_in_its_process() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    pipeline.produce(0, &["1"]);
    let _first = billing(&pipeline, &pipeline.name, &[]);
    pipeline.db.reaches(BILLS, "1");

    let _second = billing(&pipeline, &format!("{}-second", pipeline.name), &[]);
    pipeline.db.reaches(BILLS, "1 1");
}

#[test]
fn offset_reset_property_is_the_policy_unless_the_variable_is_set() {
    for (variable, property, expected) in [
        ("", "", Some(ResetPolicy::Earliest)),
        ("", "latest", Some(ResetPolicy::Latest)),
        ("", "largest", Some(ResetPolicy::Latest)),
        ("", "error", Some(ResetPolicy::Fail)),
        ("earliest", "latest", Some(ResetPolicy::Earliest)),
        ("", "by_duration:PT1H", None),
    ] {
        let lookup = |name: &str| (name == "TENURE_RESET_POLICY").then(|| variable.to_owned());
        let mut settings = Settings::from_variables("billing", lookup).unwrap();
        let pairs = [("auto.offset.reset".into(), property.into())];

        let applied = settings.set_kafka(ServiceProperties::from_pairs(pairs).unwrap(), &lookup);
        assert_eq!(applied.ok().map(|_| settings.reset_policy), expected, "{property}");
    }
}

/// Under the policy `latest`, the process gets back its own partition, and also that of a member that has left.
#[test]
fn restore_skips_no_record_of_a_group_that_the_backup_lacks() {
    let Some(mut pipeline) = bills_pipeline(2) else { return };
    pipeline.auditor = None;
    pipeline.cluster = Arc::new(Cluster::start(1));
    let backup = pipeline.cluster.folder().join("backup");
    pipeline.printed(&format!("cluster backup {}", backup.display()));

    let member = |name: &str| {
        let variables = [("TENURE_RESET_POLICY", "latest"), ("TENURE_CLIENT_NAME", name)];
        noting(pipeline.settings(&pipeline.name, &variables), &pipeline.name)
    };
    let (leaving, _) = member("leaving");
    let partitions = || pipeline.cluster.describe(&pipeline.name).unwrap_or_default().partitions;
    eventually(partitions, |all| all.iter().filter(|one| one.committed.is_some()).count() == 2);
    let (_staying, seen) = member("staying");
    eventually(partitions, |all| {
        all[0].member != all[1].member && all.iter().all(|one| one.acquired)
    });
    pipeline.produce(0, &["10"]);
    pipeline.produce(1, &["20"]);
    let own = eventually(|| seen.lock().unwrap().clone(), |values| values.len() == 1)[0];

    stop_node(&mut pipeline);
    leaving.abort();
    pipeline.produce(i32::from(own == 10), &["30"]);
    restore_node(&mut pipeline, &backup);

    // The first record of the other partition repeats. That of its own does not.
    until_seen(&seen, 30);
    pipeline.produce(i32::from(own == 20), &["40"]);
    assert_eq!(until_seen(&seen, 40), [own, 30 - own, 30, 40]);
}

#[test]
fn restore_lets_a_process_resume_where_it_was() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    pipeline.cluster = Arc::new(Cluster::start(1));
    let backup = pipeline.cluster.folder().join("backup");
    pipeline.printed(&format!("cluster backup {}", backup.display()));

    let mut settings = pipeline.settings(&pipeline.name, &[("TENURE_RESET_POLICY", "latest")]);
    settings.lease = LeaseSettings::for_ttl(5_000);
    let (_running, seen) = noting(settings, &pipeline.name);
    let partitions = || pipeline.cluster.describe(&pipeline.name).unwrap_or_default().partitions;
    eventually(partitions, |all| all.iter().any(|one| one.committed.is_some()));
    pipeline.produce(0, &["1"]);
    until_seen(&seen, 1);

    stop_node(&mut pipeline);
    // Until its lease ends, the process would handle the next record.
    std::thread::sleep(Duration::from_secs(5));
    pipeline.produce(0, &["2"]);
    restore_node(&mut pipeline, &backup);

    assert_eq!(until_seen(&seen, 2), [1, 2]);
}

fn stop_node(pipeline: &mut Pipeline) {
    let node = Arc::get_mut(&mut pipeline.cluster).unwrap();
    node.kill(1);
    node.wipe(1);
}

fn restore_node(pipeline: &mut Pipeline, backup: &Path) {
    let node = Arc::get_mut(&mut pipeline.cluster).unwrap();
    let mut restore = Command::new(tenure_bin());
    restore.args(["cluster", "restore"]).arg(backup).arg("--config").arg(node.file(1));

    assert!(restore.output().unwrap().status.success());
    node.run(1);
}
