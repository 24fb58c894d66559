//! The markers of parallel keys in PostgreSQL: those that a release has left, and those that a program cannot read.

use std::thread;

use tenure::postgres::Tx;
use tenure::{Message, Service, Settings};
use tenure_harness::cluster::block_on;
use tenure_harness::servers::Kafka;
use tenure_harness::wait::eventually;
use tokio::sync::oneshot;

use crate::deployment::{Deployment, broker, shut_down};
use crate::local::adopt_topic_id;
use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST, Release, WITH_PARALLEL_KEYS};
use crate::shop::orders;
use crate::sinks::Store;

const ORDERS: [&str; 6] = ["1", "2", "3", "4", "5", "6"];
/// Blocks two of the orders, so that two ranges finish beyond the offset.
const BLOCKING_TABLE: &str =
    "CREATE TABLE bills (cents bigint CONSTRAINT down CHECK (cents NOT IN (2, 5)));";
const UNBLOCK: &str = "ALTER TABLE bills DROP CONSTRAINT down;";

const BILLS: &str = "SELECT string_agg(cents::text, ' ' ORDER BY cents) FROM bills";
const MARKERS: &str = "SELECT count(*) FROM tenure_fence_done";
const OFFSET: &str = "SELECT next_offset FROM tenure_fence";

/// Registers as a `Consumer` does, and returns the SQLSTATE.
const REGISTER: &str = "
    CREATE OR REPLACE FUNCTION register() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        PERFORM tenure_fence_register(resource, epoch + 1, 'consumer') FROM tenure_fence;
        RETURN '00000';
    EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END $$;
    SELECT register()";

#[test]
fn recorded_markers_are_skipped_with_and_without_parallel_keys() {
    let Some(kafka) = broker_with_orders() else { return };

    for &release in WITH_PARALLEL_KEYS {
        for has_parallel_keys in [true, false] {
            let dump = release.recorded("keys/postgres.sql", || record(release, &kafka));
            let Some(shop) = deployment(CURRENT, &kafka) else { return };
            shop.store.load(&dump);
            assert_eq!(shop.store.column(MARKERS), ["2"], "{release:?}");
            shop.store.load(UNBLOCK);
            adopt_topic_id(&shop.store, &kafka, &["tenure_fence_done"]);

            run_current(&shop, has_parallel_keys, OFFSET, "6");

            assert_eq!(shop.store.column(BILLS), [ORDERS.join(" ")], "{release:?}");
            assert_eq!(shop.store.column(MARKERS), ["0"], "{release:?}");
        }
    }
}

#[test]
fn program_without_markers_is_refused_until_a_service_without_the_option_has_removed_them() {
    let Some(kafka) = broker_with_orders() else { return };
    let Some(shop) = deployment(CURRENT, &kafka) else { return };
    shop.store.load(BLOCKING_TABLE);

    run_current(&shop, true, BILLS, "1 3 4 6");
    assert_eq!(shop.store.column(REGISTER), ["TN005"]);

    shop.store.load(UNBLOCK);
    run_current(&shop, false, OFFSET, "6");
    assert_eq!(shop.store.column(REGISTER), ["00000"]);
    assert_eq!(shop.store.column(BILLS), [ORDERS.join(" ")]);
}

#[test]
fn last_release_skips_the_markers_of_this_one_after_a_rollback() {
    let Some(()) = LAST.require_source() else { return };
    let Some(kafka) = broker_with_orders() else { return };
    let Some(shop) = deployment(CURRENT, &kafka) else { return };
    shop.store.load(BLOCKING_TABLE);
    run_current(&shop, true, BILLS, "1 3 4 6");
    shop.store.load(UNBLOCK);

    run_released(&shop, LAST, OFFSET, "6");

    assert_eq!(shop.store.column(BILLS), [ORDERS.join(" ")]);
}

fn record(release: Release, kafka: &Kafka) -> String {
    let shop = deployment(release, kafka).unwrap();
    shop.store.load(BLOCKING_TABLE);

    run_released(&shop, release, BILLS, "1 3 4 6");
    shop.store.dump()
}

fn broker_with_orders() -> Option<Kafka> {
    broker(1).inspect(|kafka| kafka.produce("orders", 0, &ORDERS))
}

fn deployment(release: Release, kafka: &Kafka) -> Option<Deployment<'_>> {
    let store = Store::empty("postgres")?;
    Some(Deployment { nodes: Nodes::start(release, 1, ""), store, kafka, lease_ttl: "15s" })
}

/// Runs a release's service with parallel keys until `query` returns `expected`.
fn run_released(shop: &Deployment<'_>, release: Release, query: &str, expected: &str) {
    let arguments = ["run-keys", "postgres", &shop.store.url()];
    let service = shop.spawn("released", release.program("shop").args(arguments));

    shop.reaches(query, expected, &service);
    shut_down(service);
}

/// Runs a service in this process until `query` returns `expected`.
fn run_current(shop: &Deployment<'_>, has_parallel_keys: bool, query: &str, expected: &str) {
    async fn bill(cents: Message<i64>, tx: &mut Tx) -> tenure::Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
        Ok(())
    }

    let variables = shop.variables("current");
    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let service = Service::new(Settings::from_variables("shop", lookup).unwrap());
    let service = service.on(orders(has_parallel_keys), bill);
    let (stop, stopped) = oneshot::channel::<()>();
    let running = service.run_until(async { drop(stopped.await) });
    let service = thread::spawn(move || block_on(running));

    eventually(|| shop.store.column(query), |found| found == &[expected] || service.is_finished());
    drop(stop);
    service.join().unwrap().unwrap();
}
