//! What every driver must do, in Rust, Python and Java.
//!
//! Records are scripts that tell a worker what to do, and each test audits the database against the topic. To add a
//! driver, teach `workers/contract/drivers.rs`, `workers/python/drivers.py` or a `tenure.contract.Driver` to run a statement, and add
//! a row below and in `contract/keys.rs`.

mod adapters;
mod deadline;
mod faults;
mod gate;
mod isolation;
mod keys;
mod letters;
mod local;
mod logs;
mod no_database;
mod opinions;
mod privacy;
mod programs;
pub(crate) mod queued;
mod records;
mod runs;
mod scenario;
mod settings;
mod stale;
mod statistics;
mod transactions;
mod turns;

use tenure_harness::pipeline::Dialect::{Mysql, Postgres, Sqlite};
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::driver::Language::{Java, Python, Rust};

groups! { $
    faults: scenario::each_record_has_one_effect_through_errors_and_faults;
    programs: programs::generated_handlers_stay_inside_the_fence;
    pooled_programs: programs::generated_handlers_stay_inside_the_fence_behind_a_pooler;
    opinions: opinions::failing_member_is_drained_and_each_record_has_one_effect;
    rejecting_release: gate::rejecting_release_halts_until_it_is_accepted;
    hanging_release: gate::hanging_release_halts_and_loses_its_partitions;
    crashing_release: gate::crashing_release_halts_during_its_probation;
    opt_out: opinions::member_that_opts_out_is_never_tried;
    letters: letters::operator_skips_lists_retries_and_discards_through_the_cluster;
    verdict_time: opinions::failing_member_of_three_is_drained_within_45_s;
    adapter: adapters::adapter_passes_the_conformance_checks, adapters::each_record_has_one_effect_behind_a_pooler;
    share: adapters::service_keeps_to_its_share_of_the_pool;
    runs: runs::run_survives_a_fault_at_each_point;
    runs_behind_a_pooler: runs::run_survives_a_fault_at_each_point_behind_a_pooler;
    local: local::local_service_survives_a_lost_response_a_kill_and_a_stale_owner;
    slow: deadline::slow_handler_and_slow_statement_commit_after_one_call;
    deadlines:
        deadline::call_is_cancelled_at_its_deadline_and_retried,
        deadline::suspended_owner_with_row_locks_is_replaced;
    hangs: deadline::any_call_is_cancelled_at_a_deadline_that_is_set;
    blocked: deadline::process_exits_when_calls_block_all_its_threads;
    turns: turns::calls_overlap_only_on_request;
    own_errors: no_database::each_call_of_a_backlog_has_its_own_error_and_deadline;
    at_least_once: no_database::each_record_is_handled_or_in_the_letter_topic;
    in_memory: no_database::local_service_keeps_its_offsets_in_memory;
    deployment: no_database::deployment_repeats_no_effect;
    threads: no_database::wait_for_a_thread_does_not_count_towards_the_deadline;
    verdict: no_database::failing_member_is_drained;
    reports:
        deadline::process_exits_when_calls_block_all_its_threads,
        deadline::slow_call_that_blocks_another_is_named_instead_of_its_lock;
    interruptions:
        deadline::shutdown_lets_a_call_finish,
        deadline::statement_is_cancelled_when_the_lease_ends,
        deadline::call_on_a_silent_connection_is_repeated_on_a_new_one,
        deadline::commit_on_a_silent_connection_is_resolved_on_a_new_one;
    slow_commit:
        deadline::slow_commit_is_not_given_up,
        deadline::slow_commit_is_not_given_up_without_track_activities;
    silent_pool: deadline::call_on_a_silent_connection_is_repeated_on_a_new_one;
    silence: deadline::silent_database_is_named_instead_of_the_handler;
    takeover_behind_a_pooler: deadline::suspended_owner_with_row_locks_is_replaced_behind_a_pooler;
    batches: deadline::slow_batches_after_a_step_commit_after_one_call;
    blocked_batches: isolation::batches_that_wait_for_a_table_do_not_stop_another_topic;
    timeouts: transactions::handler_has_the_isolation_level_and_the_timeouts_of_its_role;
    shared_timeouts: transactions::handler_catches_its_own_timeout_of_several_seconds;
    abandoned: faults::handler_that_outlives_its_transaction_is_abandoned;
    pooler: queued::failing_write_blames_only_its_record_behind_a_pooler;
    settings: settings::ignored_kafka_property_and_misspelled_variable_are_logged;
    read_only: settings::read_only_default_of_the_database_is_honored_and_that_of_the_role_is_not;
    repeats: logs::repeated_failure_is_logged_once_and_reported_without_secrets;
    privacy: privacy::no_failure_quotes_its_record_to_the_coordinator;
    long_outages:
        logs::handler_that_fails_for_five_minutes_logs_at_most_300_lines,
        logs::database_that_is_down_for_five_minutes_logs_at_most_300_lines;
    statistics: statistics::statement_statistics_do_not_grow_with_messages;
    latin1: records::any_reason_is_stored_in_a_latin1_database;
    partitions:
        records::idle_partition_commits_past_transaction_markers,
        records::failing_record_is_named_whatever_its_sqlstate,
        records::slow_decoder_does_not_time_out_the_transaction,
        isolation::locked_table_does_not_stop_another_topic,
        isolation::hanging_step_does_not_stop_other_partitions,
        isolation::backlog_runs_concurrently_after_a_step_failed;
    counters:
        isolation::processes_recover_from_deadlocks,
        isolation::shared_counters_stay_exact_while_the_holder_of_the_serial_lock_is_suspended;
    bounds:
        isolation::locked_table_delays_another_topic_by_at_most_3_s,
        isolation::hanging_step_delays_other_partitions_by_at_most_3_s,
        isolation::three_processes_with_shared_counters_are_at_most_3_s_behind,
        isolation::suspended_holder_of_the_serial_lock_delays_only_its_topic;
}

