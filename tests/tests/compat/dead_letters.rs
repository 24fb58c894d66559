//! The dead letters that a release stored are listed unchanged and can be retried.

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;

use crate::nodes::{Nodes, TIMEOUT};
use crate::release::{CURRENT, Release, WITH_SERVICE, succeed};
use crate::sinks::Store;

const DRIVERS: [&str; 4] = ["postgres", "postgres-sqlx", "mysql", "sqlite"];
const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";
const BINARY: &[u8] = b"'\\\0\xff";

/// Two valid records, two that the handler rejects until it is fixed, and two that cannot be decoded.
const VALUES: [Option<&[u8]>; 6] =
    [Some(b"1"), Some(b"-2"), Some(BINARY), None, Some(b"-5"), Some(b"6")];

#[test]
fn recorded_dead_letters_are_listed_and_retried() {
    for (driver, release) in
        DRIVERS.into_iter().flat_map(|driver| WITH_SERVICE.map(|release| (driver, release)))
    {
        let Some(store) = Store::empty(driver) else { continue };
        let shop = |release: Release, command| release.shop(&[command, driver, &url(&store)]);
        store.load(
            &release.recorded(&format!("dead-letters/{driver}.sql"), || record(driver, release)),
        );

        let listed =
            release.recorded(&format!("dead-letters/{driver}.txt"), || shop(release, "list"));
        assert_eq!(listed.lines().count(), 4, "{driver} of {release:?}");
        assert_eq!(shop(CURRENT, "list"), listed, "{driver} of {release:?}");

        assert_eq!(shop(CURRENT, "retry"), "2 handled, 2 failed", "{driver} of {release:?}");
        assert_eq!(store.column(BILLS), ["-5", "-2", "1", "6"], "{driver} of {release:?}");
        let undecodable = listed.lines().skip(1).take(2);
        assert!(shop(CURRENT, "list").lines().eq(undecodable), "{driver} of {release:?}");
    }
}

#[test]
#[ignore = "full tier"]
fn released_retry_leaves_the_letters_that_an_operator_has_made_due() {
    for release in WITH_SERVICE {
        let Some(store) = Store::empty("postgres") else { return };
        store.load(&std::fs::read_to_string(release.file("dead-letters/postgres.sql")).unwrap());
        let mut retry = CURRENT.tenure();
        retry.args(["letters", "retry", "shop", "--all", "-r", "test"]);
        succeed(retry.env("DATABASE_URL", url(&store)));

        assert_eq!(release.shop(&["retry", "postgres", &url(&store)]), "0 handled, 0 failed");
        assert_eq!(store.column("SELECT count(*) FROM tenure_deferred"), ["4"]);
        assert_eq!(store.column(BILLS), ["1", "6"]);
    }
}

fn url(store: &Store) -> String {
    let scheme = if matches!(store, Store::Sqlite(_)) { "sqlite:" } else { "" };
    format!("{scheme}{}", store.address())
}

fn record(driver: &str, release: Release) -> String {
    let (store, kafka) = (Store::empty(driver).unwrap(), Kafka::start_with("").unwrap());
    produce(&kafka);

    let nodes = Nodes::start(release, 1, "");
    let mut shop = release.program("shop");
    shop.args(["run", driver, &url(&store)]).env("KAFKA_BOOTSTRAP", kafka.bootstrap());
    let mut shop = Process::spawn("shop", shop.env("TENURE_COORDINATORS", &nodes.addresses()[0]));

    shop.wait_for_line(|line| line.contains("dead letter"), TIMEOUT).unwrap();
    nodes.wait_for("all records", || store.column(BILLS).len() == 2);
    shop.terminate();
    assert!(shop.wait(TIMEOUT).is_some_and(|status| status.success()), "{}", shop.tail());
    store.dump()
}

fn produce(kafka: &Kafka) {
    kafka.create_topic("orders", 1);
    let producer: BaseProducer =
        kafka.client_config().set("enable.idempotence", "true").create().unwrap();

    for value in VALUES {
        let headers = OwnedHeaders::new().insert(Header { key: "it's €", value });
        let mut record = BaseRecord::<[u8], [u8]>::to("orders").headers(headers);
        (record.key, record.payload) = (value.map(|_| BINARY), value);
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}
