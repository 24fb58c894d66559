//! The example in one group with a Rust and a Python member, under faults.
//!
//! The example's process also runs a listener on Spring Kafka, in a group of its own, which meets the same faults.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Database, LONG_LEASE, Pipeline, eventually};
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Postgres, require};

use super::billing::{BY_KAFKA, BY_TENURE, Billing, Member, numbers};

const PYTHON: &str = "psycopg";
const SPRING: &str = "spring";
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

/// The example's servers, and the number of orders that were sent.
struct MixedGroup {
    billing: Billing,
    total: u32,
}

#[test]
fn mixed_group_handles_each_record_once_while_spring_kafka_repeats_some() {
    let Some(_) = require(Package::shared()) else { return };
    let Some(mut server) = require(Postgres::start()) else { return };
    let Some(mut billing) = Billing::new(Database::connect(&server.url())) else { return };
    billing.pipeline.cluster = Arc::new(Cluster::start(1));
    let mut group = MixedGroup { billing, total: 0 };

    let mut spring = group.start_spring();
    group.db().sql(SCHEMA);
    let rust = group.start_link(RUST_LINK);
    let mut python = group.start_link(PYTHON);

    // Suspensions. Spring's falls inside a transaction.
    group.send_until_blocked(&[TENURE_GATE]);
    spring.0.pause();
    group.open_gates();
    group.billing.evict(SPRING);
    group.wait_for_rows();
    spring.0.resume();

    group.wait_for_three_owners();
    rust.0.pause();
    group.send();
    group.billing.evict(RUST_LINK);
    group.wait_for_rows();
    rust.0.resume();

    // Kills. Spring Kafka has stored a part of its poll, but not its offset.
    group.wait_for_spring_kafka();
    let repeats_before = group.repeats_of_spring_kafka();
    group.send_until_blocked(&[TENURE_GATE, KAFKA_GATE]);
    spring.0.kill();
    python.0.kill();
    group.open_gates();
    group.billing.evict(SPRING);
    group.billing.evict(PYTHON);
    let _restarted = (group.start_link(PYTHON), group.start_spring());
    group.wait_for_spring_kafka();
    assert!(group.repeats_of_spring_kafka() > repeats_before);

    // A crash of the database, during a transaction.
    group.send_until_blocked(&[TENURE_GATE]);
    server.restart();
    group.billing.pipeline.db = Database::connect(&server.url());
    group.wait_for_rows();

    // The members continue without the node.
    group.wait_for_three_owners();
    group.node().kill(1);
    group.send();
    group.wait_for_rows();
    group.node().run(1);

    group.wait_for_three_owners();
    group.send();
    group.audit();
}

impl MixedGroup {
    fn db(&self) -> &Database {
        &self.billing.pipeline.db
    }

    fn node(&mut self) -> &mut Cluster {
        Arc::get_mut(&mut self.billing.pipeline.cluster).unwrap()
    }

    fn start_spring(&self) -> Member {
        let properties = [
            &format!("billing.kafka-group={}-kafka", self.billing.pipeline.name),
            &format!("tenure.service.client-name={SPRING}"),
            &format!("tenure.service.lease-ttl={}", LONG_LEASE.1),
            "tenure.service.lease-check=off",
            "spring.kafka.consumer.properties.session.timeout.ms=6000",
            "spring.main.web-application-type=none",
        ];
        self.billing.start(&properties)
    }

    /// The driver is also its client name and its role.
    fn start_link(&self, driver: &str) -> Member {
        let Billing { pipeline, invoices, .. } = &self.billing;
        let mut link = link_program(driver);
        link.envs(pipeline.variables()).env("GROUP", &pipeline.name).env("TOPICS", &pipeline.name);
        link.env("OUTPUT", &invoices.topic);
        link.env("DATABASE_URL", pipeline.db.url.replace("//tenure@", &format!("//{driver}@")));
        link.envs([LONG_LEASE]).env("TENURE_CLIENT_NAME", driver);
        link.env("TENURE_LEASE_CHECK", "off").env("TENURE_STARTUP_TIMEOUT", "2m");

        // At this position, it rejects and defers no order.
        Member(Process::spawn(driver, link.env("LINK", "-9")))
    }

    fn send(&mut self) {
        self.billing.send(self.total..self.total + PHASE_RECORDS);
        self.total += PHASE_RECORDS;
    }

    /// Closes the gates, and sends orders, of which the example gets some that wait there.
    fn send_until_blocked(&mut self, gates: &[u32]) {
        self.wait_for_three_owners();
        for gate in gates {
            self.db().sql(&format!("SELECT pg_advisory_lock({gate})"));
        }
        self.send();

        let waiting = "SELECT count(DISTINCT objid) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
        self.db().reaches(waiting, &gates.len().to_string());
    }

    fn open_gates(&self) {
        self.db().sql("SELECT pg_advisory_unlock_all()");
    }

    fn wait_for_three_owners(&self) {
        let Pipeline { cluster, name, .. } = &self.billing.pipeline;
        let partitions = || cluster.describe(name).unwrap_or_default().partitions;
        eventually(partitions, |all| {
            BTreeSet::from_iter(all.iter().map(|info| &info.member)).len() == 3
                && all.iter().all(|info| info.acquired && info.member == info.target_member)
        });
    }

    /// The sorted order numbers that the group has stored.
    fn rows(&self) -> Vec<u32> {
        let query = format!(
            "SELECT order_number FROM {BY_TENURE} UNION ALL SELECT id FROM orders ORDER BY 1"
        );
        numbers(&self.db().rows(&query))
    }

    fn has_all_rows(&self) -> bool {
        BTreeSet::from_iter(self.rows()) == BTreeSet::from_iter(0..self.total)
    }

    fn wait_for_rows(&self) {
        eventually(|| self.has_all_rows(), |has_all| *has_all);
    }

    fn wait_for_spring_kafka(&self) {
        let query = format!("SELECT count(DISTINCT order_number) FROM {BY_KAFKA}");
        self.db().reaches(&query, &self.total.to_string());
    }

    fn repeats_of_spring_kafka(&self) -> u32 {
        let query = format!("SELECT count(*) - count(DISTINCT order_number) FROM {BY_KAFKA}");
        self.db().sql(&query).parse().unwrap()
    }

    fn audit(&self) {
        self.wait_for_rows();
        self.db().reaches("SELECT count(*) FROM tenure_outbox", "0");

        let expected = Vec::from_iter(0..self.total);
        assert_eq!(self.billing.published(expected.len()), expected);
        assert_eq!(self.rows(), expected);

        let writers =
            format!("SELECT writer FROM orders UNION SELECT 'spring' FROM {BY_TENURE} ORDER BY 1");
        assert_eq!(self.db().sql(&writers), "psycopg rust spring");
    }
}
