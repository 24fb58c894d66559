//! The example in one group with a Rust and a Python member, under faults.
//!
//! The example's process also runs a `@KafkaListener` in a group of its own, which meets the same faults.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use tenure_harness::pipeline::Database;
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::eventually;
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Postgres, require};

use super::billing::{BY_KAFKA, BY_TENURE, Billing, Member, PARTITIONS, numbers};

const PYTHON: &str = "psycopg";
const LEASE: Duration = Duration::from_secs(5);
const PHASE_RECORDS: u32 = 60;

/// The advisory locks for which the two listeners wait.
const TENURE_GATE: u32 = 1;
const KAFKA_GATE: u32 = 2;

/// The second half of each phase passes a gate, between the insert and the commit.
const SCHEMA: &str = "
    CREATE ROLE rust LOGIN SUPERUSER;
    CREATE ROLE psycopg LOGIN SUPERUSER;
    CREATE TABLE orders (id bigint, attempt bigint, writer text DEFAULT session_user);
    CREATE FUNCTION pass_gate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock_shared(CASE NEW.customer WHEN 'spring-kafka' THEN 2 ELSE 1 END);
        RETURN NULL;
    END $$;
    CREATE TRIGGER gate AFTER INSERT ON bill FOR EACH ROW WHEN (NEW.order_number % 60 >= 30)
        EXECUTE FUNCTION pass_gate()";

struct Scenario {
    billing: Billing,
    db: Database,
    total: u32,
}

#[test]
fn mixed_group_handles_each_record_once_while_spring_kafka_repeats_some() {
    let (Some(billing), Some(_)) = (Billing::new(), require(Package::shared())) else { return };
    let Some(mut server) = require(Postgres::start()) else { return };
    let mut scenario = Scenario { billing, db: Database::connect(&server.url()), total: 0 };

    let mut spring = scenario.start_spring();
    scenario.db.sql(SCHEMA);
    let (rust, mut python) = (scenario.start_link(RUST_LINK), scenario.start_link(PYTHON));

    // Suspensions. Spring's falls inside a transaction.
    scenario.send_until_blocked(&[TENURE_GATE]);
    spring.0.pause();
    scenario.open_gates();
    scenario.wait_for_rows();
    spring.0.resume();

    scenario.wait_for_three_owners();
    rust.0.pause();
    scenario.send();
    scenario.wait_for_rows();
    rust.0.resume();

    // Kills. Spring Kafka has stored a part of its poll, but not its offset.
    scenario.wait_for_spring_kafka();
    let repeats_before = scenario.repeats_of_spring_kafka();
    scenario.send_until_blocked(&[TENURE_GATE, KAFKA_GATE]);
    spring.0.kill();
    python.0.kill();
    scenario.open_gates();
    let _restarted = (scenario.start_link(PYTHON), scenario.start_spring());
    scenario.wait_for_spring_kafka();
    assert!(scenario.repeats_of_spring_kafka() > repeats_before);

    // A crash of the database, during a transaction.
    scenario.send_until_blocked(&[TENURE_GATE]);
    server.restart();
    scenario.db = Database::connect(&server.url());
    scenario.wait_for_rows();

    // The members continue after their leases have ended.
    scenario.wait_for_three_owners();
    let rows_before = scenario.rows().len();
    scenario.billing.cluster.kill(1);
    thread::sleep(LEASE);
    scenario.send();
    eventually(|| scenario.rows().len(), |rows| *rows > rows_before);
    scenario.billing.cluster.run(1);

    scenario.wait_for_three_owners();
    scenario.send();
    scenario.audit();
}

impl Scenario {
    fn start_spring(&self) -> Member {
        let kafka_group = format!("billing.kafka-group={}-kafka", self.billing.group);
        let lease = format!("tenure.service.lease-ttl={}s", LEASE.as_secs());
        let properties = [
            &kafka_group,
            &lease,
            "tenure.service.lease-check=off",
            "spring.kafka.consumer.properties.session.timeout.ms=6000",
            "spring.main.web-application-type=none",
        ];
        self.billing.start(&self.db, &properties)
    }

