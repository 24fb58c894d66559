//! A message or a partition harms only itself.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use tenure_harness::pipeline::Stage::{Before, Handler};
use tenure_harness::pipeline::driver::{BATCHES, Driver, PARALLEL, SHARING, STEPS};
use tenure_harness::pipeline::{LONG_LEASE, LONG_PAUSES, Pipeline, Script, Worker, eventually};
use tenure_harness::wait::assert_elapsed;

const DELAY_MAX: Duration = Duration::from_secs(3);
const COUNTER_PARTITIONS: u16 = 12;
const COUNTERS: &str = "CREATE TABLE counters (id int PRIMARY KEY, count int)";

/// How long a suspended worker keeps its transaction.
const SUSPENDED_TRANSACTION: Duration = Duration::from_secs(6);

/// Lists the committed writes to Tenure's tables and to `handled` that saw a message's settings.
const DETECT_LEAKS: &str = "
    CREATE TABLE leaks (target text, role text, search_path text);
    CREATE FUNCTION detect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF current_user = 'pg_monitor' OR current_setting('search_path') LIKE '%acme%' THEN
            INSERT INTO public.leaks VALUES (TG_TABLE_NAME, current_user, current_setting('search_path'));
        END IF;
        RETURN NULL;
    END $$;
    CREATE TRIGGER detect AFTER INSERT ON handled EXECUTE FUNCTION detect();
    CREATE TRIGGER detect AFTER INSERT ON tenure_dead_letter EXECUTE FUNCTION detect();
    CREATE TRIGGER detect AFTER UPDATE ON tenure_fence EXECUTE FUNCTION detect();
    CREATE SCHEMA acme;
    CREATE TABLE acme.handled (LIKE handled INCLUDING DEFAULTS);
    GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC;
    GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO PUBLIC";

pub(super) fn role_and_search_path_apply_to_one_message(pipeline: &Pipeline) {
    pipeline.db.sql(DETECT_LEAKS);

    for statement in [
        "SET LOCAL search_path = acme, public",
        "SET LOCAL ROLE pg_monitor",
        "SELECT set_config('search_path', 'acme', true)",
        "SET search_path = acme",
        "SET ROLE pg_monitor",
        "SELECT set_config('role', 'pg_monitor', false)",
        "SET SESSION AUTHORIZATION pg_monitor",
    ] {
        let setter = Script::at(Handler).sql(statement).named(statement);
        let (plain, rejected) =
            (Script::default().named(statement), setter.clone().reject("after the change"));
        for (partition, scripts) in
            (0..).zip([[&setter, &plain, &setter], [&plain; 3], [&setter, &rejected, &setter]])
        {
            scripts.iter().for_each(|script| pipeline.submit(partition, script));
        }
        pipeline.flush();
    }

    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT * FROM leaks"), "");
    pipeline.db.sql("DROP FUNCTION detect CASCADE");
}

pub(super) fn locked_table_does_not_stop_another_topic(driver: Driver) {
    lock_table(driver, &[], Duration::from_secs(5));
}

pub(super) fn batches_that_wait_for_a_table_do_not_stop_another_topic(driver: Driver) {
    lock_table(driver, &[BATCHES], Duration::from_secs(5));
}

pub(super) fn locked_table_delays_another_topic_by_at_most_3_s(driver: Driver) {
    let _alone = timed();
    for variables in [&[][..], &[BATCHES]] {
        assert_at_most(lock_table(driver, variables, Duration::from_secs(45)), DELAY_MAX);
    }
}

