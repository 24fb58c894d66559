//! Services without a database. Their effects are at least once, and their letters are in a topic.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::pipeline::Stage::{Before, Decoder, Handler};
use tenure_harness::pipeline::driver::{Driver, PARALLEL, STEPS};
use tenure_harness::pipeline::{Outcome, Pipeline, Script, TIMEOUT, Worker, eventually};
use tenure_harness::servers::kafka::KafkaProxy;

use super::deadline::{HANG_DEADLINE, submit_hanging_calls};
use crate::local::LOCAL;
use crate::members::settle;

/// A lease that survives a busy machine, with a heartbeat every few seconds.
const PATIENT: (&str, &str) = ("TENURE_LEASE_TTL", "15s");

/// Ten times the interval of offset commits.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

pub(super) fn each_record_is_handled_or_in_the_letter_topic(driver: Driver) {
    let Some(pipeline) = driver.pipeline(3) else { return };
    kill_before_the_acknowledgement_of_a_letter(driver, &pipeline);

    for (partition, stage) in (0..).zip([Decoder, Before, Handler]) {
        pipeline.submit(partition, &Script::at(stage).fail("not yet").times(4));
        pipeline.submit(partition, &Script::at(stage).reject("ungültig\0 🙂"));
    }
    submit_hanging_calls(&pipeline, &[Decoder, Before, Handler]);
    let _worker = driver.start(&pipeline, &[PATIENT, STEPS, HANG_DEADLINE]);
    pipeline.audit();

    skip_keeps_its_record(&pipeline);
}

/// The handler's thread gets these records together. The slow calls add up to more than the deadline.
pub(super) fn each_call_of_a_backlog_has_its_own_error_and_deadline(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    for offset in 0..100 {
        let script = match offset {
            10 => Script::at(Handler).fail("not yet").times(2),
            20 => Script::at(Handler).reject("invalid"),
            30 => Script::at(Decoder).fail("not yet").times(2),
            40 => Script::at(Decoder).reject("invalid"),
            50 => Script::at(Handler).sleep(Duration::from_secs(3600)).times(1),
            60..63 => Script::at(Handler).sleep(Duration::from_millis(1500)),
            _ => Script::default(),
        };
        pipeline.submit(0, &script);
    }
    pipeline.flush();

    let worker = driver.start(&pipeline, &[PATIENT, HANG_DEADLINE]);
    pipeline.audit();

    let repeated = "SELECT record_offset FROM handled GROUP BY 1 HAVING count(*) > 1";
    assert_eq!(pipeline.db.sql(repeated), "");
    assert!(worker.prints("its deadline").contains("record 50"));
}

fn kill_before_the_acknowledgement_of_a_letter(driver: Driver, pipeline: &Pipeline) {
    let kafka = KafkaProxy::start(pipeline.kafka);
    let mut worker = driver.start(pipeline, &[PATIENT, ("KAFKA_BOOTSTRAP", &kafka.bootstrap())]);
    worker.close_gate("rejecting");
    pipeline.submit(0, &Script::at(Handler).gate("rejecting").reject("unsent"));
    worker.reaches("rejecting");

    kafka.set_blocked(true);
    worker.open_gate("rejecting");
    sleep(COMMIT_WAIT);

    kill_and_evict(pipeline, &mut worker);
}

fn kill_and_evict(pipeline: &Pipeline, worker: &mut Worker) {
    let member = pipeline.owner(0);
    worker.process.kill();
    pipeline.evict(&member);
}

fn skip_keeps_its_record(pipeline: &Pipeline) {
    let offset = pipeline.kafka.end_offset(&pipeline.name, 0);
    pipeline.submit(0, &Script::at(Decoder).fail("poison").becomes(Outcome::Skipped));
    pipeline.submit(0, &Script::default());
    pipeline.flush();

    let skip = format!("offsets skip @ @/0 --at {offset} --reason poison --timeout-ms 60000");
    let printed = pipeline.printed(&skip);
    assert!(printed.contains("is kept in the service's dead-letter topic"), "{printed}");
    pipeline.audit();

    let list = || String::from_utf8(pipeline.tenure("letters list @").stderr).unwrap();
    eventually(list, |error| error.contains(&pipeline.letters.as_ref().unwrap().topic));
}

/// A failure restarts the partition at its offset, and a new process at the first record.
pub(super) fn local_service_keeps_its_offsets_in_memory(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.submit(0, &Script::default());
    pipeline.submit(0, &Script::at(Handler).fail("not yet").times(2));
    pipeline.submit(0, &Script::at(Handler).reject("invalid"));
    let variables = [LOCAL, ("TENURE_COORDINATORS", "127.0.0.1:1")];
    let handled = "SELECT record_offset FROM handled ORDER BY id";

    let first = driver.start(&pipeline, &variables);
    pipeline.audit();
    first.stop();
    assert_eq!(pipeline.db.sql(handled), "0 1");

    let _second = driver.start(&pipeline, &variables);
    pipeline.db.reaches(handled, "0 1 0 1");
}

pub(super) fn deployment_repeats_no_effect(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    let old = driver.start(&pipeline, &[PATIENT]);
    for number in 0..100 {
        pipeline.submit(number % 2, &Script::at(Handler).sleep(Duration::from_millis(100)));
    }
    old.prints("sleepers=");

    let _new = driver.start(&pipeline, &[PATIENT]);
    old.stop();

    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM handled"), "100");
}

/// With two threads, the last of these calls waits for longer than its deadline.
pub(super) fn wait_for_a_thread_does_not_count_towards_the_deadline(driver: Driver) {
    let Some(pipeline) = driver.pipeline(12) else { return };
    for partition in 0..12 {
        pipeline.submit(partition, &Script::at(Handler).sleep(Duration::from_secs(1)));
    }

    let variables =
        [PATIENT, PARALLEL, ("TENURE_CONNECTIONS_MAX", "2"), ("TENURE_CALL_DEADLINE", "4s")];
    let worker = driver.start(&pipeline, &variables);

    pipeline.audit();
    assert_eq!(worker.process.lines().iter().find(|line| line.contains("its deadline")), None);
}

pub(super) fn failing_member_is_drained(driver: Driver) {
    let Some(pipeline) = driver.pipeline(4) else { return };
    let marked = format!("{}?options=-c%20test.release%3Dbad", pipeline.db.url);
    let _healthy = driver.start(&pipeline, &[PATIENT]);
    settle(&pipeline.cluster, &pipeline.name, 1);
    let _bad = driver.start(&pipeline, &[PATIENT, ("DATABASE_URL", &marked)]);
    settle(&pipeline.cluster, &pipeline.name, 2);

    let script =
        Script::at(Handler).sql("SELECT 1 / (current_setting('test.release', true) IS NULL)::int");
    let started = Instant::now();
    while !pipeline.why("@").contains("is drained: it failed records") {
        assert!(started.elapsed() < 2 * TIMEOUT, "{}", pipeline.why("@"));
        (0..4).for_each(|partition| pipeline.submit(partition, &script));
        sleep(Duration::from_secs(1));
    }

    pipeline.audit();
}
