//! A database that a release used in the local mode continues in that mode, and then in a cluster.

use tenure_harness::cluster::block_on;
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;
use tenure_harness::wait::{eventually, eventually_async};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::TopicName;
use tenure_sdk::source::RecordSource as _;

use crate::deployment::{Deployment, broker, shut_down};
use crate::nodes::Nodes;
use crate::release::{CURRENT, Release, WITH_LOCAL_MODE};
use crate::sinks::Store;

const DRIVERS: [&str; 3] = ["postgres", "mysql", "sqlite"];

#[test]
fn local_service_and_then_a_cluster_resume_at_the_recorded_offset() {
    let Some(kafka) = broker(1) else { return };
    kafka.produce("orders", 0, &["1"]);

    let mut stores = Vec::new();
    for &release in WITH_LOCAL_MODE {
        for driver in DRIVERS {
            let Some(store) = Store::empty(driver) else { continue };
            let name = format!("local/{driver}.sql");
            store.load(&release.recorded(&name, || record(release, driver, &kafka)));
            adopt_topic_id(&store, &kafka, &[]);
            stores.push((driver, store));
        }
    }

    kafka.produce("orders", 0, &["2"]);
    for (driver, store) in &stores {
        finishes_with(local_service(CURRENT, driver, store, &kafka), store, &["1", "2"]);
    }

    kafka.produce("orders", 0, &["3"]);
    for (driver, store) in stores {
        let shop = Deployment::new(Nodes::start(CURRENT, 1, ""), store, &kafka);
        let member = shop.spawn("member", CURRENT.forwarder().arg(driver));
        finishes_with(member, &shop.store, &["1", "2", "3"]);
    }
}

fn record(release: Release, driver: &str, kafka: &Kafka) -> String {
    let store = Store::empty(driver).unwrap();
    store.load("CREATE TABLE bills (cents bigint, content text);");

    finishes_with(local_service(release, driver, &store, kafka), &store, &["1"]);
    store.dump()
}

fn local_service(release: Release, driver: &str, store: &Store, kafka: &Kafka) -> Process {
    let mut command = release.forwarder();
    command.arg(driver).env("TENURE_LOCAL", "on");
    command.env("DATABASE_URL", store.url()).env("KAFKA_BOOTSTRAP", kafka.bootstrap());
    Process::spawn("local", &mut command)
}

/// Stops the service once the table has each of `amounts`, and nothing else.
#[track_caller]
fn finishes_with(service: Process, store: &Store, amounts: &[&str]) {
    let bills = || store.column("SELECT cents FROM bills ORDER BY cents");
    eventually(|| (bills(), service.tail()), |(found, _)| found.len() >= amounts.len());

    shut_down(service);
    assert_eq!(bills(), amounts);
}

/// Each broker gives the topic another ID, to which the recorded offset would not apply.
pub(crate) fn adopt_topic_id(store: &Store, kafka: &Kafka, further_tables: &[&str]) {
    let resources = store.column("SELECT resource FROM tenure_fence WHERE resource LIKE 'shop/%'");
    let recorded = resources[0].split('/').nth(1).unwrap();

    let topics = [TopicName::new("orders").unwrap()];
    let current = block_on(async {
        let source = KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap();
        let found = eventually_async(async || source.topics(&topics).await, Result::is_ok).await;
        found.unwrap()[0].topic_id
    });

    for table in ["tenure_fence", "tenure_fence_leader_epoch"].iter().chain(further_tables) {
        store.load(&format!(
            "UPDATE {table} SET resource = replace(resource, '{recorded}', '{current}');"
        ));
    }
}
