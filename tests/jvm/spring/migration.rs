//! A rolling deployment that sets `tenure.listener-groups`, and faults of the application afterwards.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use tenure_harness::pipeline::{Database, LONG_LEASE, Pipeline, TIMEOUT, eventually, get};
use tenure_harness::servers::{Postgres, free_port, require};

use super::billing::{Billing, Member, numbers};

const ROUND_PAUSE: Duration = Duration::from_millis(250);
const ROUND_RECORDS: u32 = 6;

/// Each partition has invalid orders, which the error handler forwards.
const INVALID_EVERY: u32 = 5;

/// The orders that one fault meets.
const FAULT_RECORDS: u32 = 30;

const BY_OLD: &str = "bill WHERE release = 'old'";
const BY_NEW: &str = "bill WHERE release IS NULL";

/// A bill passes the first gate before its commit, and a forwarded order the second.
const GATES: &str = "
    CREATE FUNCTION pass_gate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock_shared(TG_ARGV[0]::int);
        RETURN NULL;
    END $$;
    CREATE TRIGGER gate AFTER INSERT ON bill FOR EACH ROW EXECUTE FUNCTION pass_gate(1);
    CREATE TRIGGER gate AFTER INSERT ON tenure_outbox FOR EACH ROW
        WHEN (cardinality(NEW.header_names) > 3) EXECUTE FUNCTION pass_gate(2)";

#[test]
fn each_record_has_one_effect_through_a_rolling_switch_and_later_faults() {
    let Some(mut server) = require(Postgres::start()) else { return };
    let Some(mut billing) = Billing::new(Database::connect(&server.url())) else { return };
    billing.invalid_every = Some(INVALID_EVERY);

    let (first, mut total) = switch(&billing);
    let mut second = start_replica(&billing, "second", &[]);
    billing.pipeline.db.sql(GATES);

    // A suspension, inside the transaction of a recoverer.
    send_until_blocked(&billing, &mut total, 2);
    first.0.pause();
    open_gates(&billing);
    billing.evict("first");
    audit(&billing, total);
    first.0.resume();

    // A crash of the database, inside that of a listener. The error handler must not see it.
    send_until_blocked(&billing, &mut total, 1);
    server.restart();
    billing.pipeline.db = Database::connect(&server.url());
    audit(&billing, total);

    // A kill, inside that of a recoverer.
    send_until_blocked(&billing, &mut total, 2);
    second.0.kill();
    open_gates(&billing);
    billing.evict("second");
    audit(&billing, total);
}

/// Replaces the application without the property under load. Returns the new one and the number of orders.
fn switch(billing: &Billing) -> (Member, u32) {
    let db = &billing.pipeline.db;
    let mut old = billing.start(&[
        "tenure.listener-groups=",
        "spring.datasource.hikari.connection-init-sql=SET billing.release = 'old'",
        // With several, a consumer that leaves would hand its partitions to one that is about to.
        "spring.kafka.listener.concurrency=1",
        "spring.main.web-application-type=none",
    ]);
    db.sql("ALTER TABLE bill ADD release text DEFAULT current_setting('billing.release', true)");

    let count =
        |rows: &str| db.sql(&format!("SELECT count(*) FROM {rows}")).parse::<u32>().unwrap();
    under_load(billing, || {
        eventually(|| count(BY_OLD), |rows| *rows > 0);

        let port = free_port();
        let listen = format!("server.port={port}");
        let new = start_replica(billing, "first", &[&listen, "server.address=127.0.0.1"]);
        let health = || get(&format!("127.0.0.1:{port}"), "/actuator/health");
        eventually(health, |response| response.contains(r#""tenure":{"status":"UP""#));

        // The new release is ready, and waits while the old one continues.
        let before = count(BY_OLD);
        eventually(|| count(BY_OLD), |rows| *rows > before + 12 * ROUND_RECORDS);
        assert_eq!(count(BY_NEW), 0);

        old.0.terminate();
        assert!(old.0.wait(TIMEOUT).is_some(), "the old release did not stop");
        eventually(|| count(BY_NEW), |rows| *rows > 0);
        new
    })
}

/// Without `web` properties, it has no web server.
fn start_replica(billing: &Billing, client: &str, web: &[&str]) -> Member {
    let client = format!("tenure.service.client-name={client}");
    let lease = format!("tenure.service.lease-ttl={}", LONG_LEASE.1);
    let own =
        [&client, &lease, "tenure.service.lease-check=off", "tenure.service.settling-period=2s"];

    let web = if web.is_empty() { &["spring.main.web-application-type=none"] } else { web };
    billing.start(&[&own, web].concat())
}

/// Closes a gate, and sends orders until both replicas have a transaction that waits there.
fn send_until_blocked(billing: &Billing, total: &mut u32, gate: u32) {
    let Pipeline { cluster, db, name, .. } = &billing.pipeline;
    let partitions = || cluster.describe(name).unwrap_or_default().partitions;
    eventually(partitions, |all| {
        BTreeSet::from_iter(all.iter().map(|info| &info.member)).len() == 2
            && all.iter().all(|info| info.acquired && info.member == info.target_member)
    });
    audit(billing, *total);

    db.sql(&format!("SELECT pg_advisory_lock({gate})"));
    billing.send(*total..*total + FAULT_RECORDS);
    *total += FAULT_RECORDS;

    // Each replica has three partitions.
    let waiting = "SELECT count(*) > 3 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    db.reaches(waiting, "t");
}

fn open_gates(billing: &Billing) {
    billing.pipeline.db.sql("SELECT pg_advisory_unlock_all()");
}

/// Each valid order has one bill and one invoice, and each other one was forwarded once.
fn audit(billing: &Billing, total: u32) {
    let db = &billing.pipeline.db;
    let (invalid, valid): (Vec<u32>, Vec<u32>) =
        (0..total).partition(|number| number.is_multiple_of(INVALID_EVERY));

    db.reaches("SELECT count(DISTINCT order_number) FROM bill", &valid.len().to_string());
    billing.forwarded(invalid.len());
    db.reaches("SELECT count(*) FROM tenure_outbox", "0");

    assert_eq!(numbers(&db.rows("SELECT order_number FROM bill ORDER BY 1")), valid);
    assert_eq!(billing.published(valid.len()), valid);
    assert_eq!(billing.forwarded(invalid.len()), invalid);
}

/// Also returns the number of orders that were sent.
fn under_load<T>(billing: &Billing, work: impl FnOnce() -> T) -> (T, u32) {
    thread::scope(|scope| {
        let (running, has_ended) = mpsc::channel::<()>();
        let load = scope.spawn(move || {
            let mut total = 0;
            while has_ended.recv_timeout(ROUND_PAUSE) == Err(RecvTimeoutError::Timeout) {
                billing.send(total..total + ROUND_RECORDS);
                total += ROUND_RECORDS;
            }
            total
        });

        let result = work();
        drop(running);
        (result, load.join().unwrap())
    })
}
