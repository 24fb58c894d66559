//! Skipped records beside the members and the CLI of the last release.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::cluster::{Cluster, LONG_DURATIONS};
use tenure_harness::pipeline::Database;
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;
use tenure_harness::wait::{TIMEOUT, eventually};
use tokio::runtime::Runtime;

use crate::deployment::{broker, shut_down};
use crate::release::{CURRENT, LAST, Release, succeed};

const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";
const LETTERS: &str = "SELECT record_offset FROM tenure_dead_letter";

async fn bill(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    Ok(())
}

fn skip(offset: u64) -> String {
    format!("offsets skip shop orders/0 --at {offset} --reason test --timeout-ms 60000")
}

#[test]
fn last_release_skips_without_a_copy_and_its_bulk_retries_leave_a_kept_record() {
    let Some(()) = LAST.require_source() else { return };
    let Some(kafka) = broker(1) else { return };
    let Some(db) = Database::postgres("") else { return };
    db.sql("CREATE TABLE bills (cents bigint CONSTRAINT odd CHECK (cents % 2 = 1))");
    let cluster = Cluster::start_with(1, LONG_DURATIONS);
    let variables = [
        ("DATABASE_URL", db.url.clone()),
        ("KAFKA_BOOTSTRAP", kafka.bootstrap().to_owned()),
        ("TENURE_COORDINATORS", cluster.addresses().join(",")),
        ("TENURE_LEASE_TTL", "15s".to_owned()),
    ];
    let tenure = |release: Release, command: &str| {
        succeed(release.tenure().args(command.split(' ')).envs(variables.clone()))
    };
    produce(&kafka, &["1", "2", "3", "4", "5"]);

    let mut shop = LAST.program("shop");
    let old =
        Process::spawn("old", shop.args(["run", "postgres", &db.url]).envs(variables.clone()));
    db.reaches(BILLS, "1");
    let preview = format!("{} --dry-run", skip(1));
    eventually(|| tenure(CURRENT, &preview), |shown| shown.contains("would not be kept"));
    assert!(tenure(CURRENT, &skip(1)).contains("was not kept"));
    db.reaches(BILLS, "1 3");
    shut_down(old);

    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let service = Service::<Tx>::new(Settings::from_variables("shop", lookup).unwrap());
    let runtime = Runtime::new().unwrap();
    runtime.spawn(service.on("orders", bill).run_until(std::future::pending::<()>()));
    tenure(LAST, &skip(3));
    db.reaches(BILLS, "1 3 5");

    db.sql("ALTER TABLE bills DROP CONSTRAINT odd");
    assert!(tenure(LAST, "letters retry shop --all -r test").contains("0 dead letters"));
    assert_eq!(LAST.shop(&["retry", "postgres", &db.url]), "0 handled, 0 failed");
    assert_eq!([db.sql(BILLS), db.sql(LETTERS)], ["1 3 5", "3"]);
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
