//! The dead letters that a release stored are listed unchanged and can be retried.

use std::sync::LazyLock;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Map, Value};
use tenure_harness::servers::Kafka;
use tenure_harness::wait::TIMEOUT;

use crate::deployment::{Deployment, broker, shut_down};
use crate::nodes::Nodes;
use crate::release::{
    CURRENT, FIFTH, LAST, Release, WITH_OUTBOX, WITH_SCHEMA_DIGESTS, WITH_SERVICE, succeed,
};
use crate::sinks::Store;
use crate::stored::compare;

const DRIVERS: [&str; 4] = ["postgres", "postgres-sqlx", "mysql", "sqlite"];
const BILLS: &str = "SELECT cents FROM bills ORDER BY 1";
const BINARY: &[u8] = b"'\\\0\xff";

const COMMANDS: [&str; 6] = [
    "list shop",
    "show shop -- ID",
    "discard shop --all -r test --dry-run",
    "retry shop --matching refund -r test",
    "list shop --deferred",
    "discard shop --all -r test",
];

/// Two valid records, two that the handler rejects until it is fixed, and two that cannot be decoded.
const VALUES: [Option<&[u8]>; 6] =
    [Some(b"1"), Some(b"-2"), Some(BINARY), None, Some(b"-5"), Some(b"6")];

#[test]
fn recorded_dead_letters_are_listed_and_retried() {
    let drivers_of = |&release| DRIVERS.map(|driver| (driver, release));
    for (driver, release) in WITH_SERVICE.iter().flat_map(drivers_of) {
        let Some(store) = Store::empty(driver) else { continue };
        let shop = |release: Release, command| release.shop(&[command, driver, &store.url()]);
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
fn schema_script_has_the_digest_that_a_release_recorded() {
    for &release in WITH_SCHEMA_DIGESTS {
        for driver in ["postgres", "mysql"] {
            let Some(store) = Store::empty(driver) else { continue };
            let name = format!("dead-letters/{driver}.sql");
            store.load(&release.recorded(&name, || record(driver, release)));
            let digests = || store.column("SELECT digest FROM tenure_schema");
            let recorded = digests();
            store.load("DELETE FROM tenure_schema;");

            CURRENT.shop(&["list", driver, &store.url()]);

            assert_eq!(recorded.len(), 1, "{driver} of {release:?}");
            assert_eq!(digests(), recorded, "{driver} of {release:?}");
        }
    }
}

#[test]
fn letters_commands_keep_their_exit_codes_and_json_keys() {
    for &release in WITH_OUTBOX {
        let Some(store) = recorded_letters(release) else { return };
        let recorded = release.recorded("dead-letters/commands.json", || {
            run_commands(release, &recorded_letters(release).unwrap()).to_string()
        });

        let (recorded, found) =
            (serde_json::from_str(&recorded).unwrap(), run_commands(CURRENT, &store));
        let mut differences = Vec::new();
        compare("", &recorded, &found, false, &mut differences);
        assert_eq!(differences, [""; 0], "{release:?}");
    }
}

#[test]
fn retry_of_the_last_release_leaves_the_letters_that_an_operator_has_made_due() {
    let Some(()) = LAST.require_source() else { return };
    let Some(store) = recorded_letters(LAST) else { return };
    let mut retry = CURRENT.tenure();
    retry.args(["letters", "retry", "shop", "--all", "-r", "test"]);
    succeed(retry.env("DATABASE_URL", store.url()));

    assert_eq!(LAST.shop(&["retry", "postgres", &store.url()]), "0 handled, 0 failed");
    assert_eq!(store.column("SELECT count(*) FROM tenure_deferred"), ["4"]);
    assert_eq!(store.column(BILLS), ["1", "6"]);
}

#[test]
fn retry_creates_no_table_that_a_logical_replica_would_lack() {
    // Later releases create all their tables at startup.
    let Some(store) = recorded_letters(FIFTH) else { return };
    store.load("CREATE PUBLICATION moving FOR ALL TABLES;");

    let mut retry = CURRENT.tenure();
    retry.args(["letters", "retry", "shop", "--all", "-r", "test"]);
    let refused = retry.env("DATABASE_URL", store.url()).output().unwrap();

    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("has a publication"), "{refused:?}");
    assert_eq!(store.column("SELECT count(to_regclass('tenure_deferred'))"), ["0"]);
    assert_eq!(store.column("SELECT count(*) FROM tenure_dead_letter"), ["4"]);
}

fn recorded_letters(release: Release) -> Option<Store> {
    let store = Store::empty("postgres")?;
    let dump = release.recorded("dead-letters/postgres.sql", || record("postgres", release));
    store.load(&dump);
    Some(store)
}

/// The output of each of [`COMMANDS`], which must succeed.
fn run_commands(release: Release, store: &Store) -> Value {
    let id = &store.column("SELECT min(id) FROM tenure_dead_letter")[0];

    let mut outputs = Map::new();
    for command in COMMANDS {
        let mut tenure = release.tenure();
        tenure.args(["letters", "-o", "json"]).env("DATABASE_URL", store.url());
        tenure.args(command.split(' ').map(|word| if word == "ID" { id } else { word }));
        outputs.insert(command.to_owned(), serde_json::from_str(&succeed(&mut tenure)).unwrap());
    }
    outputs.into()
}

fn record(driver: &str, release: Release) -> String {
    static KAFKA: LazyLock<Kafka> = LazyLock::new(broker_with_orders);
    let shop = Deployment::new(Nodes::start(release, 1, ""), Store::empty(driver).unwrap(), &KAFKA);

    let service =
        shop.spawn("shop", release.program("shop").args(["run", driver, &shop.store.url()]));
    service.wait_for_line(|line| line.contains("dead letter"), TIMEOUT).unwrap();
    shop.reaches("SELECT count(*) FROM bills", "2", &service);
    shut_down(service);
    shop.store.dump()
}

fn broker_with_orders() -> Kafka {
    let kafka = broker(1).unwrap();
    produce_orders(&kafka);
    kafka
}

/// Writes [`VALUES`] to the topic `orders`.
pub(crate) fn produce_orders(kafka: &Kafka) {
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
