//! A service recovers from renewed credentials, failovers and lost connections, without a restart.
//!
//! Every test ends with an audit. The full tier also requires that all partitions run again within [`RECOVERY_MAX`].

mod coordinator;
mod eviction;
mod failover;
mod kafka;
mod login;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tempfile::TempDir;
use tenure_harness::pipeline::Dialect::{Mysql, Postgres};
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::driver::Language::{Python, Rust};
use tenure_harness::pipeline::{Database, Pipeline, Script};
use tenure_harness::servers::unique_name;
use tenure_harness::wait::assert_elapsed;

const RECOVERY_MAX: Duration = Duration::from_secs(15);
const PARTITIONS: u16 = 4;

groups! { $
    password: login::password_file_is_read_again;
    tokens:
        login::token_comes_from_a_command_that_may_fail,
        login::user_name_changes_with_the_password;
    restart: login::fixed_password_that_is_refused_ends_readiness;
    files: login::passfile_is_read_again, login::certificates_are_read_again;
    demoted: failover::demoted_primary_is_passed_over;
    lost_host: failover::primary_that_drops_packets_is_passed_over;
    failovers:
        failover::frozen_primary_is_passed_over,
        failover::service_starts_while_the_first_host_drops_packets,
        failover::moved_address_leads_to_the_new_primary;
    silence: failover::proxy_swallows_the_bytes_of_open_connections;
    firewall: failover::firewall_drops_the_packets_of_open_connections;
    roles:
        eviction::stale_owner_is_evicted_whatever_role_is_set,
        eviction::stale_owner_that_cannot_be_evicted_is_named_with_the_privilege,
        eviction::stale_owner_of_another_login_is_evicted_with_the_privilege;
    route: kafka::member_that_loses_kafka_steps_aside_and_returns;
    outage: kafka::outage_of_kafka_moves_no_partition;
    brokers:
        kafka::secured_broker_gets_the_renewed_certificate,
        kafka::secured_broker_gets_a_new_token_after_a_refusal;
    node: coordinator::token_is_revoked_before_its_file_is_replaced;
}

// CI has one case of each fault in Rust. Every driver renews a password there, and on PostgreSQL follows a failover.
drivers! {
    tokio_postgres(Rust, Postgres): [password, tokens, restart, files, demoted, lost_host, silence, roles, route, node], full [failovers, firewall, outage, brokers];
    sqlx_postgres(Rust, Postgres): [password, files, demoted], full [tokens, restart, lost_host, failovers, silence, firewall];
    sqlx_mysql(Rust, Mysql): [password], full [tokens, restart, silence, firewall];

    psycopg(Python, Postgres): [password, files, demoted, lost_host, silence, roles], full [tokens, restart, failovers, firewall, route, outage, brokers, node];
    psycopg_async(Python, Postgres): [password, demoted], full [tokens, lost_host, failovers, silence, firewall];
    asyncpg(Python, Postgres): [password, demoted], full [tokens, restart, files, lost_host, failovers, silence, firewall];
    sqlalchemy_from_url(Python, Postgres): [password, demoted], full [lost_host, failovers, silence, firewall];
    sqlalchemy_async_from_url(Python, Postgres): [password, demoted], full [silence, firewall];
    sqlalchemy_psycopg2_from_url(Python, Postgres): [password, demoted], full [silence, firewall];
    sqlalchemy_asyncpg_from_url(Python, Postgres): [password, demoted], full [silence, firewall];
}

/// Sends a record to each partition, and waits until `database` has them all.
#[track_caller]
fn all_run(pipeline: &Pipeline, database: &Database) {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    submit_to_all(pipeline, &Script::default());

    let running = format!(
        "SELECT count(DISTINCT partition_index) FROM handled WHERE timestamp_ms >= {now_ms}"
    );
    database.reaches(&running, &PARTITIONS.to_string());
}

fn submit_to_all(pipeline: &Pipeline, script: &Script) {
    (0..PARTITIONS).for_each(|partition| pipeline.submit(partition.into(), script));
    pipeline.flush();
}

/// Requires that all partitions run again, and that each record is stored once.
#[track_caller]
fn recovers(pipeline: &Pipeline) {
    let started = Instant::now();
    all_run(pipeline, &pipeline.db);
    assert_in_time(started, RECOVERY_MAX);
    pipeline.audit();
}

#[track_caller]
fn assert_in_time(started: Instant, limit: Duration) {
    assert_elapsed("the recovery", started.elapsed(), limit);
}

/// Files that change as those of a mounted Kubernetes secret do: all at once, behind a symbolic link.
struct Mount(TempDir);

impl Mount {
    fn new(files: &[(&str, &str)]) -> Self {
        let mount = Self(TempDir::new().unwrap());
        mount.replace(files);
        for (name, _) in files {
            symlink(format!("..data/{name}"), mount.path(name)).unwrap();
        }
        mount
    }

    fn replace(&self, files: &[(&str, &str)]) {
        let version = PathBuf::from(self.path(&unique_name("..version")));
        fs::create_dir(&version).unwrap();
        for (name, content) in files {
            fs::write(version.join(name), content).unwrap();
            fs::set_permissions(version.join(name), PermissionsExt::from_mode(0o600)).unwrap();
        }

        symlink(version, self.path("..next")).unwrap();
        fs::rename(self.path("..next"), self.path("..data")).unwrap();
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }
}
