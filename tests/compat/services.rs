//! Services of an earlier release, in both languages, through an upgrade, an outage and a rollback.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure::postgres::Tx;
use tenure::{Message, Service, Settings};
use tenure_core::level::NEWEST;
use tenure_harness::cluster::block_on;
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Kafka, require};
use tenure_harness::wait::TIMEOUT;

use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST, Release, THIRD, WITH_SERVICE};
use crate::sinks::Store;
use crate::upgrade::RAFT;

pub(crate) const PARTITIONS: u16 = 8;
const RECORD_INTERVAL: Duration = Duration::from_millis(10);
/// Longer than a lease.
const OUTAGE: Duration = Duration::from_secs(15);

#[test]
fn services_of_the_last_release_survive_the_upgrade_and_share_their_group_with_current_ones() {
    let Some(()) = LAST.require_source() else { return };
    upgrade_and_roll_back(LAST);
}

#[test]
#[ignore = "full tier"]
fn services_of_earlier_releases_survive_the_upgrade_and_share_their_group_with_current_ones() {
    WITH_SERVICE.into_iter().filter(|release| *release != LAST).for_each(upgrade_and_roll_back);
}

fn upgrade_and_roll_back(release: Release) {
    let Some(package) = require(Package::shared()) else { return };
    let released = Package::of(&release.build("source"), &release.build("libtenure_python.so"));
    release.build("shop");
    let Some(mut shop) = Shop::open(release) else { return };

    let old = [shop.released_rust(), shop.python(&released)];
    shop.runs_on(2);
    let mut new_python = shop.python(package);
    shop.runs_on(3);

    for node in 1..=3 {
        shop.nodes.stop(node);
        shop.nodes.run(node, CURRENT, "existing");
        shop.runs_on(3);
    }
    let nodes = &shop.nodes;
    nodes.wait_for("the new level", || nodes.json("cluster")["feature_level"] == NEWEST.0);
    let new_rust = shop.current_rust();
    shop.runs_on(4);

    // Members work through an outage, except those of the third release, which stop.
    let (least, most) =
        if release == THIRD { (2, PARTITIONS / 2) } else { (PARTITIONS, PARTITIONS) };
    (1..=3).for_each(|node| shop.nodes.kill(node));
    thread::sleep(OUTAGE);
    let produced = shop.feed.count();
    shop.nodes.wait_for("rows without coordinators", || shop.partitions_past(produced) >= least);
    assert!(shop.partitions_past(produced) <= most);
    (1..=3).for_each(|node| shop.nodes.run(node, CURRENT, "existing"));
    shop.runs_on(4);

    // A rollback: only members of the earlier release remain.
    new_python.kill();
    shop.runs_on(3);
    drop(new_rust);
    shop.runs_on(2);

    let _new = (shop.current_rust(), shop.python(package));
    for mut member in old {
        member.terminate();
        assert!(member.wait(TIMEOUT).is_some_and(|status| status.success()), "{}", member.tail());
    }
    shop.runs_on(2);
    shop.audit();
}

struct Shop {
    release: Release,
    feed: Feed,
    nodes: Nodes,
    store: Store,
    kafka: Kafka,
}

impl Shop {
    fn open(release: Release) -> Option<Self> {
        let (kafka, store) = (require(Kafka::start_with(""))?, Store::empty("postgres")?);
        kafka.create_topic("orders", PARTITIONS);
        store.column("CREATE TABLE bills (cents bigint)");
        let nodes = Nodes::start(release, 3, RAFT);
        Some(Self { release, nodes, feed: Feed::start(&kafka), store, kafka })
    }

    fn variables(&self) -> [(&'static str, String); 3] {
        [
            ("DATABASE_URL", self.store.address()),
            ("KAFKA_BOOTSTRAP", self.kafka.bootstrap().to_owned()),
            ("TENURE_COORDINATORS", self.nodes.addresses().join(",")),
        ]
    }

    fn spawn(&self, command: &mut Command) -> Process {
        Process::spawn("shop", command.envs(self.variables()))
    }

    fn python(&self, package: &Package) -> Process {
        self.spawn(package.python().arg("compat/shop.py"))
    }

    fn released_rust(&self) -> Process {
        self.spawn(self.release.program("shop").args(["run", "postgres", &self.store.address()]))
    }

    /// Runs in this process until the result is dropped.
    fn current_rust(&self) -> tokio::sync::oneshot::Sender<()> {
        async fn bill(cents: Message<i64>, tx: &mut Tx) -> tenure::Result<()> {
            tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
            Ok(())
        }

        let variables = self.variables();
        let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
        let service = Service::new(Settings::from_variables("shop", lookup).unwrap());
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let running = service.on("orders", bill).run_until(async { drop(stopped.await) });
        thread::spawn(move || block_on(running).unwrap());
        stop
    }

    /// Waits until `count` members own the partitions, all store new records, and the group has no problem.
    fn runs_on(&self, count: usize) {
        self.nodes.retry(CURRENT, "describe shop");
        self.nodes.wait_for(&format!("{count} owners"), || {
            let owners = self.nodes.partitions("shop").into_iter().map(|info| info.member);
            let owners = BTreeSet::from_iter(owners);
            owners.len() == count && !owners.contains("")
        });

        let produced = self.feed.count();
        self.nodes.wait_for("new rows", || self.partitions_past(produced) == PARTITIONS);
        self.nodes.wait_for("a group without a problem", || {
            let group = &self.nodes.json("groups")["groups"][0];
            group["group"] == "shop" && group["diagnosis"].is_null()
        });
    }

    fn partitions_past(&self, cents: u64) -> u16 {
        let query =
            format!("SELECT count(DISTINCT cents % {PARTITIONS}) FROM bills WHERE cents > {cents}");
        self.store.column(&query)[0].parse().unwrap()
    }

    fn audit(self) {
        let count = self.feed.end();
        let stored = || self.store.column("SELECT count(DISTINCT cents) FROM bills");
        self.nodes.wait_for("all rows", || stored() == [count.to_string()]);
        assert_eq!(self.store.column("SELECT count(*) FROM bills"), [count.to_string()]);
    }
}

/// Produces 1, 2, 3 and so on, to one partition after the other.
pub(crate) struct Feed {
    count: Arc<AtomicU64>,
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Feed {
    pub(crate) fn start(kafka: &Kafka) -> Self {
        let producer: BaseProducer =
            kafka.client_config().set("enable.idempotence", "true").create().unwrap();
        let (count, (stop, stopped)) = (Arc::new(AtomicU64::new(0)), mpsc::channel());

        let produced = Arc::clone(&count);
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(RECORD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let cents = produced.fetch_add(1, Ordering::SeqCst) + 1;
                let (value, partition) = (cents.to_string(), cents % u64::from(PARTITIONS));
                let record = BaseRecord::<(), str>::to("orders").payload(&value);
                producer.send(record.partition(partition.try_into().unwrap())).unwrap();
                producer.poll(Duration::ZERO);
            }
            producer.flush(TIMEOUT).unwrap();
        });
        Self { count, stop, thread }
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    pub(crate) fn end(self) -> u64 {
        drop(self.stop);
        self.thread.join().unwrap();
        self.count.load(Ordering::SeqCst)
    }
}
