//! The skipped records that a release has kept.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::Value;
use tenure_harness::servers::Kafka;
use tenure_harness::wait::{TIMEOUT, eventually};

use crate::deployment::{Deployment, broker, shut_down};
use crate::nodes::Nodes;
use crate::release::{CURRENT, Release, WITH_KEPT_SKIPS, succeed};
use crate::sinks::Store;
use crate::stored::compare;

const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";
const LETTERS: &str = "SELECT record_offset FROM tenure_dead_letter";

const COMMANDS: [&str; 6] = [
    "list shop",
    "list shop --by-reason",
    "show shop -- ID",
    "discard shop --id=ID -r test --dry-run",
    "retry shop --all -r test",
    "retry shop --id=ID -r test",
];

fn skip(offset: u64) -> String {
    format!("offsets skip shop orders/0 --at {offset} --reason test --timeout-ms 60000")
}

#[test]
fn recorded_skip_is_served_by_the_cluster_and_only_its_id_retries_it() {
    let Some(kafka) = broker(1) else { return };

    for &release in WITH_KEPT_SKIPS {
        for driver in ["postgres", "mysql", "sqlite"] {
            let Some(_) = Store::empty(driver) else { continue };
            let dump = release.recorded(&format!("skips/{driver}.sql"), || record(release, driver));
            let outputs = |program| retry_through_the_cluster(program, driver, &dump, &kafka);
            let name = format!("skips/{driver}.json");
            let recorded = release.recorded(&name, || outputs(release).to_string());

            let recorded: Value = serde_json::from_str(&recorded).unwrap();
            let found = outputs(CURRENT);
            let mut differences = Vec::new();
            compare("", &recorded, &found, false, &mut differences);
            assert_eq!(differences, [""; 0], "{driver} of {release:?}");

            let letter = &found["list shop"]["letters"][0];
            assert_eq!(letter["reason"], "skipped by operator: test", "{driver} of {release:?}");
            assert_eq!(letter["skipped"], true, "{driver} of {release:?}");
            assert_eq!(found["retry shop --all -r test"]["changed"], 0, "{driver} of {release:?}");
        }
    }
}

/// Returns a database in which `release` has handled the amounts 1 and 3, and skipped 2.
fn record(release: Release, driver: &str) -> String {
    let kafka = broker(1).unwrap();
    let shop = deployment(release, driver, &kafka);
    shop.store.load("CREATE TABLE bills (cents bigint CHECK (cents <> 2));");
    produce(&kafka, &["1", "2", "3"]);

    let service =
        shop.spawn("shop", release.program("shop").args(["run", driver, &shop.store.url()]));
    shop.reaches(BILLS, "1", &service);
    succeed(&mut shop.nodes.tenure(release, &skip(1)));
    shop.reaches("SELECT sum(cents) FROM bills", "4", &service);
    shut_down(service);

    // The retry uses `forwarder`, which writes another column.
    shop.store.load("DROP TABLE bills; CREATE TABLE bills (cents bigint, content text);");
    shop.store.dump()
}

/// Returns the output of each of [`COMMANDS`], after which the skipped record must have been handled.
fn retry_through_the_cluster(release: Release, driver: &str, dump: &str, kafka: &Kafka) -> Value {
    let shop = deployment(release, driver, kafka);
    shop.store.load(dump);
    let id = shop.store.column("SELECT id FROM tenure_dead_letter").remove(0);
    let letters = |command: &str| {
        shop.nodes.tenure(release, &format!("letters -o json {}", command.replace("ID", &id)))
    };

    let service =
        shop.spawn("shop", release.forwarder().arg(driver).env("TENURE_REPORT_RECORDS", "on"));
    eventually(|| letters("list shop").output().unwrap(), |output| output.status.success());
    let run = |command| (command, succeed(&mut letters(command)).parse::<Value>().unwrap());
    let outputs = Value::from_iter(COMMANDS.map(run));

    shop.reaches(BILLS, "2", &service);
    assert_eq!(shop.store.column(LETTERS), [""; 0]);
    outputs
}

/// A short lease makes heartbeats frequent, which carry an operator's requests.
fn deployment<'a>(release: Release, driver: &str, kafka: &'a Kafka) -> Deployment<'a> {
    let store = Store::empty(driver).unwrap();
    Deployment { nodes: Nodes::start(release, 1, ""), store, kafka, lease_ttl: "15s" }
}

fn produce(kafka: &Kafka, values: &[&str]) {
    let producer: BaseProducer =
        kafka.client_config().set("enable.idempotence", "true").create().unwrap();
    for value in values {
        let record = BaseRecord::<str, str>::to("orders").payload(value);
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}
