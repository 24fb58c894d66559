//! Kills, suspensions, a restart of the broker and elections, under a short lease.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::figures::tell;
use tenure_harness::pipeline::Stage::{Decoder, Handler};
use tenure_harness::pipeline::driver::{Driver, Language};
use tenure_harness::pipeline::{Database, Dialect, Pipeline, Script, Worker};
use tenure_harness::servers::{Kafka, require};

use crate::members::settle;

const DRIVER: Driver =
    Driver { name: "rust_no_database", language: Language::Rust, dialect: Dialect::Postgres };

/// The shortest that the manual recommends.
const LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "3s");

const PARTITION_COUNT: u16 = 4;
const ELECTION_COUNT: usize = 5;

/// Outlasts the lease.
const PAUSE: Duration = Duration::from_secs(5);

/// Ends the traffic, also after a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn start(pipeline: &Pipeline, coordinators: &str) -> Worker {
    DRIVER.start(pipeline, &[LEASE, ("TENURE_COORDINATORS", coordinators)])
}

/// Runs `faults` while 20 records arrive each second, of which two in seven are rejected.
fn under_traffic(pipeline: &Pipeline, faults: impl FnOnce()) {
    let is_stopped = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                let script = match number % 7 {
                    2 => Script::at(Decoder).reject("invalid"),
                    5 => Script::at(Handler).reject("declined"),
                    _ => Script::default(),
                };
                pipeline.submit(number % i32::from(PARTITION_COUNT), &script);
                sleep(Duration::from_millis(50));
            }
        });

        let _stop = StopOnDrop(&is_stopped);
        faults();
    });
}

fn replace_leader(cluster: &mut Cluster) {
    let (leader, _) = cluster.raft_leader();
    cluster.kill(leader);
    sleep(PAUSE);

    cluster.run(leader);
    cluster.wait_for_restart(leader);
}

/// The broker never reads the letter, and its sender dies before it could send it again.
fn lose_a_letter_in_flight(pipeline: &Pipeline, broker: &mut Kafka, worker: &mut Worker) {
    worker.close_gate("rejecting");
    pipeline.submit(0, &Script::at(Handler).gate("rejecting").reject("in flight"));
    worker.reaches("rejecting");

    broker.pause();
    worker.open_gate("rejecting");
    sleep(Duration::from_secs(2));

    worker.process.kill();
    broker.restart();
}

#[test]
#[ignore = "full tier"]
fn every_record_is_handled_or_in_the_letter_topic_through_all_faults() {
    let Some(db) = Database::postgres("") else { return };
    let Some(mut broker) = require(Kafka::start_with("")) else { return };
    let pipeline = Pipeline::on(broker.leak_handle(), db, PARTITION_COUNT).with_letter_topic();
    let mut cluster = Cluster::start_with(3, "");
    let coordinators = cluster.addresses().join(",");

    let mut workers = Vec::new();
    under_traffic(&pipeline, || {
        lose_a_letter_in_flight(&pipeline, &mut broker, &mut start(&pipeline, &coordinators));
        workers.extend([(); 2].map(|()| start(&pipeline, &coordinators)));

        for worker in &mut workers {
            settle(&cluster, &pipeline.name, 2);
            worker.process.pause();
            sleep(PAUSE);
            worker.process.resume();
            replace_leader(&mut cluster);

            settle(&cluster, &pipeline.name, 2);
            worker.process.kill();
            *worker = start(&pipeline, &coordinators);
        }
    });

    pipeline.audit();
    let repeats =
        "SELECT count(*), count(*) - count(DISTINCT (partition_index, record_offset)) FROM handled";
    let letter_count = pipeline.letters.as_ref().unwrap().wait_for(0).len();
    tell(format_args!("rows|repeated: {}; {letter_count} letters", pipeline.db.sql(repeats)));
}

#[test]
#[ignore = "full tier"]
fn short_lease_loses_no_record_through_elections() {
    let Some(pipeline) = DRIVER.pipeline(PARTITION_COUNT) else { return };
    let mut cluster = Cluster::start_with(3, "");
    let coordinators = cluster.addresses().join(",");
    let _workers = [(); 2].map(|()| start(&pipeline, &coordinators));
    settle(&cluster, &pipeline.name, 2);

    under_traffic(&pipeline, || (0..ELECTION_COUNT).for_each(|_| replace_leader(&mut cluster)));

    pipeline.audit();
    let repeats = "SELECT count(*) - count(DISTINCT (partition_index, record_offset)) FROM handled";
    let epochs = cluster.group(&pipeline.name).partitions.into_iter().map(|info| info.epoch);
    tell(format_args!(
        "{ELECTION_COUNT} elections: longest delay {:?}, {} repeated, epochs {:?}",
        pipeline.longest_delay("true"),
        pipeline.db.sql(repeats),
        Vec::from_iter(epochs)
    ));
}