/// Returns the longest delay of the other topic, whose records must all be handled while the table is locked.
fn lock_table(driver: Driver, variables: &[(&str, &str)], duration: Duration) -> Option<Duration> {
    let mut pipeline = driver.pipeline(24)?;
    let other = pipeline.add_topic(4);
    pipeline.db.sql("CREATE TABLE locked (id int)");
    let _worker = driver.start(&pipeline, &[variables, &[PARALLEL]].concat());
    wait_for_owners(&pipeline, 28, 1);

    pipeline.db.sql("BEGIN; LOCK locked");
    let count = pace(20, until(duration), |number| {
        pipeline.submit(number % 24, &Script::at(Handler).sql("INSERT INTO locked VALUES (1)"));
        pipeline.submit_to(&other, number % 4, &Script::default());
    });
    pipeline.db.reaches("SELECT count(*) FROM handled", &count.to_string());
    pipeline.db.sql("COMMIT");

    pipeline.audit();
    Some(pipeline.longest_delay(&format!("topic = '{other}'")))
}

pub(super) fn hanging_step_does_not_stop_other_partitions(driver: Driver) {
    hang_step(driver, Duration::from_secs(1));
}

pub(super) fn hanging_step_delays_other_partitions_by_at_most_3_s(driver: Driver) {
    let _alone = timed();
    assert_at_most(hang_step(driver, Duration::from_secs(45)), DELAY_MAX);
}

/// Returns the longest delay of the other partitions, whose records must all be handled while the steps hang.
fn hang_step(driver: Driver, duration: Duration) -> Option<Duration> {
    let pipeline = driver.pipeline(4)?;
    let worker = driver.start(&pipeline, &[STEPS, LONG_LEASE]);
    wait_for_owners(&pipeline, 4, 1);

    worker.close_gate("endpoint");
    (0..40).for_each(|_| pipeline.submit(0, &Script::at(Before).gate("endpoint")));
    worker.reaches("endpoint");
    let count =
        pace(20, until(duration), |number| pipeline.submit(1 + number % 3, &Script::default()));
    pipeline.db.reaches("SELECT count(*) FROM handled", &count.to_string());
    worker.open_gate("endpoint");

    pipeline.audit();
    Some(pipeline.longest_delay("partition_index > 0"))
}

pub(super) fn backlog_runs_concurrently_after_a_step_failed(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    (0..200).for_each(|_| pipeline.submit(0, &Script::default()));
    pipeline.submit(0, &Script::at(Before).fail("the provider is down").times(3));
    (0..120)
        .for_each(|_| pipeline.submit(0, &Script::at(Before).sleep(Duration::from_millis(300))));
    pipeline.flush();

    let worker = driver.start(&pipeline, &[STEPS, LONG_LEASE]);
    pipeline.audit();

    let lines = worker.process.lines();
    let sleepers =
        lines.iter().filter_map(|line| line.strip_prefix("sleepers=")?.parse::<u32>().ok());
    let concurrency = sleepers.rev().take(40).max().unwrap();
    assert!(concurrency >= 8, "at most {concurrency} of the last steps ran at once");
}

pub(super) fn three_processes_with_shared_counters_are_at_most_3_s_behind(driver: Driver) {
    let _alone = timed();
    let Some(pipeline) = driver.pipeline(COUNTER_PARTITIONS) else { return };
    let _workers = start_counting(driver, &pipeline, &[SHARING]);

    // A quiet machine has no deadlock by itself. The second ones come after serial mode has ended.
    let (count, ()) = while_counting(&pipeline, || {
        for seconds in [2, 34] {
            sleep(Duration::from_secs(seconds));
            provoke_deadlocks(&pipeline);
        }
        sleep(Duration::from_secs(4));
    });

    audit_counters(&pipeline, count);
    let deadlocks = "SELECT deadlocks > 0 FROM pg_stat_database WHERE datname = current_database()";
    pipeline.db.reaches(deadlocks, "t");
    print_delays(&pipeline);
    assert_at_most(Some(pipeline.longest_delay("true")), DELAY_MAX);
}

