//! A rollback from a service with parallel keys to a release that does not know its markers.

use std::thread;

use tenure::postgres::Tx;
use tenure::{Message, Service, Settings, Topic};
use tenure_harness::cluster::block_on;
use tenure_harness::process::Process;
use tenure_harness::wait::{TIMEOUT, eventually};
use tokio::sync::oneshot;

use crate::deployment::{Deployment, broker, shut_down};
use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST};
use crate::sinks::Store;

const BILLS: &str = "SELECT string_agg(cents::text, ' ' ORDER BY cents) FROM bills";
const MARKERS: &str = "SELECT count(*) FROM tenure_fence_done";
const FENCE: &str = "SELECT epoch, next_offset FROM tenure_fence";

#[test]
fn release_without_markers_is_refused_until_a_service_without_the_option_has_removed_them() {
    let Some(()) = LAST.require_source() else { return };
    let (Some(kafka), Some(store)) = (broker(1), Store::empty("postgres")) else { return };
    store.load("CREATE TABLE bills (cents bigint CONSTRAINT down CHECK (cents <> 2));");
    let shop =
        Deployment { nodes: Nodes::start(CURRENT, 1, ""), store, kafka: &kafka, lease_ttl: "15s" };

    kafka.produce("orders", 0, &["1", "2", "3", "4"]);
    run_current(&shop, Topic::json("orders").parallel_keys(4), BILLS, "1 3 4");
    shop.store.load("ALTER TABLE bills DROP CONSTRAINT down;");
    let fence = shop.store.column(FENCE);

    // The refusal must outlast the SQL that this release installs at its start.
    let refused = released(&shop);
    refused.wait_for_line(|line| line.contains("TN005"), TIMEOUT).unwrap();
    shut_down(refused);
    assert_eq!(shop.store.column(FENCE), fence);
    assert_eq!(shop.store.column(BILLS), ["1 3 4"]);

    run_current(&shop, Topic::json("orders"), MARKERS, "0");

    kafka.produce("orders", 0, &["5"]);
    let admitted = released(&shop);
    shop.reaches("SELECT next_offset FROM tenure_fence", "5", &admitted);
    assert_eq!(shop.store.column(BILLS), ["1 2 3 4 5"]);
    shut_down(admitted);

    // The option works again after the rollback.
    kafka.produce("orders", 0, &["6"]);
    run_current(&shop, Topic::json("orders").parallel_keys(4), BILLS, "1 2 3 4 5 6");
}

fn released(shop: &Deployment<'_>) -> Process {
    shop.spawn("old", LAST.program("shop").args(["run", "postgres", &shop.store.url()]))
}

/// Runs a service in this process until `query` returns `expected`.
fn run_current(shop: &Deployment<'_>, topic: Topic<i64>, query: &str, expected: &str) {
    async fn bill(cents: Message<i64>, tx: &mut Tx) -> tenure::Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
        Ok(())
    }

    let variables = shop.variables("current");
    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let service = Service::new(Settings::from_variables("shop", lookup).unwrap());
    let (stop, stopped) = oneshot::channel::<()>();
    let running = service.on(topic, bill).run_until(async { drop(stopped.await) });
    let service = thread::spawn(move || block_on(running));

    eventually(|| shop.store.column(query), |found| found == &[expected] || service.is_finished());
    drop(stop);
    service.join().unwrap().unwrap();
}
