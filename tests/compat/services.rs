//! Services of the last release, in both languages, through an upgrade, an outage and a rollback.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use tenure::postgres::Tx;
use tenure::{Message, Service, Settings};
use tenure_core::level::NEWEST;
use tenure_harness::cluster::block_on;
use tenure_harness::process::Process;
use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;
use tenure_harness::wait::eventually;
use tenure_sink_postgres::sql;

use crate::deployment::{Deployment, broker, shut_down};
use crate::feed::{Feed, PARTITIONS};
use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST};
use crate::sinks::Store;
use crate::upgrade::RAFT;

/// With the default, a member that is silent for 3 s is replaced.
const DEFAULT_LEASE: &str = "";
/// A longer lease would delay the heartbeats, without which a new Raft leader cannot diagnose the group.
const FIXED_LEASE: &str = "10s";
/// Longer than both leases.
const OUTAGE: Duration = Duration::from_secs(15);

/// Keeps the functions of the release, as if the service's role did not own them.
const REFUSE_FUNCTIONS: &str = "
    CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE insufficient_privilege; END';
    CREATE EVENT TRIGGER refuse ON ddl_command_start WHEN TAG IN ('CREATE FUNCTION') EXECUTE FUNCTION refuse()";

const VERSION: &str = "SELECT tenure_fence_version()";

#[test]
fn services_of_the_last_release_survive_the_upgrade_and_share_their_group_with_current_ones() {
    let Some(()) = LAST.require_source() else { return };
    upgrade_and_roll_back(FIXED_LEASE);
}

#[test]
#[ignore = "full tier"]
fn services_of_the_last_release_survive_the_upgrade_with_the_default_lease() {
    upgrade_and_roll_back(DEFAULT_LEASE);
}

fn upgrade_and_roll_back(lease_ttl: &'static str) {
    let Some(package) = require(Package::shared()) else { return };
    let released = Package::of(&LAST.build("source"), &LAST.build("libtenure_python.so"));
    let (Some(kafka), Some(store)) = (broker(PARTITIONS), Store::empty("postgres")) else { return };
    store.column("CREATE TABLE bills (cents bigint)");

    let nodes = Nodes::start(LAST, 3, RAFT);
    let mut shop = Deployment { nodes, store, kafka: &kafka, lease_ttl };
    let feed = Feed::start(&kafka);

    let old = [released_rust(&shop), python(&shop, "old-python", &released)];
    runs_on(&shop, &feed, 2);
    let released_version = shop.store.column(VERSION);
    shop.store.column(REFUSE_FUNCTIONS);
    let new_python = python(&shop, "new-python", package);
    runs_on(&shop, &feed, 3);
    assert_eq!(shop.store.column(VERSION), released_version);
    shop.store.column("DROP EVENT TRIGGER refuse");

    for node in 1..=3 {
        shop.nodes.stop(node);
        shop.nodes.run(node, CURRENT, "existing");
        runs_on(&shop, &feed, 3);
    }
    shop.nodes.wait_for("the new level", || shop.nodes.cluster().feature_level == NEWEST.0);
    let new_rust = current_rust(&shop, "new-rust");
    runs_on(&shop, &feed, 4);
    assert_eq!(shop.store.column(VERSION), [sql::VERSION.to_string()]);

    // Members of both versions work through an outage.
    (1..=3).for_each(|node| shop.nodes.kill(node));
    thread::sleep(OUTAGE);
    let produced = feed.count();
    shop.nodes
        .wait_for("rows without coordinators", || partitions_past(&shop, produced) == PARTITIONS);
    (1..=3).for_each(|node| shop.nodes.run(node, CURRENT, "existing"));
    runs_on(&shop, &feed, 4);

    // A rollback: only members of the last release remain.
    shop.kill(new_python);
    runs_on(&shop, &feed, 3);
    drop(new_rust);
    runs_on(&shop, &feed, 2);

    let _rust = current_rust(&shop, "final-rust");
    let last = python(&shop, "final-python", package);
    old.into_iter().for_each(shut_down);
    runs_on(&shop, &feed, 2);

    let count = feed.end().to_string();
    shop.reaches("SELECT count(DISTINCT cents) FROM bills", &count, &last);
    assert_eq!(shop.store.column("SELECT count(*) FROM bills"), [count]);
}

fn python(shop: &Deployment<'_>, name: &str, package: &Package) -> Process {
    shop.spawn(name, package.python().arg("shop.py"))
}

fn released_rust(shop: &Deployment<'_>) -> Process {
    shop.spawn("old-rust", LAST.program("shop").args(["run", "postgres", &shop.store.url()]))
}

/// Runs in this process until the result is dropped.
fn current_rust(shop: &Deployment<'_>, name: &str) -> tokio::sync::oneshot::Sender<()> {
    async fn bill(cents: Message<i64>, tx: &mut Tx) -> tenure::Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&*cents]).await?;
        Ok(())
    }

    let variables = shop.variables(name);
    let lookup = |name: &str| Some(variables.iter().find(|(key, _)| *key == name)?.1.clone());
    let service = Service::new(Settings::from_variables("shop", lookup).unwrap());
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let running = service.on("orders", bill).run_until(async { drop(stopped.await) });
    thread::spawn(move || block_on(running).unwrap());
    stop
}

/// Waits until `count` members own the partitions, all store new records, and the group has no problem.
#[track_caller]
fn runs_on(shop: &Deployment<'_>, feed: &Feed, count: usize) {
    let nodes = &shop.nodes;
    nodes.wait_for("the group", || !nodes.groups().is_empty());
    nodes.wait_for(&format!("{count} owners"), || {
        let owners = nodes.partitions("shop").into_iter().map(|info| info.member);
        let owners = BTreeSet::from_iter(owners);
        owners.len() == count && !owners.contains("")
    });

    let produced = feed.count();
    nodes.wait_for("new rows", || partitions_past(shop, produced) == PARTITIONS);
    eventually(|| nodes.groups().remove(0).diagnosis, Option::is_none);
}

fn partitions_past(shop: &Deployment<'_>, cents: u64) -> u16 {
    let query =
        format!("SELECT count(DISTINCT cents % {PARTITIONS}) FROM bills WHERE cents > {cents}");
    shop.store.column(&query)[0].parse().unwrap()
}