/// A deadlock appears as a peak, and a lack of CPU as a slope.
#[allow(clippy::print_stdout, reason = "shown on failure")]
fn print_delays(pipeline: &Pipeline) {
    let seconds = pipeline.db.rows("SELECT DISTINCT timestamp_ms / 1000 FROM handled ORDER BY 1");
    let delays = seconds
        .iter()
        .map(|second| pipeline.longest_delay(&format!("timestamp_ms / 1000 = {second}")));
    println!("longest delay in each second: {:?}", Vec::from_iter(delays));
}

/// Each partition takes a lock of its own and then, at the same moment, those of all others.
fn provoke_deadlocks(pipeline: &Pipeline) {
    pipeline.db.sql("SELECT pg_advisory_lock(-1)");
    for partition in 0..COUNTER_PARTITIONS {
        let script = Script::at(Handler)
            .sql(&format!("SELECT pg_advisory_xact_lock({partition})"))
            .sql("SELECT pg_advisory_xact_lock_shared(-1)")
            .sql(&format!(
                "SELECT pg_advisory_xact_lock(generate_series(0, {COUNTER_PARTITIONS}))"
            ));
        pipeline.submit(partition.into(), &script);
    }
    pipeline.db.sql("SELECT pg_sleep(0.3); SELECT pg_advisory_unlock(-1)");
}

/// Each process has a partition, and they deadlock in pairs.
pub(super) fn processes_recover_from_deadlocks(driver: Driver) {
    let Some(pipeline) = driver.pipeline(4) else { return };
    let _workers = [(); 4].map(|()| driver.start(&pipeline, &[SHARING, LONG_LEASE]));
    wait_for_owners(&pipeline, 4, 4);

    pipeline.db.sql("SELECT pg_advisory_lock(9)");
    for partition in 0..4 {
        let script = Script::at(Handler)
            .sql(&format!("SELECT pg_advisory_xact_lock({partition})"))
            .sql("SELECT pg_advisory_xact_lock_shared(9)")
            .sql(&format!("SELECT pg_advisory_xact_lock({})", partition ^ 1));
        pipeline.submit(partition, &script);
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory' AND datname = current_database()";
    pipeline.db.reaches(waiting, "4");
    pipeline.db.sql("SELECT pg_advisory_unlock(9)");

    pipeline.audit();
    assert_at_most(Some(pipeline.longest_delay("true")), Duration::from_secs(7));
}

pub(super) fn shared_counters_stay_exact_while_the_holder_of_the_serial_lock_is_suspended(
    driver: Driver,
) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    pipeline.db.sql(COUNTERS);
    let workers = [(); 2].map(|()| driver.start(&pipeline, &[SHARING, LONG_LEASE, LONG_PAUSES]));
    wait_for_owners(&pipeline, 2, 2);

    // The conflict makes the owner of partition 0 repeat its transaction under the serial lock.
    let conflict =
        "DO $$ BEGIN PERFORM pg_sleep(1); RAISE EXCEPTION USING ERRCODE = '40P01'; END $$";
    let counting = Script::at(Handler).sql(&upsert(0));
    workers.iter().for_each(|worker| worker.close_gate("holder"));
    let conflicting = Script::at(Handler).sql(conflict).times(1);
    let holding = counting.clone().gate("holder");
    if driver.queues_writes() {
        // The conflict would stay in the queue while the next message waits at its gate.
        pipeline.submit(0, &conflicting);
        pipeline.db.reaches("SELECT count(*) FROM handled", "1");
        pipeline.submit(0, &holding);
    } else {
        pipeline.submit_together(&[(0, conflicting), (0, holding)]);
    }

    pipeline.db.reaches(&serial_lock_is_held(&pipeline, "3 s"), "t");
    let holder = workers.iter().find(|worker| worker.has_reached("holder")).unwrap();
    holder.process.pause();
    workers.iter().for_each(|worker| worker.open_gate("holder"));

    pipeline.submit_together(&vec![(1, counting); 20]);
    pipeline.db.reaches("SELECT sum(count) FROM counters", "20");

    holder.process.resume();
    audit_counters(&pipeline, 21);
}

