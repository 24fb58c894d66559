//! What every driver must do when its keys run in parallel. `service/keys` has what only needs one language.

mod entries;
mod faults;
mod stuck;
mod truncation;

use tenure_harness::pipeline::Dialect::Postgres;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::driver::Language::{Java, Python, Rust};

use super::programs;

groups! { $
    faults: faults::each_record_has_one_effect_in_the_order_of_its_key;
    pooled_faults: faults::each_record_has_one_effect_in_the_order_of_its_key_behind_a_pooler;
    programs: programs::generated_handlers_of_parallel_keys_stay_inside_the_fence;
    pooled_programs: programs::generated_handlers_of_parallel_keys_stay_inside_the_fence_behind_a_pooler;
    failover: faults::commits_that_a_failover_loses_are_repeated_in_order;
    small_pool: faults::small_pool_is_reported_and_calls_wait_for_it;
    successors: stuck::no_successor_repeats_what_has_finished_beyond_a_stuck_key;
    operations:
        stuck::skip_keeps_what_has_finished_beyond_its_record,
        stuck::backward_reset_repeats_what_has_finished_beyond_the_offset,
        stuck::full_window_stops_the_reading_until_its_key_continues,
        truncation::log_that_ends_below_a_marker_stops_its_partition;
    election: truncation::unclean_election_below_a_marker_stops_its_partition;
    deployment: stuck::deployment_without_a_database_repeats_no_finished_record;
}

// CI has a driver for each client library and each framework. Shared transactions, MySQL and SQLite refuse the option.
drivers! {
    tokio_postgres(Rust, Postgres): [faults, pooled_faults, programs, failover, small_pool, successors, operations], full [pooled_programs, election];
    tokio_postgres_queued(Rust, Postgres): [faults], full [pooled_faults, programs, pooled_programs];
    sqlx_postgres(Rust, Postgres): [faults, programs], full [pooled_faults, pooled_programs, failover, successors];
    sqlx_postgres_pool(Rust, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];

    diesel(Rust, Postgres): [faults], full [pooled_faults, programs, pooled_programs, failover];
    diesel_bb8(Rust, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    sea_orm(Rust, Postgres): [faults], full [pooled_faults, programs, pooled_programs];
    sqlx08(Rust, Postgres): [faults], full [pooled_faults, programs, pooled_programs];
    sqlx09(Rust, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];

    psycopg(Python, Postgres): [faults, pooled_faults, programs], full [pooled_programs, failover, successors];
    psycopg_async(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    psycopg_pool(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    psycopg_queued(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    psycopg_async_queued(Python, Postgres): [faults], full [pooled_faults, programs, pooled_programs];
    asyncpg(Python, Postgres): [faults], full [pooled_faults, programs, pooled_programs, failover];
    asyncpg_pool(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    asyncpg_queued(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    sqlalchemy(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    sqlalchemy_async(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    sqlalchemy_psycopg2(Python, Postgres): [faults], full [pooled_faults, programs, pooled_programs];
    sqlalchemy_asyncpg(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    scoped_session(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    async_scoped_session(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    flask_sqlalchemy(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    django(Python, Postgres): [faults], full [pooled_faults, programs, pooled_programs];
    django_pool(Python, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];

    jdbc(Java, Postgres): [faults, pooled_faults, programs], full [pooled_programs, failover, successors];
    spring_jdbc(Java, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    spring_jpa(Java, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];
    spring_kafka_listener(Java, Postgres): [faults], full [pooled_faults, programs, pooled_programs, successors];
    spring_tenure_listener(Java, Postgres): [], full [faults, pooled_faults, programs, pooled_programs];

    rust_no_database(Rust, Postgres): [deployment];
    psycopg_no_database(Python, Postgres): [], full [deployment];
    psycopg_async_no_database(Python, Postgres): [deployment];
    jdbc_no_database(Java, Postgres): [deployment];
    spring_kafka_listener_no_database(Java, Postgres): [], full [deployment];
    spring_tenure_listener_no_database(Java, Postgres): [], full [deployment];
}
