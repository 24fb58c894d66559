//! Processes that store and publish orders: each driver alone, and two languages in a chain under faults.

use std::collections::BTreeMap;
use std::ops::Range;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Database, LONG_LEASE, Output};
use tenure_harness::process::Process;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Kafka, PgBouncer, Postgres, SERVICE, require};
use tenure_harness::tier::Tier;

use crate::embedded::{TIMEOUT, bills_pipeline, eventually};
use crate::members::{evict_client, settle};

pub(super) const ORDERS: &str = "CREATE TABLE orders (id bigint, attempt bigint)";
const PARTITIONS: u16 = 8;
const KEYS: i64 = 200;
const PHASES: i64 = 5;

fn is_rejected(id: i64, position: i64) -> bool {
    id % 1999 == position
}

fn is_deferred(id: i64, position: i64) -> bool {
    id % 997 == position + 2
}

pub(super) fn order(id: i64) -> String {
    format!(r#"{{"kind":"order","id":{id}}}"#)
}

/// One service of the chain, with two processes.
struct Link<'a> {
    cluster: &'a Cluster,
    position: i64,
    drivers: [&'static str; 2],
    db: Database,
    variables: Vec<(&'static str, String)>,
    processes: Vec<Process>,
}

impl Link<'_> {
    fn spawn(&self, at: usize) -> Process {
        let mut command = link_program(self.drivers[at]);
        command.envs(self.variables.iter().cloned()).env("LINK", self.position.to_string());
        // The second process shares transactions, in which a rejection or a deferral repeats earlier records.
        command.env("TENURE_TRANSACTION_PER_MESSAGE", if at == 0 { "on" } else { "off" });
        command.env("TENURE_BATCH_RECORDS", "100");
        // Only the databases and Kafka stand between a stale process and the records.
        command.env("TENURE_LEASE_CHECK", "off");
        command.envs([LONG_LEASE]).env("TENURE_CLIENT_NAME", at.to_string());
        command.env("GROUP", self.group());
        Process::spawn(
            "link",
            command.env("TENURE_STARTUP_TIMEOUT", "2m").env("TENURE_LOG", "error"),
        )
    }

    fn group(&self) -> String {
        format!("link-{}", self.position)
    }

    fn settle(&self) {
        settle(self.cluster, &self.group(), 2);
    }

    fn evict(&self, at: usize) {
        evict_client(self.cluster, &self.group(), &at.to_string());
    }

    fn kill_and_restart(&mut self, at: usize) {
        self.processes[at].kill();
        self.evict(at);
        self.processes[at] = self.spawn(at);
    }

    fn relay(&self) -> String {
        self.db.sql("SELECT holder FROM tenure_fence WHERE resource LIKE 'outbox/%'")
    }

    fn wait_for_rows(&self, count: usize) {
        let rows = || self.db.sql("SELECT count(*) FROM orders").parse::<usize>().unwrap();
        // The timeout applies to each advance.
        let mut known = 0;
        while known < count {
            known = eventually(rows, |found| *found > known);

            // Under a steady flow, each count is an advance, and counting without a pause would occupy a processor.
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }

    /// The orders below `end` that pass this link.
    fn passing(&self, end: i64) -> Vec<i64> {
        (0..end)
            .filter(|id| !(1..=self.position).any(|position| is_rejected(*id, position)))
            .collect()
    }

    fn audit(&self, output: &Output, end: i64) {
        let expected = self.passing(end);
        self.wait_for_rows(expected.len());
        let waiting = "SELECT count(*) FROM (SELECT id::text FROM tenure_outbox UNION ALL SELECT id FROM tenure_deferred) AS t";
        eventually(|| self.db.sql(waiting), |count| count == "0");

        let attempt = |id| if is_deferred(id, self.position) { 3 } else { 1 };
        let rows = Vec::from_iter(expected.iter().map(|id| format!("{id}|{}", attempt(*id))));
        assert!(
            self.db.sql("SELECT * FROM orders ORDER BY id") == rows.join(" "),
            "link {}: wrong rows",
            self.position
        );

        let mut published = ids(output, expected.len());
        let mut last = BTreeMap::new();
        for id in published.iter().filter(|id| !(1..=self.position).any(|at| is_deferred(**id, at)))
        {
            assert!(
                last.insert(id % KEYS, id) < Some(id),
                "link {}: {id} is out of order",
                self.position
            );
        }
        published.sort_unstable();
        assert!(
            published == expected,
            "link {}: {} events for {} rows",
            self.position,
            published.len(),
            expected.len()
        );

        let letters = || self.db.sql("SELECT count(*) FROM tenure_dead_letter");
        let rejected = (0..end).filter(|id| is_rejected(*id, self.position)).count();
        eventually(letters, |count| *count == rejected.to_string());
    }
}

impl Drop for Link<'_> {
    #[allow(clippy::print_stderr, reason = "the test runner captures it")]
    fn drop(&mut self) {
        for process in self.processes.iter().filter(|_| std::thread::panicking()) {
            eprintln!("a process of link {} printed:\n{}", self.position, process.tail());
        }
    }
}

fn ids(output: &Output, count: usize) -> Vec<i64> {
    let id = |value: Vec<u8>| {
        serde_json::from_slice::<serde_json::Value>(&value).unwrap()["id"].as_i64()
    };
    output
        .wait_for(count)
        .into_iter()
        .map(|(_, record)| id(record.value.unwrap()).unwrap())
        .collect()
}

fn produce(producer: &BaseProducer, topic: &str, ids: Range<i64>) {
    for id in ids {
        let (key, value) = ((id % KEYS).to_string(), order(id));
        producer
            .send(BaseRecord::to(topic).key(&key).payload(&value))
            .map_err(|(error, _)| error)
            .unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}

/// The first link is behind a proxy that loses responses, and the second behind PgBouncer. An `own` broker restarts.
fn run_chain(mut own: Option<Kafka>, total: i64, drivers: [[&'static str; 2]; 2]) {
    let Some(kafka) = own.as_ref().or_else(|| require(Kafka::shared())) else { return };
    let (Some(plain), Some(secured)) =
        (require(Postgres::shared()), require(Postgres::start_secured()))
    else {
        return;
    };
    let (Some(pooler), Some(_)) =
        (require(PgBouncer::start(secured.port())), require(Package::shared()))
    else {
        return;
    };
    let (cluster, proxy) = (Cluster::start(1), Proxy::to_port(plain.port()));
    let [orders, invoices, receipts, naive] = [(); 4].map(|()| Output::new(kafka, PARTITIONS, &[]));

    let link = |position: i64, server: &Postgres, input: &Output, output: &Output| {
        let database = server.new_database();
        let mut variables = vec![
            ("TOPICS", input.topic.clone()),
            ("OUTPUT", output.topic.clone()),
            ("KAFKA_BOOTSTRAP", kafka.bootstrap().to_owned()),
            ("TENURE_COORDINATORS", cluster.addresses().join(",")),
            ("NAIVE_OUTPUT", naive.topic.clone()),
        ];
        let url = if position == 1 {
            plain.url_of(&database, proxy.port())
        } else {
            secured.secured_url(&database, pooler.port())
        };
        variables.push(("DATABASE_URL", url));

        let drivers = drivers[usize::from(position == 2)];
        let db = Database::connect(&server.url_of(&database, server.port()));
        Link { cluster: &cluster, position, drivers, db, variables, processes: Vec::new() }
    };
    let mut links = [link(1, plain, &orders, &invoices), link(2, &secured, &invoices, &receipts)];
    links[0].db.sql(ORDERS);
    links[1].db.sql(&format!(
        "GRANT CREATE ON SCHEMA public TO {SERVICE}; SET ROLE {SERVICE}; {ORDERS}; RESET ROLE"
    ));

    let producer = kafka.client_config().set("enable.idempotence", "true").create().unwrap();
    let mut phases = (0..PHASES).map(|phase| phase * total / PHASES..(phase + 1) * total / PHASES);
    let mut next_phase = || produce(&producer, &orders.topic, phases.next().unwrap());
    let share = |halves: i64| usize::try_from(halves * total / PHASES / 2).unwrap();

    // The first process of each link becomes its relay.
    next_phase();
    for link in &mut links {
        link.processes.push(link.spawn(0));
    }
    links[1].wait_for_rows(1);
    eventually(|| links[1].relay(), |holder| !holder.is_empty());
    let first_relays = links.each_ref().map(Link::relay);
    for link in &mut links {
        link.processes.push(link.spawn(1));
    }
    links.iter().for_each(Link::settle);

    for pattern in ["WITH first AS", "CLOSE tenure_transaction"] {
        proxy.hold_answers_after(pattern.as_bytes());
        next_phase();
        assert!(proxy.answer_kept(TIMEOUT));
        proxy.cut();
        proxy.release();
    }

    next_phase();
    links[1].wait_for_rows(share(4));
    // On a busy machine, the second process may have become the relay.
    let relays = links.each_ref().map(Link::relay);
    let [paused, killed] = [0, 1].map(|at| usize::from(relays[at] != first_relays[at]));
    links[0].processes[paused].pause();
    links[0].evict(paused);
    links[1].kill_and_restart(killed);

    next_phase();
    eventually(|| links[0].relay(), |holder| *holder != relays[0]);
    links[0].processes[paused].resume();
    own.iter_mut().for_each(Kafka::restart);
    links[0].kill_and_restart(1);

    links[0].audit(&invoices, total);
    links[1].audit(&receipts, total);
    assert_ne!(links[1].relay(), relays[1]);

    let mut produced_in_handler = ids(&naive, 1);
    produced_in_handler.sort_unstable();
    assert!(produced_in_handler.windows(2).any(|pair| pair[0] == pair[1]));
}

#[test]
fn chained_services_store_and_publish_each_order_once_under_faults() {
    let total = if Tier::current() == Tier::Full { 10_000 } else { 2_500 };
    run_chain(None, total, [[RUST_LINK; 2], ["psycopg"; 2]]);
}

/// This keeps two processors busy for minutes, beside which other tests miss their bounds.
mod alone {
    use super::*;

    /// The second group has a process in each language.
    #[test]
    #[ignore = "full tier"]
    fn long_chain_also_survives_a_broker_restart() {
        let Some(broker) = require(Kafka::start_with("")) else { return };
        run_chain(Some(broker), 200_000, [["psycopg"; 2], [RUST_LINK, "psycopg_async"]]);
    }
}

fn driver_publishes_defers_filters_and_calls_back(driver: &str) {
    let (Some(pipeline), Some(_)) = (bills_pipeline(1), require(Package::shared())) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.db.sql(ORDERS);
    pipeline.produce(0, &[&order(0), &order(1), &order(3), r#"{"kind":"refund"}"#, &order(4)]);
    let worker =
        pipeline.start_worker(link_program(driver), &[("LINK", "1"), ("OUTPUT", &output.topic)]);

    output.has(&pipeline, &[0, 4, 3].map(order).join(" "));
    assert_eq!(pipeline.db.sql("SELECT * FROM orders ORDER BY id"), "0|1 3|3 4|1");
    assert_eq!(
        pipeline.db.sql("SELECT record_offset, reason FROM tenure_dead_letter"),
        "1|unlucky"
    );

    worker.prints("committed 3 ");
    let fence = pipeline
        .db
        .sql("SELECT resource || ' ' || epoch FROM tenure_fence WHERE resource LIKE '%/0'");
    let mut calls = worker.process.lines();
    calls.retain(|line| line.starts_with("committed "));
    assert_eq!(calls, [0, 4, 3].map(|id| format!("committed {id} {fence}")));
}

macro_rules! drivers {
    ($($driver:ident,)*) => {$(
        #[test]
        fn $driver() {
            driver_publishes_defers_filters_and_calls_back(stringify!($driver));
        }
    )*};
}

drivers! {
    psycopg,
    asyncpg,
    sqlalchemy_async,
    django,
    psycopg_async,
    sqlalchemy,
    sqlalchemy_psycopg2,
    sqlalchemy_asyncpg,
}