pub(super) fn suspended_holder_of_the_serial_lock_delays_only_its_topic(driver: Driver) {
    let _alone = timed();
    let Some([counters, other]) = suspend_holder(driver) else { return };
    assert_at_most(Some(counters), SUSPENDED_TRANSACTION + DELAY_MAX);
    assert_at_most(Some(other), DELAY_MAX);
}

/// Returns, for the counters and for another topic, the longest delay of the partitions of the running workers.
fn suspend_holder(driver: Driver) -> Option<[Duration; 2]> {
    let mut pipeline = driver.pipeline(COUNTER_PARTITIONS)?;
    pipeline.add_topic(COUNTER_PARTITIONS);
    let timeout = format!("{}s", SUSPENDED_TRANSACTION.as_secs());
    let variables = [("TENURE_IDLE_IN_TRANSACTION_TIMEOUT", &*timeout), LONG_LEASE, SHARING];
    let workers = start_counting(driver, &pipeline, &variables);

    let (count, holder) = while_counting(&pipeline, || {
        let mut attempts = 0..;
        let suspend = || suspend_in_serial_mode(&pipeline, &workers, attempts.next().unwrap());
        eventually(suspend, Option::is_some).unwrap()
    });

    let since = pipeline.db.sql("SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint");
    let running = partitions_of_running_workers(&pipeline);
    for (topic, partition) in &running {
        pipeline.submit_to(topic, *partition, &Script::default());
    }
    let recent = format!("timestamp_ms >= {since} - 1");
    let handled =
        format!("SELECT count(DISTINCT (topic, partition_index)) FROM handled WHERE {recent}");
    pipeline.db.reaches(&handled, &running.len().to_string());
    let delays = [0, 1].map(|at| {
        pipeline.longest_delay(&format!("{recent} AND topic = '{}'", pipeline.topics[at]))
    });

    workers[holder].process.resume();
    audit_counters(&pipeline, count);
    Some(delays)
}

/// Suspends the owner of partition 0 inside a transaction, and returns its index if it holds the serial lock there.
fn suspend_in_serial_mode(pipeline: &Pipeline, workers: &[Worker], attempt: u32) -> Option<usize> {
    // The counters alone may never deadlock. Serial mode outlasts this many attempts.
    if attempt % 8 == 7 {
        provoke_deadlocks(pipeline);
    }

    let gate = format!("holder-{attempt}");
    workers.iter().for_each(|worker| worker.close_gate(&gate));
    pipeline.submit(0, &Script::at(Handler).gate(&gate));
    let at_gate = || workers.iter().position(|worker| worker.has_reached(&gate));
    let owner = eventually(at_gate, Option::is_some)?;

    workers[owner].process.pause();
    workers.iter().for_each(|worker| worker.open_gate(&gate));
    sleep(Duration::from_millis(500));
    if pipeline.db.sql(&serial_lock_is_held(pipeline, "400 ms")) == "t" {
        return Some(owner);
    }

    workers[owner].process.resume();
    sleep(Duration::from_secs(1));
    None
}

/// A query for whether a session that has been idle for `interval` holds the serial lock of the first topic.
fn serial_lock_is_held(pipeline: &Pipeline, interval: &str) -> String {
    format!(
        "SELECT count(*) > 0 FROM pg_locks JOIN pg_stat_activity USING (pid) \
         WHERE locktype = 'advisory' AND granted AND state = 'idle in transaction' \
         AND state_change < clock_timestamp() - interval '{interval}' \
         AND (classid::bigint << 32 | objid::bigint) = hashtextextended('tenure_shared/{}/', 0)",
        pipeline.name
    )
}

