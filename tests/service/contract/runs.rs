//! Faults in the middle of a run, for the drivers that link transactions.
//!
//! Triggers stop each of three partitions at its own point of a transaction that a link has begun.

use std::thread;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::{Driver, PARALLEL};
use tenure_harness::pipeline::{Database, LONG_LEASE, Pipeline, Script, Worker, eventually};
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::servers::{PgBouncer, SERVICE, require};
use tenure_proto::v1::OwnershipState;

use super::queued::with_trusted_superuser;

const PARTITIONS: u16 = 3;

/// Partition 0 stops inside the link, after its commit; 1 in the handler; and 2 before the next commit.
///
/// JDBC sends each statement separately, and only a link has the fence's position as parameters.
/// A trigger on the fence inherits `enable_seqscan = off`, whose cost would have the server compile each scan of the gate.
const GATES: &str = r"
    CREATE TABLE closed_gate ();
    CREATE FUNCTION note_link() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM set_config('test.is_linked', (current_query() ~ 'COMMIT; BEGIN|_start\(\$1')::text, true);
        RETURN NEW;
    END $$;
    CREATE FUNCTION pass_gate() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET jit = off AS $$ BEGIN
        WHILE current_setting('test.is_linked') = 'true' AND EXISTS (SELECT FROM closed_gate) LOOP
            PERFORM pg_sleep(0.05);
        END LOOP;
        RETURN NULL;
    END $$;

    CREATE TRIGGER link BEFORE UPDATE ON tenure_fence FOR EACH ROW EXECUTE FUNCTION note_link();
    CREATE TRIGGER in_link AFTER UPDATE ON tenure_fence
        FOR EACH ROW WHEN (NEW.resource LIKE '%/0') EXECUTE FUNCTION pass_gate();
    CREATE TRIGGER in_handler AFTER INSERT ON handled
        FOR EACH ROW WHEN (NEW.partition_index = 1) EXECUTE FUNCTION pass_gate();
    CREATE CONSTRAINT TRIGGER before_commit AFTER INSERT ON handled INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.partition_index = 2) EXECUTE FUNCTION pass_gate()";

const AT_GATES: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()";

const LOCKED_FENCES: &str = "SELECT count(*) FROM pg_locks JOIN pg_database d ON d.oid = database \
    WHERE locktype = 'advisory' AND datname = current_database()";

pub(super) fn run_survives_a_fault_at_each_point(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITIONS) else { return };
    let (proxy, url) = pipeline.db.proxy();

    cause_faults(driver, &pipeline, &proxy, &url);
}

pub(super) fn run_survives_a_fault_at_each_point_behind_a_pooler(driver: Driver) {
    let Some(server) = with_trusted_superuser() else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    let name = server.new_database();
    let db = Database::connect(&server.url_of(&name, server.port()));
    let Some(pipeline) = driver.pipeline_on(db, PARTITIONS) else { return };
    pipeline.db.sql(&format!(
        "GRANT CREATE ON SCHEMA public TO {SERVICE}; GRANT ALL ON handled, handled_id_seq TO {SERVICE}"
    ));
    let proxy = Proxy::to_port(pooler.port());

    cause_faults(driver, &pipeline, &proxy, &server.secured_url(&name, proxy.port()));
}

fn cause_faults(driver: Driver, pipeline: &Pipeline, proxy: &Proxy, url: &str) {
    let start = || driver.start(pipeline, &[LONG_LEASE, PARALLEL, ("DATABASE_URL", url)]);
    let owner = start();

    pipeline.db.sql(GATES);

    serialization_failures_are_logged_once(pipeline, &owner);
    revocation_rolls_back_the_linked_transaction(pipeline);
    lost_response_repeats_nothing(pipeline, proxy);

    stop_at_gates(pipeline);
    let member = pipeline.owner(0);
    owner.process.pause();
    open_gates(pipeline);
    pipeline.evict(&member);
    let _successor = start();
    pipeline.audit();

    owner.process.resume();
    submit_backlog(pipeline);
    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT count(*) - count(DISTINCT xmin::text) FROM handled"), "0");
}

fn serialization_failures_are_logged_once(pipeline: &Pipeline, owner: &Worker) {
    let failing =
        Script::at(Handler).sql("DO $$ BEGIN RAISE serialization_failure; END $$").times(3);
    pipeline.submit_together(&[(0, Script::default()), (0, failing.clone()), (0, failing)]);
    pipeline.audit();

    owner.prints("further ones are not logged");
    let log = owner.process.lines();
    assert_eq!(log.iter().filter(|line| line.contains("40001")).count(), 1, "{log:#?}");
}

fn revocation_rolls_back_the_linked_transaction(pipeline: &Pipeline) {
    let states = || {
        let partitions = pipeline.cluster.group(&pipeline.name).partitions;
        Vec::from_iter(partitions.iter().map(|partition| partition.state()))
    };
    stop_at_gates(pipeline);

    thread::scope(|scope| {
        scope.spawn(|| pipeline.operate("pause @ --timeout-ms 120000"));
        eventually(states, |states| !states.contains(&OwnershipState::Held));
        open_gates(pipeline);
    });
    eventually(states, |states| states.iter().all(|state| *state == OwnershipState::Free));

    pipeline.db.reaches(LOCKED_FENCES, "0");
    let unhandled = "SELECT sum(next_offset) - (SELECT count(*) FROM handled) FROM tenure_fence";
    assert_eq!(pipeline.db.sql(unhandled), "0", "an offset has committed without its handler");

    pipeline.operate("resume @ --timeout-ms 120000");
    pipeline.audit();
}

fn lost_response_repeats_nothing(pipeline: &Pipeline, proxy: &Proxy) {
    stop_at_gates(pipeline);

    proxy.hold(Direction::ToClient);
    open_gates(pipeline);
    proxy.cut();
    proxy.release();

    pipeline.audit();
}

/// A run ends after a slow handler, so a busy machine may need more records before each partition has a link.
fn stop_at_gates(pipeline: &Pipeline) {
    pipeline.db.sql("INSERT INTO closed_gate DEFAULT VALUES");

    let feed = || {
        submit_backlog(pipeline);
        pipeline.db.sql(AT_GATES)
    };
    eventually(feed, |count| *count == PARTITIONS.to_string());
}

fn open_gates(pipeline: &Pipeline) {
    pipeline.db.sql("DELETE FROM closed_gate");
    pipeline.db.reaches(AT_GATES, "0");
}

fn submit_backlog(pipeline: &Pipeline) {
    for number in 0..5 * PARTITIONS {
        pipeline.submit((number % PARTITIONS).into(), &Script::default());
    }
    pipeline.flush();
}
