//! The only node is down.

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::servers::Postgres;

use super::*;

impl WorkerGroup {
    /// Closes the workers' connections, and refuses new ones unless `accepts`.
    fn interrupt_database(&self, accepts: bool) {
        let (server, name) = (Postgres::shared().unwrap(), &self.db.name);
        server.sql("postgres", &format!("ALTER DATABASE {name} ALLOW_CONNECTIONS {accepts}"));
        self.db.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE datname = current_database() AND pid <> pg_backend_pid()",
        );
    }
}

pub(super) fn outage_changes_no_epoch(driver: Driver, lease: (&str, &str)) {
    let Some(mut group) = WorkerGroup::with_own_node(driver, 2) else { return };
    let workers = [(); 2].map(|()| group.start(&[lease, ("TENURE_ACQUIRE_DEADLINE", "3s")]));
    group.settle(2);
    group.flows();
    let epochs = group.db.sql(EPOCHS);

    group.node().kill(1);
    if lease == SHORT_LEASE {
        workers.iter().for_each(outlives_its_lease);
    }
    group.submit(0, &Script::at(Handler).fail("a bug").times(2));
    group.flows();

    group.interrupt_database(false);
    group.submit_all();
    group.flush();
    for worker in &workers {
        worker.prints("no coordinator can move the partition");
    }
    group.interrupt_database(true);
    group.flows();
    assert!(workers.iter().all(is_ready));

    // Only a heartbeat tells the restarted node a position.
    group.node().run(1);
    let partitions = || group.cluster.describe(&group.name).unwrap_or_default().partitions;
    eventually(partitions, |all| all.len() == 2 && all.iter().all(|info| info.position.is_some()));
    for worker in &workers {
        metric_reaches(worker, "unconfirmed_seconds", |seconds| seconds == 0.0);
    }
    group.flows();
    assert_eq!(group.db.sql(EPOCHS), epochs);
}

#[test]
fn rust_service_outlasts_handler_errors_and_a_database_outage_under_the_same_epochs() {
    outage_changes_no_epoch(RUST, LONG_LEASE);
}

#[test]
fn python_service_outlasts_handler_errors_and_a_database_outage_under_the_same_epochs() {
    outage_changes_no_epoch(PYTHON, LONG_LEASE);
}

#[test]
fn node_that_returns_with_an_empty_disk_grants_higher_epochs() {
    let Some(mut group) = WorkerGroup::with_own_node(RUST, 1) else { return };
    let _worker = group.start(&[]);
    group.flows();
    let epoch = group.db.sql(EPOCHS);

    group.node().kill(1);
    group.node().wipe(1);
    group.flows();
    group.node().run(1);

    group.db.reaches(&format!("SELECT epoch > {epoch} FROM tenure_fence"), "t");
    group.flows();
}

#[test]
fn service_stops_with_its_lease_or_with_continue_for() {
    let cases = [
        ("TENURE_CONTINUE_FOR", "0"),
        ("TENURE_CONTINUE_FOR", "1s"),
        ("TENURE_TAKEOVER", "lease"),
        ("STEPS", "1"),
    ];
    let Some(mut group) = WorkerGroup::with_own_node(RUST, 4) else { return };
    let workers = cases.map(|case| group.start(&[SHORT_LEASE, case]));
    group.settle(4);

    group.node().kill(1);
    for worker in &workers {
        loses_all(worker);
        assert!(!is_ready(worker));
    }

    group.node().run(1);
    group.flows();
}

#[test]
fn restart_does_not_repeat_a_reset() {
    let Some(mut group) = WorkerGroup::with_own_node(RUST, 1) else { return };
    let _worker = group.start(&[]);
    group.flows();
    group.db.sql("TRUNCATE handled");
    group.operate("offsets reset @ --to earliest --timeout-ms 120000");
    group.audit();

    group.node().kill(1);
    group.submit(0, &Script::at(Handler).fail("a bug").times(3));
    group.flows();
}

#[test]
fn restart_does_not_take_an_emptied_database_for_a_fresh_start() {
    let Some(mut group) = WorkerGroup::with_own_node(RUST, 1) else { return };
    let worker = group.start(&[]);
    group.flows();

    group.node().kill(1);
    group.db.sql("TRUNCATE tenure_fence");
    group.submit_all();
    group.flush();

    worker.prints("another or an emptied database");
    assert_eq!(group.db.sql("SELECT count(*) FROM handled"), "1");
}