    fn start_link(&self, driver: &str) -> Member {
        let billing = &self.billing;
        let mut link = link_program(driver);
        link.env("GROUP", &billing.group).env("TOPICS", &billing.orders);
        link.env("OUTPUT", &billing.invoices.topic);
        link.env("DATABASE_URL", self.db.url.replace("//tenure@", &format!("//{driver}@")));
        link.env("KAFKA_BOOTSTRAP", &billing.bootstrap);
        link.env("TENURE_COORDINATORS", billing.cluster.addresses().join(","));
        link.env("TENURE_LEASE_TTL", format!("{}s", LEASE.as_secs()));
        link.env("TENURE_LEASE_CHECK", "off").env("TENURE_STARTUP_TIMEOUT", "2m");

        // At this position, it rejects and defers no order.
        Member(Process::spawn(driver, link.env("LINK", "-9")))
    }

    fn send(&mut self) {
        self.billing.send(self.total..self.total + PHASE_RECORDS);
        self.total += PHASE_RECORDS;
    }

    /// Sends more if the example has lost its partitions to a busy machine.
    fn send_until_blocked(&mut self, gates: &[u32]) {
        self.wait_for_three_owners();
        for gate in gates {
            self.db.sql(&format!("SELECT pg_advisory_lock({gate})"));
        }
        self.send();

        let waiting = "SELECT count(DISTINCT objid) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
        loop {
            let state = || (self.db.sql(waiting) == gates.len().to_string(), self.has_all_rows());
            if eventually(state, |(is_blocked, has_passed)| *is_blocked || *has_passed).0 {
                return;
            }
            self.wait_for_three_owners();
            self.send();
        }
    }

    fn open_gates(&self) {
        self.db.sql("SELECT pg_advisory_unlock_all()");
    }

    fn wait_for_three_owners(&self) {
        let owners = || {
            let group = self.billing.cluster.describe(&self.billing.group).ok()?;
            Some(Vec::from_iter(group.partitions.into_iter().map(|partition| partition.member)))
        };
        let is_balanced = |owners: &[String]| {
            owners.len() == usize::from(PARTITIONS)
                && !owners.contains(&String::new())
                && BTreeSet::from_iter(owners).len() == 3
        };
        eventually(owners, |owners| owners.as_deref().is_some_and(is_balanced));
    }

    /// The sorted order numbers that the group has stored.
    fn rows(&self) -> Vec<u32> {
        let query = format!(
            "SELECT order_number FROM {BY_TENURE} UNION ALL SELECT id FROM orders ORDER BY 1"
        );
        numbers(&self.db.rows(&query))
    }

    fn has_all_rows(&self) -> bool {
        BTreeSet::from_iter(self.rows()) == BTreeSet::from_iter(0..self.total)
    }

    fn wait_for_rows(&self) {
        eventually(|| self.has_all_rows(), |has_all| *has_all);
    }

    fn wait_for_spring_kafka(&self) {
        let query = format!("SELECT count(DISTINCT order_number) FROM {BY_KAFKA}");
        self.db.reaches(&query, &self.total.to_string());
    }

    fn repeats_of_spring_kafka(&self) -> u32 {
        let query = format!("SELECT count(*) - count(DISTINCT order_number) FROM {BY_KAFKA}");
        self.db.sql(&query).parse().unwrap()
    }

    fn audit(&self) {
        self.wait_for_rows();
        self.db.reaches("SELECT count(*) FROM tenure_outbox", "0");

        let expected = Vec::from_iter(0..self.total);
        assert_eq!(self.billing.published(expected.len()), expected);
        assert_eq!(self.rows(), expected);

        let writers =
            format!("SELECT writer FROM orders UNION SELECT 'spring' FROM {BY_TENURE} ORDER BY 1");
        assert_eq!(self.db.sql(&writers), "psycopg rust spring");
    }
}