// Every driver passes `faults` in CI, which includes a sample of `programs`.
// `partitions`, `counters` and `timeouts` are slow, and test the code that all drivers
// share. `latin1` runs there for each client library of Rust and Python, and for each kind of transaction.
drivers! {
    tokio_postgres(Rust, Postgres):
        [faults, turns, hangs, letters, opinions, rejecting_release, hanging_release, crashing_release, opt_out, runs, runs_behind_a_pooler, local, settings, read_only, slow, deadlines, reports, interruptions, slow_commit, silence, takeover_behind_a_pooler, batches, blocked_batches, timeouts, latin1, partitions, counters, repeats, privacy],
        full [verdict_time, bounds, long_outages, programs, pooled_programs, statistics];
    tokio_postgres_shared(Rust, Postgres): [faults, shared_timeouts, abandoned, latin1], full [partitions, bounds, programs, pooled_programs, statistics];
    tokio_postgres_queued(Rust, Postgres): [faults, read_only, pooler, latin1], full [privacy, abandoned, partitions, counters, bounds, programs, pooled_programs, statistics];
    sqlx_postgres(Rust, Postgres): [faults, runs_behind_a_pooler, read_only, deadlines, latin1, interruptions], full [privacy, runs, local, slow, batches, timeouts, partitions, counters, programs, pooled_programs, statistics];
    sqlx_postgres_shared(Rust, Postgres): [faults], full [latin1, partitions, programs, pooled_programs, statistics];
    sqlx_mysql(Rust, Mysql): [faults, turns, letters, local, slow, deadlines, interruptions], full [batches, programs];
    sqlx_mysql_shared(Rust, Mysql): [faults], full [programs];
    rusqlite(Rust, Sqlite): [faults, hangs, letters, local], full [programs];
    rusqlite_shared(Rust, Sqlite): [faults], full [programs];

    diesel(Rust, Postgres): [faults, adapter, share, deadlines, interruptions], full [runs, local, read_only, slow, timeouts, latin1, programs, pooled_programs, statistics];
    diesel_shared(Rust, Postgres): [faults], full [programs, pooled_programs, statistics];
    diesel_bb8(Rust, Postgres): [adapter], full [faults, runs, deadlines, programs, pooled_programs, statistics];
    sea_orm(Rust, Postgres): [faults, adapter, runs, deadlines, interruptions], full [share, local, read_only, slow, timeouts, latin1, programs, pooled_programs, statistics];
    sqlx08(Rust, Postgres): [faults, adapter, runs, deadlines, interruptions], full [share, local, read_only, slow, timeouts, latin1, programs, pooled_programs, statistics];
    sqlx09(Rust, Postgres): [faults, adapter], full [runs, deadlines, interruptions, read_only, programs, pooled_programs, statistics];

    psycopg(Python, Postgres):
        [faults, turns, letters, opinions, runs, runs_behind_a_pooler, local, settings, read_only, slow, deadlines, interruptions, silence, timeouts, latin1, partitions, repeats, privacy, statistics],
        full [hangs, verdict_time, rejecting_release, hanging_release, takeover_behind_a_pooler, batches, blocked_batches, counters, bounds, long_outages, programs, pooled_programs];
    psycopg_shared(Python, Postgres): [faults, abandoned], full [shared_timeouts, latin1, partitions, bounds, programs, pooled_programs, statistics];
    psycopg_async(Python, Postgres): [faults, turns, deadlines, runs_behind_a_pooler], full [runs, slow, interruptions, timeouts, latin1, partitions, counters, bounds, programs, pooled_programs, statistics];
    psycopg_queued(Python, Postgres): [faults, pooler, latin1], full [privacy, abandoned, partitions, counters, bounds, programs, pooled_programs, statistics];
    psycopg_async_queued(Python, Postgres): [faults, pooler], full [latin1, partitions, counters, programs, pooled_programs, statistics];
    asyncpg_queued(Python, Postgres): [faults, pooler], full [latin1, partitions, counters, programs, pooled_programs, statistics];
    sqlalchemy(Python, Postgres): [faults, deadlines], full [privacy, read_only, slow, interruptions, timeouts, latin1, partitions, counters, programs, pooled_programs, statistics];
    sqlalchemy_shared(Python, Postgres): [faults], full [latin1, partitions, programs, pooled_programs, statistics];
    sqlalchemy_async(Python, Postgres): [faults, deadlines], full [slow, interruptions, timeouts, latin1, partitions, counters, programs, pooled_programs, statistics];
    sqlalchemy_psycopg2(Python, Postgres): [faults, latin1, deadlines], full [slow, interruptions, timeouts, partitions, counters, programs, pooled_programs, statistics];
    sqlalchemy_asyncpg(Python, Postgres): [faults, deadlines, pooled_programs], full [slow, interruptions, timeouts, latin1, partitions, counters, programs, statistics];
    scoped_session(Python, Postgres): [faults], full [latin1, programs, pooled_programs, statistics];
    async_scoped_session(Python, Postgres): [faults], full [latin1, programs, pooled_programs, statistics];
    flask_sqlalchemy(Python, Postgres): [faults], full [latin1, programs, pooled_programs, statistics];
    asyncpg(Python, Postgres): [faults, latin1, deadlines, runs_behind_a_pooler, interruptions], full [runs, local, read_only, slow, timeouts, partitions, counters, programs, pooled_programs, statistics];
    django(Python, Postgres): [faults, latin1, deadlines], full [read_only, slow, interruptions, timeouts, partitions, counters, programs, pooled_programs, statistics];
    django_shared(Python, Postgres): [faults], full [latin1, partitions, programs, pooled_programs, statistics];
    django_sqlite(Python, Sqlite): [faults], full [programs];
    sqlite3(Python, Sqlite): [faults, hangs, letters, local], full [programs];

    // Drivers from above, with a pool of the application. Those of Python have ten idle connections.
    sqlx_postgres_pool(Rust, Postgres): [programs, pooled_programs], full [statistics];
    psycopg_pool(Python, Postgres): [silent_pool, programs], full [pooled_programs, statistics];
    asyncpg_pool(Python, Postgres): [], full [silent_pool, programs, pooled_programs, statistics];
    django_pool(Python, Postgres): [], full [silent_pool, programs, pooled_programs, statistics];

    jdbc(Java, Postgres): [faults, turns, letters, runs, runs_behind_a_pooler, local, read_only, slow, deadlines, timeouts, interruptions, silence, repeats, privacy, pooled_programs, statistics], full [hangs, batches, blocked_batches, settings, latin1, partitions, counters, long_outages, programs];
    jdbc_shared(Java, Postgres): [faults], full [latin1, partitions, programs, pooled_programs, statistics];

    spring_jdbc(Java, Postgres): [faults, runs], full [runs_behind_a_pooler, local, timeouts, latin1, partitions, counters, programs, pooled_programs, statistics];
    spring_jpa(Java, Postgres): [faults, read_only, slow, deadlines, timeouts], full [latin1, partitions, counters, programs, pooled_programs, statistics];
    spring_kafka_listener(Java, Postgres): [faults, letters, opinions, repeats, privacy], full [verdict_time, rejecting_release, hanging_release, long_outages, programs, pooled_programs, statistics];
    spring_tenure_listener(Java, Postgres): [faults], full [privacy, programs, pooled_programs, statistics];

    // Their handlers write to PostgreSQL as to any other system.
    rust_no_database(Rust, Postgres): [at_least_once, turns, own_errors, in_memory, deployment, blocked], full [verdict, slow, batches, settings, repeats];
    psycopg_no_database(Python, Postgres): [at_least_once, turns, own_errors], full [threads, in_memory, deployment, verdict, slow, settings, repeats];
    psycopg_async_no_database(Python, Postgres): [turns, own_errors], full [at_least_once, in_memory, deployment, threads, slow];
    jdbc_no_database(Java, Postgres): [at_least_once, turns, own_errors], full [in_memory, deployment, threads, verdict, slow, batches, settings, repeats];
    spring_kafka_listener_no_database(Java, Postgres): [at_least_once, own_errors], full [in_memory, deployment, verdict, slow, repeats];
    spring_tenure_listener_no_database(Java, Postgres): [], full [at_least_once, in_memory, deployment];
}
