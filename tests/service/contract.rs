//! What every driver must do, in Rust, Python and Java.
//!
//! Records are scripts that tell a worker what to do, and each test audits the database against the topic. To add a
//! driver, teach `workers/contract/drivers.rs`, `workers/python/drivers.py` or a `tenure.contract.Driver` to run a statement, and add
//! a row below.

mod faults;
mod isolation;
mod queued;
mod records;
mod settings;
mod stale;
mod transactions;

use tenure_harness::pipeline::Dialect::{Mysql, Postgres, Sqlite};
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::driver::Language::{Java, Python, Rust};

groups! { $
    records: records::every_record_becomes_one_row_or_one_dead_letter;
    own: transactions::failure_of_a_record_repeats_no_other;
    conflicts: transactions::handler_catches_its_own_errors_but_no_conflict;
    timeouts: transactions::handler_catches_its_own_timeout_but_not_that_of_tenure;
    pooler: queued::failing_write_blames_only_its_record_behind_a_pooler;
    settings: settings::ignored_kafka_property_and_misspelled_variable_are_logged;
    commits: faults::lost_commit_response_neither_repeats_nor_loses_a_record;
    owners:
        faults::killed_worker_leaves_no_trace,
        faults::write_of_a_stale_owner_is_refused,
        records::dead_letters_are_retried_once;
    registration: stale::registered_epoch_refuses_a_stale_owner_before_its_successor_writes;
    sessions:
        isolation::role_and_search_path_apply_to_one_message,
        records::any_reason_is_stored_in_a_latin1_database;
    partitions:
        records::idle_partition_commits_past_transaction_markers,
        records::failing_record_is_named_whatever_its_sqlstate,
        records::slow_decoder_does_not_time_out_the_transaction,
        isolation::locked_table_does_not_stop_another_topic,
        isolation::hanging_step_does_not_stop_other_partitions,
        isolation::backlog_runs_concurrently_after_a_step_failed;
    counters:
        isolation::first_deadlock_ends_the_others,
        isolation::shared_counters_stay_exact_while_the_holder_of_the_serial_lock_is_suspended;
    bounds:
        faults::handler_that_outlives_its_transaction_is_abandoned,
        isolation::locked_table_delays_another_topic_by_at_most_3_s,
        isolation::hanging_step_delays_other_partitions_by_at_most_3_s,
        isolation::three_processes_with_shared_counters_are_at_most_3_s_behind,
        isolation::suspended_holder_of_the_serial_lock_delays_only_its_topic;
}

// `partitions`, `counters` and `timeouts` are slow, and test the code that all drivers share. Handlers that queue share
// transactions, as do those of the drivers that end in `_shared`.
drivers! {
    tokio_postgres(Rust, Postgres): [settings, records, own, conflicts, timeouts, commits, owners, registration, sessions, partitions, counters], full [bounds];
    tokio_postgres_shared(Rust, Postgres): [records, conflicts, sessions], full [timeouts, commits, owners, partitions, bounds];
    tokio_postgres_queued(Rust, Postgres): [pooler, records, commits, owners, registration, sessions], full [partitions, counters, bounds];
    sqlx_postgres(Rust, Postgres): [records, own, conflicts, commits, owners, sessions], full [timeouts, partitions, counters];
    sqlx_postgres_shared(Rust, Postgres): [records], full [conflicts, commits, owners, sessions, partitions];
    sqlx_mysql(Rust, Mysql): [records, own, commits, owners];
    sqlx_mysql_shared(Rust, Mysql): [records], full [commits, owners];
    rusqlite(Rust, Sqlite): [records, own, owners];
    rusqlite_shared(Rust, Sqlite): [records], full [owners];

    psycopg(Python, Postgres): [settings, records, own, conflicts, timeouts, commits, owners, registration, sessions, partitions], full [counters, bounds];
    psycopg_shared(Python, Postgres): [conflicts], full [records, timeouts, commits, owners, sessions, partitions, bounds];
    psycopg_async(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters, bounds];
    psycopg_queued(Python, Postgres): [pooler, records, commits, owners, registration, sessions], full [partitions, counters, bounds];
    psycopg_async_queued(Python, Postgres): [pooler, records, commits, owners, sessions], full [partitions, counters];
    asyncpg_queued(Python, Postgres): [pooler, records, commits, owners, sessions], full [partitions, counters];
    sqlalchemy(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters];
    sqlalchemy_shared(Python, Postgres): [records], full [conflicts, commits, owners, sessions, partitions];
    sqlalchemy_async(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters];
    sqlalchemy_psycopg2(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters];
    sqlalchemy_asyncpg(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters];
    scoped_session(Python, Postgres): [records, owners], full [conflicts, commits, sessions];
    async_scoped_session(Python, Postgres): [records], full [conflicts, commits, owners, sessions];
    flask_sqlalchemy(Python, Postgres): [records], full [conflicts, commits, owners, sessions];
    asyncpg(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters];
    django(Python, Postgres): [records, conflicts, commits, owners, sessions], full [own, timeouts, partitions, counters];
    django_shared(Python, Postgres): [records], full [conflicts, commits, owners, sessions, partitions];
    django_sqlite(Python, Sqlite): [records, owners], full [own];
    sqlite3(Python, Sqlite): [records, own, owners];

    jdbc(Java, Postgres): [records, conflicts, commits, owners], full [settings, own, timeouts, registration, sessions, partitions, counters];
    jdbc_shared(Java, Postgres): [], full [records, conflicts, commits, owners, sessions, partitions];

    spring_jdbc(Java, Postgres): [conflicts, commits, owners], full [records, own, timeouts, registration, sessions, partitions, counters];
    // Hibernate marks a transaction as rollback-only at any error, so a handler cannot catch its own.
    spring_jpa(Java, Postgres): [records, commits, owners], full [own, registration, sessions, partitions, counters];
}
