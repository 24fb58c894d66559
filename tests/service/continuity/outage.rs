//! The only node is down.

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::servers::Postgres;

use super::Language::{Python, Rust};
use super::*;

impl Site {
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

fn outage_changes_no_epoch(language: Language) {
    let Some(mut site) = Site::with_own_node(language, 2) else { return };
    let workers = [(); 2].map(|()| site.start(&[SHORT_LEASE, ("TENURE_ACQUIRE_DEADLINE", "3s")]));
    site.settle(2);
    site.flows();
    let epochs = site.db.sql(EPOCHS);

    site.node().kill(1);
    workers.iter().for_each(outlives_its_lease);
    site.submit(0, &Script::at(Handler).fail("a bug").times(2));
    site.flows();

    site.interrupt_database(false);
    site.submit_all();
    site.flush();
    for worker in &workers {
        worker.prints("no coordinator can move the partition");
    }
    site.interrupt_database(true);
    site.flows();
    assert!(workers.iter().all(is_ready));

    site.node().run(1);
    for worker in &workers {
        metric_reaches(worker, "unconfirmed_seconds", |seconds| seconds == 0.0);
    }
    site.flows();
    assert_eq!(site.db.sql(EPOCHS), epochs);
}

#[test]
fn rust_service_outlasts_handler_errors_and_a_database_outage_under_the_same_epochs() {
    outage_changes_no_epoch(Rust);
}

#[test]
fn python_service_outlasts_handler_errors_and_a_database_outage_under_the_same_epochs() {
    outage_changes_no_epoch(Python);
}

#[test]
fn node_that_returns_with_an_empty_disk_grants_higher_epochs() {
    let Some(mut site) = Site::with_own_node(Rust, 1) else { return };
    let _worker = site.start(&[]);
    site.flows();
    let epoch = site.db.sql(EPOCHS);

    site.node().kill(1);
    site.node().wipe(1);
    site.flows();
    site.node().run(1);

    site.db.reaches(&format!("SELECT epoch > {epoch} FROM tenure_fence"), "t");
    site.flows();
}

#[test]
fn service_stops_with_its_lease_or_with_continue_for() {
    let cases = [
        ("TENURE_CONTINUE_FOR", "0"),
        ("TENURE_CONTINUE_FOR", "1s"),
        ("TENURE_TAKEOVER", "lease"),
        ("STEPS", "1"),
    ];
    let Some(mut site) = Site::with_own_node(Rust, 4) else { return };
    let workers = cases.map(|case| site.start(&[SHORT_LEASE, case]));
    site.settle(4);

    site.node().kill(1);
    for worker in &workers {
        loses_all(worker);
        assert!(!is_ready(worker));
    }

    site.node().run(1);
    site.flows();
}

#[test]
fn restart_does_not_repeat_a_reset() {
    let Some(mut site) = Site::with_own_node(Rust, 1) else { return };
    let _worker = site.start(&[]);
    site.flows();
    site.db.sql("TRUNCATE handled");
    site.operate("offsets reset @ --to earliest --timeout-ms 120000");
    site.audit();

    site.node().kill(1);
    site.submit(0, &Script::at(Handler).fail("a bug").times(3));
    site.flows();
}

#[test]
fn restart_does_not_take_an_emptied_database_for_a_fresh_start() {
    let Some(mut site) = Site::with_own_node(Rust, 1) else { return };
    let worker = site.start(&[]);
    site.flows();

    site.node().kill(1);
    site.db.sql("TRUNCATE tenure_fence");
    site.submit_all();
    site.flush();

    worker.prints("another or an emptied database");
    assert_eq!(site.db.sql("SELECT count(*) FROM handled"), "1");
}
