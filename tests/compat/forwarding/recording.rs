//! Has the forwarder of a release leave deferred records, and an outbox whose last batch Kafka already has.

use std::cell::LazyCell;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure::OutputRecord;
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;
use tenure_harness::wait::{TIMEOUT, eventually};

use super::{DEFERRED_ROWS, OUTBOX_ROWS, forwarder, invoice, invoices};
use crate::deployment::{Deployment, broker, shut_down};
use crate::nodes::Nodes;
use crate::release::{Release, read_tree, write_tree};
use crate::sinks::{CommittedFence, Store};

const DRIVERS: [&str; 3] = ["postgres", "mysql", "sqlite"];
const BINARY: &[u8] = b"'\\\0\xff";
const TIMESTAMP_MS: i64 = 1_700_000_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Recording {
    /// The process `first` has handled one record and deferred two.
    Deferred(Release),
    /// Then the outbox was named `eu`, and the process `second` has handled the first deferred record.
    Retried(Release),
}

impl Recording {
    /// Each driver with its database.
    pub(super) fn dumps(self) -> [(&'static str, String); 3] {
        static RECORDING: Mutex<()> = Mutex::new(());
        let _exclusive = RECORDING.lock();
        let kafka = LazyCell::new(broker_with_orders);

        DRIVERS.map(|driver| {
            let name = self.name(&format!("{driver}.sql"));
            (driver, self.release().recorded(&name, || self.record(driver, &kafka)))
        })
    }

    /// The values of the records that are still deferred.
    pub(super) fn deferred_amounts(self) -> &'static [&'static str] {
        match self {
            Self::Deferred(_) => &["-2", "-5"],
            Self::Retried(_) => &["-5"],
        }
    }

    /// Where Kafka has the relay's last batch.
    pub(crate) fn relay_fence(self, kafka: &Kafka) -> CommittedFence<'_> {
        let group = match self {
            Self::Deferred(_) => "tenure/shop/outbox/shop/invoices",
            Self::Retried(_) => "tenure/shop/eu/outbox/shop/invoices",
        };
        CommittedFence { broker: kafka, group, topic: "invoices" }
    }

    /// What [`Self::relay_fence`] contained.
    pub(crate) fn relay_stamp(self) -> String {
        fs::read_to_string(self.release().file(&self.name("relay.txt"))).unwrap()
    }

    /// The node's data with the grants of both processes. Only [`Self::Retried`] has it.
    pub(super) fn data_directory(self, driver: &str) -> PathBuf {
        self.release().file(&self.name(&format!("{driver}-data")))
    }

    fn release(self) -> Release {
        let (Self::Deferred(release) | Self::Retried(release)) = self;
        release
    }

    fn name(self, file: &str) -> String {
        match self {
            Self::Deferred(_) => format!("deferred/{file}"),
            Self::Retried(_) => format!("retried/{file}"),
        }
    }

    fn record(self, driver: &str, kafka: &Kafka) -> String {
        let release = self.release();
        let mut nodes = Nodes::at_recorded_ports();
        nodes.run(1, release, "bootstrap");
        nodes.wait_for_leader();
        let mut shop = Deployment::new(nodes, Store::empty(driver).unwrap(), kafka);

        let mut service = forwarder(&shop, "first", release, driver);
        shop.nodes.wait_for("the tables", || shop.store.dump().contains("tenure_deferred"));
        shop.reaches(DEFERRED_ROWS, "2", &service);
        if matches!(self, Self::Retried(_)) {
            service = retry_in_second_process(&shop, service, release, driver);
        }

        if driver == "postgres" {
            interrupt_relay(&shop, service);
            release.recorded(&self.name("relay.txt"), || self.relay_fence(kafka).dump());
        } else {
            shop.kill(service);
        }

        if matches!(self, Self::Retried(_)) {
            shop.nodes.stop(1);
            write_tree(&self.data_directory(driver), read_tree(&shop.nodes.path("node-1")));
        }
        shop.store.dump()
    }
}

fn retry_in_second_process(
    shop: &Deployment<'_>,
    first: Process,
    release: Release,
    driver: &str,
) -> Process {
    if driver == "postgres" {
        shop.reaches(OUTBOX_ROWS, "0", &first);
    }
    shut_down(first);
    if driver == "postgres" {
        shop.store.column("SELECT tenure_outbox_rename('shop', 'invoices', 'eu')");
    }

    shop.store.column("UPDATE tenure_deferred SET due_ms = 0 WHERE record_offset = 1");
    let second = forwarder(shop, "second", release, driver);
    shop.reaches(DEFERRED_ROWS, "1", &second);
    second
}

/// Leaves a row that Kafka already has, and [`unsent`] behind it.
fn interrupt_relay(shop: &Deployment<'_>, service: Process) {
    shop.reaches(OUTBOX_ROWS, "0", &service);
    shop.store.column(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$; \
         CREATE TRIGGER refuse BEFORE DELETE ON tenure_outbox FOR EACH ROW EXECUTE FUNCTION refuse()",
    );

    let sent = invoice("\"sent\"");
    shop.store.column(&sent.to_sql("shop"));
    eventually(|| invoices(shop.kafka, 0), |records| records.contains(&sent));
    for record in unsent() {
        shop.store.column(&record.to_sql("shop"));
    }

    shop.kill(service);
    shop.store.column("DROP FUNCTION refuse CASCADE");
    assert_eq!(shop.store.column("SELECT count(*), count(batch) FROM tenure_outbox"), ["3|1"]);
}

pub(crate) fn unsent() -> [OutputRecord; 2] {
    let mut tombstone = OutputRecord::new("invoices").key(BINARY).header("it's €", BINARY);
    tombstone.headers.push(("it's €".to_owned(), None));
    [tombstone, OutputRecord::new("invoices").value(BINARY)]
}

/// What the forwarder stores for the order at `offset`, in its second attempt.
pub(super) fn content(offset: u64) -> String {
    let (origin, headers) = ((offset, Some(TIMESTAMP_MS), 2), [("it's €", Some(BINARY))]);
    format!("{origin:?} {:?} {headers:?}", Some(BINARY))
}

fn broker_with_orders() -> Kafka {
    let kafka = broker(1).unwrap();
    let producer: BaseProducer =
        kafka.client_config().set("enable.idempotence", "true").create().unwrap();

    for cents in ["1", "-2", "-5"] {
        let headers = OwnedHeaders::new().insert(Header { key: "it's €", value: Some(BINARY) });
        let record = BaseRecord::to("orders").key(BINARY).payload(cents).headers(headers);
        producer.send(record.timestamp(TIMESTAMP_MS)).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    kafka
}
