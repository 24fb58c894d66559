//! The database moves, or its connections go silent, while records arrive.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::{Database, Pipeline, Script, Worker};
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Postgres, require};
use tenure_harness::truth::Subject;

use super::{Driver, PARTITIONS, RECOVERY_MAX, all_run, assert_in_time, recovers, submit_to_all};

const RECORD_INTERVAL: Duration = Duration::from_millis(50);

/// A primary behind a proxy, and its synchronous standby.
struct PrimaryAndStandby {
    pipeline: Pipeline,
    proxy: Proxy,
    primary: Postgres,
    standby: Postgres,
}

impl PrimaryAndStandby {
    fn new(driver: Driver) -> Option<Self> {
        let primary = require(Postgres::start())?;
        let mut pipeline = driver.pipeline_on(Database::connect(&primary.url()), PARTITIONS)?;
        let standby = require(primary.start_synchronous_standby())?;

        // The standby has every commit, before and after its promotion.
        let Pipeline { cluster, kafka, topics, .. } = &pipeline;
        let subject = Subject::new(cluster, kafka, topics, Some(&standby.url()));
        pipeline.auditor = Some(subject.audit());
        Some(Self { pipeline, proxy: Proxy::to_port(primary.port()), primary, standby })
    }

    fn url(&self) -> String {
        let (first, second) = (self.proxy.port(), self.standby.port());
        format!("postgres://tenure@127.0.0.1:{first},127.0.0.1:{second}/postgres")
    }

    /// Runs a service on `url`, applies `fault` to the primary, and promotes the standby.
    fn fail_over<T>(
        mut self,
        driver: Driver,
        url: &str,
        fault: impl FnOnce(&mut Postgres, &Proxy) -> T,
    ) {
        let _worker = start_with_idle_connections(driver, &self.pipeline, url);
        let promoted = Database::connect(&self.standby.url());

        let _fault = under_load(&self.pipeline, &promoted, || {
            let fault = fault(&mut self.primary, &self.proxy);
            self.standby.promote();
            fault
        });

        self.pipeline.db = promoted;
        self.pipeline.audit();
    }
}

/// Each connection in the pool is one more that can time out.
fn start_with_idle_connections(driver: Driver, pipeline: &Pipeline, url: &str) -> Worker {
    let variables = [("DATABASE_URL", url), ("TENURE_SHARED_TRANSACTIONS", "off")];
    let worker = driver.start(pipeline, &variables);
    all_run(pipeline, &pipeline.db);

    submit_to_all(pipeline, &Script::at(Handler).sleep(Duration::from_millis(300)));
    all_run(pipeline, &pipeline.db);
    worker
}

/// Applies `fault` while one partition receives records, and waits until that one and then all others write to `database`.
fn under_load<T>(pipeline: &Pipeline, database: &Database, fault: impl FnOnce() -> T) -> T {
    let (fault, started) = thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(RECORD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                pipeline.submit(0, &Script::default());
            }
        });

        first_partition_runs(database);
        let (fault, started) = (fault(), Instant::now());
        first_partition_runs(database);
        (fault, started)
    });

    // Only now, because a producer that keeps sending is never flushed.
    all_run(pipeline, database);
    assert_in_time(started, RECOVERY_MAX);
    fault
}

fn first_partition_runs(database: &Database) {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    database.reaches(&format!("SELECT 1 FROM handled WHERE timestamp_ms > {now_ms} LIMIT 1"), "1");
}

pub(super) fn demoted_primary_is_passed_over(driver: Driver) {
    let Some(pair) = PrimaryAndStandby::new(driver) else { return };
    let url = pair.url();
    pair.fail_over(driver, &url, |primary, _| primary.demote());
}

pub(super) fn frozen_primary_is_passed_over(driver: Driver) {
    let Some(pair) = PrimaryAndStandby::new(driver) else { return };
    let url = pair.url();
    pair.fail_over(driver, &url, |primary, _| primary.freeze());
}

pub(super) fn primary_that_drops_packets_is_passed_over(driver: Driver) {
    let Some(pair) = PrimaryAndStandby::new(driver) else { return };
    let url = pair.url();
    pair.fail_over(driver, &url, |_, proxy| proxy.drop_all_packets());
}

/// A Kubernetes service, a DNS record or a virtual IP address moves, and the old connections get no reset.
pub(super) fn moved_address_leads_to_the_new_primary(driver: Driver) {
    let Some(pair) = PrimaryAndStandby::new(driver) else { return };
    let (url, port) = (pair.primary.url_of("postgres", pair.proxy.port()), pair.standby.port());
    pair.fail_over(driver, &url, |_, proxy| {
        proxy.redirect(port);
        proxy.drop_packets_of_open_connections();
    });
}

pub(super) fn service_starts_while_the_first_host_drops_packets(driver: Driver) {
    let Some(mut pair) = PrimaryAndStandby::new(driver) else { return };
    pair.proxy.drop_all_packets();
    pair.standby.promote();
    pair.pipeline.db = Database::connect(&pair.standby.url());

    let _worker = driver.start(&pair.pipeline, &[("DATABASE_URL", &pair.url())]);

    recovers(&pair.pipeline);
}

pub(super) fn firewall_drops_the_packets_of_open_connections(driver: Driver) {
    lose_connections(driver, Proxy::drop_packets_of_open_connections);
}

/// The kernel sees nothing wrong, as behind a sidecar or a load balancer that has lost its backend.
pub(super) fn proxy_swallows_the_bytes_of_open_connections(driver: Driver) {
    lose_connections(driver, Proxy::hold_open_connections);
}

fn lose_connections(driver: Driver, fault: fn(&Proxy)) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let (proxy, url) = pipeline.db.proxy();
    let _worker = start_with_idle_connections(driver, &pipeline, &url);

    under_load(&pipeline, &pipeline.db, || fault(&proxy));

    pipeline.audit();
}
