//! A stale owner holds its fences in a transaction that no timeout ends.

use tenure_harness::pipeline::{Database, Pipeline, eventually};
use tenure_harness::servers::unique_name;

use super::{Driver, PARTITIONS, all_run, recovers};

/// Creates a role that owns the tables, and returns its name.
fn create_owner(pipeline: &Pipeline) -> String {
    let owner = unique_name("owner");
    pipeline.db.sql(&format!(
        "CREATE ROLE {owner}; GRANT ALL ON SCHEMA public TO {owner}; ALTER TABLE handled OWNER TO {owner}"
    ));
    owner
}

/// Creates a login role that acts as `owner`, and returns its URL.
fn create_login(pipeline: &Pipeline, owner: &str, options: &str) -> String {
    let login = unique_name("login");
    pipeline.db.sql(&format!(
        "CREATE ROLE {login} LOGIN {options}; GRANT {owner} TO {login}; ALTER ROLE {login} SET role = {owner}"
    ));
    pipeline.db.url.replace("tenure@", &format!("{login}@"))
}

fn hold_fences(driver: Driver, pipeline: &Pipeline, stale_url: &str) -> Database {
    let first = driver.start(pipeline, &[("DATABASE_URL", stale_url)]);
    all_run(pipeline, &pipeline.db);
    first.stop();
    let stale = Database::connect(stale_url);
    stale.sql("BEGIN; SELECT tenure_fence_begin(resource, epoch) FROM tenure_fence");
    stale
}

fn is_evicted(driver: Driver, pipeline: &Pipeline, stale_url: &str, next_url: &str) {
    let _stale = hold_fences(driver, pipeline, stale_url);

    let _next = driver.start(pipeline, &[("DATABASE_URL", next_url)]);

    recovers(pipeline);
}

/// Without `INHERIT`, the registration fails unless it returns to the role that was set.
pub(super) fn stale_owner_is_evicted_whatever_role_is_set(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let url = create_login(&pipeline, &create_owner(&pipeline), "NOINHERIT");
    is_evicted(driver, &pipeline, &url, &url);
}

pub(super) fn stale_owner_that_cannot_be_evicted_is_named_with_the_privilege(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let owner = create_owner(&pipeline);
    let [stale_url, next_url] = [(); 2].map(|()| create_login(&pipeline, &owner, "NOINHERIT"));
    let stale = hold_fences(driver, &pipeline, &stale_url);
    let connection = format!("process {}", stale.sql("SELECT pg_backend_pid()"));
    let remedy = format!("GRANT pg_signal_backend TO {owner}");

    let next = driver.start(&pipeline, &[("DATABASE_URL", &next_url)]);

    assert!(next.prints(&remedy).contains(&connection));
    assert!(pipeline.why_shows(&remedy).contains(&connection));

    // The relay needs one of the reserved connections.
    let waiting = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
    assert_eq!(eventually(|| pipeline.db.rows(waiting), |rows| !rows.is_empty()).len(), 1);

    pipeline.db.sql(&remedy);
    recovers(&pipeline);
}

/// With dynamic credentials, each process has a login role of its own.
pub(super) fn stale_owner_of_another_login_is_evicted_with_the_privilege(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let owner = create_owner(&pipeline);
    pipeline.db.sql(&format!("GRANT pg_signal_backend TO {owner}"));
    let [stale, next] = [(); 2].map(|()| create_login(&pipeline, &owner, "NOINHERIT"));
    is_evicted(driver, &pipeline, &stale, &next);
}