/// The partitions that the owner of partition 0 does not have.
fn partitions_of_running_workers(pipeline: &Pipeline) -> Vec<(String, i32)> {
    let partitions = pipeline.cluster.describe(&pipeline.name).unwrap().partitions;
    let owners = Vec::from_iter(
        partitions
            .into_iter()
            .map(|info| ((info.topic, info.partition.unwrap().index.cast_signed()), info.member)),
    );
    let first = (pipeline.name.clone(), 0);
    let suspended = owners.iter().find(|(partition, _)| *partition == first).unwrap().1.clone();
    owners
        .into_iter()
        .filter(|(_, owner)| *owner != suspended)
        .map(|(partition, _)| partition)
        .collect()
}

fn start_counting(driver: Driver, pipeline: &Pipeline, variables: &[(&str, &str)]) -> [Worker; 3] {
    pipeline.db.sql(COUNTERS);
    let workers = [(); 3].map(|()| driver.start(pipeline, &[variables, &[PARALLEL]].concat()));
    wait_for_owners(pipeline, usize::from(COUNTER_PARTITIONS) * pipeline.topics.len(), 3);
    workers
}

/// Visits the 100 counters in an order that differs between partitions.
fn increment(pipeline: &Pipeline, number: i32) {
    let id = (number.cast_unsigned().wrapping_mul(2_654_435_761) >> 16) % 100;
    pipeline.submit(number % i32::from(COUNTER_PARTITIONS), &Script::at(Handler).sql(&upsert(id)));
}

fn upsert(id: u32) -> String {
    format!(
        "INSERT INTO counters AS c VALUES ({id}, 1) ON CONFLICT (id) DO UPDATE SET count = c.count + 1"
    )
}

/// Runs `work` under 200 increments per second. Returns their number and its result.
fn while_counting<T: Send>(pipeline: &Pipeline, work: impl FnOnce() -> T + Send) -> (i32, T) {
    scope(|scope| {
        let work = scope.spawn(work);
        let count = pace(200, || work.is_finished(), |number| increment(pipeline, number));
        (count, work.join().unwrap())
    })
}

fn audit_counters(pipeline: &Pipeline, count: i32) {
    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT sum(count) FROM counters"), count.to_string());
}

/// Waits until all partitions are acquired and spread evenly.
fn wait_for_owners(pipeline: &Pipeline, partition_count: usize, worker_count: usize) {
    let acquired = || {
        let partitions = pipeline.cluster.describe(&pipeline.name).unwrap().partitions;
        let settled = partitions
            .into_iter()
            .filter(|info| info.acquired && info.member == info.target_member);
        Vec::from_iter(settled.map(|info| info.member))
    };
    let is_even = |owners: &Vec<String>| {
        let share = |owner| owners.iter().filter(|other| *other == owner).count();
        owners.len() == partition_count
            && owners.iter().all(|owner| share(owner) == partition_count / worker_count)
    };
    eventually(acquired, is_even);
}

/// Calls `send` with 0, 1, 2 and so on at a fixed rate, and returns the number of calls.
fn pace(per_second: u32, is_over: impl Fn() -> bool, send: impl Fn(i32)) -> i32 {
    let (started, mut count) = (Instant::now(), 0_i32);
    while !is_over() {
        send(count);
        count += 1;
        let due = Duration::from_secs(1) / per_second * count.cast_unsigned();
        sleep(due.saturating_sub(started.elapsed()));
    }
    count
}

fn until(duration: Duration) -> impl Fn() -> bool {
    let started = Instant::now();
    move || started.elapsed() >= duration
}

/// Tests with a time bound run one at a time.
fn timed() -> MutexGuard<'static, ()> {
    static TIMED: Mutex<()> = Mutex::new(());
    TIMED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `delay` is `None` in a skipped test.
#[track_caller]
#[allow(clippy::print_stdout, reason = "shown with --nocapture")]
fn assert_at_most(delay: Option<Duration>, bound: Duration) {
    if let Some(delay) = delay {
        println!("longest delay: {delay:?}");
        assert_elapsed("the slowest record", delay, bound);
    }
}
