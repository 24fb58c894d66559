//! A service holds no connection, lock or snapshot in the application's database for longer than it needs.

mod advice;
mod calls;
mod connections;
mod startup;

use tenure_harness::pipeline::Dialect::{Mysql, Postgres};
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::driver::Language::{Java, Python, Rust};
use tenure_harness::pipeline::{Database, Pipeline, Worker};
use tenure_harness::servers::{PgBouncer, SERVICE, require};

use crate::contract::queued::with_trusted_superuser;

groups! { $
    users: connections::connections_of_the_previous_user_are_replaced;
    closed: connections::closed_idle_connections_cost_at_most_two_attempts;
    idle: connections::connections_of_a_burst_are_closed_after_a_minute;
    queue: connections::queue_of_a_pooler_is_no_outage;
    full_pooler: connections::pooler_that_the_application_has_filled_is_named;
    snapshot: calls::slow_call_does_not_delay_an_index_on_another_table;
    refused_lock: calls::session_lock_is_refused_with_its_remedy;
    own_locks: calls::failed_attempt_releases_its_session_locks;
    pool_locks: calls::session_lock_on_the_applications_pool_is_kept_and_reported;
    warnings: advice::short_timeout_and_missing_privilege_are_reported;
    trigger: advice::trigger_that_cannot_be_installed_is_reported;
    guard: advice::table_guard_is_recommended_only_behind_a_pooler_until_it_exists;
}

drivers! {
    tokio_postgres(Rust, Postgres): [users, queue, snapshot, refused_lock, own_locks, warnings, trigger], full [closed, idle, full_pooler];
    sqlx_postgres(Rust, Postgres): [users, own_locks, guard], full [closed, idle, queue];
    sqlx_mysql(Rust, Mysql): [own_locks], full [users, idle];

    psycopg(Python, Postgres): [users, queue, snapshot, refused_lock, own_locks, warnings], full [closed, idle, full_pooler];
    psycopg_pool(Python, Postgres): [closed, snapshot, pool_locks];
    asyncpg(Python, Postgres): [refused_lock, own_locks], full [users, idle, queue];
    sqlalchemy_from_url(Python, Postgres): [users, refused_lock, own_locks], full [closed, idle];
    sqlalchemy_asyncpg_from_url(Python, Postgres): [], full [users, idle];
    django(Python, Postgres): [refused_lock, own_locks], full [closed, idle];

    jdbc(Java, Postgres): [snapshot, refused_lock, pool_locks], full [closed, queue];
}

/// Returns a pipeline, its servers, and the URL that leads through a pooler with six server connections.
fn behind_a_pooler(driver: Driver, partition_count: u16) -> Option<(Pipeline, impl Sized, String)> {
    let server = with_trusted_superuser()?;
    let pooler = require(PgBouncer::start(server.port()))?;
    let name = server.new_database();
    let db = Database::connect(&server.url_of(&name, server.port()));

    let pipeline = driver.pipeline_on(db, partition_count)?;
    pipeline.db.sql(&format!(
        "GRANT CREATE ON SCHEMA public TO {SERVICE}; GRANT ALL ON handled, handled_id_seq TO {SERVICE}"
    ));
    let url = server.secured_url(&name, pooler.port());
    Some((pipeline, (pooler, server), url))
}

fn count_lines(worker: &Worker, text: &str) -> usize {
    worker.process.lines().iter().filter(|line| line.contains(text)).count()
}
