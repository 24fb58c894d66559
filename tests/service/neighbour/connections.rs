//! The life cycle of connections.

use std::thread::sleep;
use std::time::Duration;

use tempfile::NamedTempFile;
use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::PARALLEL;
use tenure_harness::pipeline::{
    Database, Dialect, LONG_LEASE, Pipeline, Script, Worker, eventually,
};
use tenure_harness::servers::unique_name;
use tenure_sink_postgres::PostgresUrl;

use super::{Driver, behind_a_pooler, count_lines};
use crate::embedded::RUNTIME;

/// Makes each of the first `count` partitions hold a connection at the same time.
fn burst(pipeline: &Pipeline, worker: &Worker, count: usize) {
    let gate = unique_name("burst");
    worker.close_gate(&gate);
    for partition in (0..).take(count) {
        pipeline.submit(partition, &Script::at(Handler).gate(&gate));
    }

    eventually(|| count_lines(worker, &gate), |waiting| *waiting >= count);
    worker.open_gate(&gate);
    pipeline.audit();
}

/// The user of each session but the test's own.
fn sessions(db: &Database) -> Vec<String> {
    db.rows(if db.dialect == Dialect::Mysql {
        "SELECT user FROM information_schema.processlist WHERE db = database() AND id <> connection_id()"
    } else {
        "SELECT usename FROM pg_stat_activity \
         WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
    })
}

/// Vault revokes a user without ending its sessions, so they must be gone by then.
pub(super) fn connections_of_the_previous_user_are_replaced(driver: Driver) {
    let Some(pipeline) = driver.pipeline(3) else { return };
    let file = NamedTempFile::new().unwrap();
    let issue = || {
        let user = unique_name("user");
        pipeline.db.sql(&if driver.dialect == Dialect::Mysql {
            format!("CREATE USER {user}; GRANT ALL ON {}.* TO {user}", pipeline.db.name)
        } else {
            format!("CREATE ROLE {user} LOGIN SUPERUSER")
        });
        std::fs::write(&file, &user).unwrap();
        user
    };
    let previous = issue();
    let worker =
        driver.start(&pipeline, &[PARALLEL, ("DATABASE_USER_FILE", file.path().to_str().unwrap())]);
    burst(&pipeline, &worker, 3);

    issue();
    worker.prints("the database user has changed");

    eventually(|| sessions(&pipeline.db), |users| !users.contains(&previous));
    burst(&pipeline, &worker, 3);
}

pub(super) fn closed_idle_connections_cost_at_most_two_attempts(driver: Driver) {
    let Some(pipeline) = driver.pipeline(3) else { return };
    let (proxy, url) = pipeline.db.proxy();
    let worker = driver.start(&pipeline, &[LONG_LEASE, PARALLEL, ("DATABASE_URL", &url)]);
    burst(&pipeline, &worker, 3);

    proxy.cut();
    pipeline.submit(0, &Script::default());

    pipeline.audit();
    assert!(count_lines(&worker, "sink failed") <= 2);
}

pub(super) fn connections_of_a_burst_are_closed_after_a_minute(driver: Driver) {
    let Some(pipeline) = driver.pipeline(8) else { return };
    let worker = driver.start(&pipeline, &[PARALLEL]);
    burst(&pipeline, &worker, 8);
    assert!(sessions(&pipeline.db).len() >= 8);

    sleep(Duration::from_secs(60));

    // The periodic checks can overlap.
    eventually(|| sessions(&pipeline.db), |users| users.len() <= 4);
    burst(&pipeline, &worker, 8);
}

/// Calls hold all server connections for longer than a probe or a `BEGIN` may otherwise take.
pub(super) fn queue_of_a_pooler_is_no_outage(driver: Driver) {
    let Some((pipeline, _servers, url)) = behind_a_pooler(driver, 8) else { return };
    let variables =
        [LONG_LEASE, PARALLEL, ("DATABASE_URL", &url), ("TENURE_CONNECTIONS_MAX", "16")];
    let worker = driver.start(&pipeline, &variables);
    (0..8).for_each(|partition| pipeline.submit(partition, &Script::default()));
    pipeline.audit();

    worker.close_gate("slow");
    (0..8).for_each(|partition| pipeline.submit(partition, &Script::at(Handler).gate("slow")));
    eventually(|| count_lines(&worker, "waiting at slow"), |count| *count == 6);
    sleep(Duration::from_secs(12));
    worker.open_gate("slow");

    pipeline.audit();
    assert_eq!(count_lines(&worker, "sink failed"), 0);
}

pub(super) fn pooler_that_the_application_has_filled_is_named(driver: Driver) {
    let Some((pipeline, _servers, url)) = behind_a_pooler(driver, 1) else { return };
    let _worker = driver.start(&pipeline, &[("DATABASE_URL", &url)]);
    pipeline.submit(0, &Script::default());
    pipeline.audit();

    let begin = || async {
        let client = url.parse::<PostgresUrl>().unwrap().connect().await.unwrap();
        client.batch_execute("BEGIN").await.unwrap();
        client
    };
    let application = [(); 6].map(|()| RUNTIME.block_on(begin()));
    pipeline.submit(0, &Script::default());

    pipeline.why_shows("or those of a pooler");
    drop(application);
    pipeline.audit();
}
