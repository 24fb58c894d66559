//! An effect outside of any fenced transaction, and its owner killed between it and the commit.

use tenure_harness::cluster::Cluster;
use tenure_harness::figures::tell;
use tenure_harness::process::Process;
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_harness::zombie::{Line, OffsetHome, What, WorkerGroup, payload};

use crate::chaos::parts;

const RECORDS: u64 = 200;

#[test]
fn effect_under_an_idempotency_key_happens_once_when_its_owner_is_killed_before_the_commit() {
    let Some((postgres, kafka)) = parts() else { return };
    let cluster = Cluster::start_patient(1);
    let group = WorkerGroup::new(crate::WORKER, postgres, kafka, &cluster, 1);
    let payloads: Vec<String> = (0..RECORDS).map(|offset| payload(0, offset)).collect();
    kafka.produce(&group.name, 0, &payloads);
    let worker = |name: &str, more: &[&str]| {
        let mut command = group.worker(name, OffsetHome::Coordinator);
        Process::spawn(name, command.args(["--charges", "--replays"]).args(more))
    };

    // It stops itself with the effect done and its offset not committed; there it is killed.
    let mut first = worker("first", &["--point", "before-offset-commit", "--stops", "1"]);
    let is_stopping = |line: &str| Line::read(line).is_some_and(|line| line.what == What::Stopping);
    let stopped = first.wait_for_line(is_stopping, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
    first.kill();
    cluster.evict(&group.name, |member| member.client == first.name());
    let stopped = Line::read(&stopped).unwrap();

    let mut second = worker("second", &[]);
    let database = group.database();
    let wanted = i64::try_from(RECORDS).unwrap();
    let is_done =
        || database.number("SELECT count(DISTINCT at_offset) FROM effects") == Some(wanted);
    assert!(happens(is_done), "{}\n{}", second.tail(), cluster.output());
    second.terminate();
    assert!(second.wait(TIMEOUT).is_some_and(|status| status.success()), "{}", second.tail());

    let count = |query: &str| database.number(query).unwrap_or(0);
    let (charges, attempts) =
        (count("SELECT count(*) FROM charges"), count("SELECT count(*) FROM attempts"));
    let by_both = count(
        "SELECT count(*) FROM (SELECT at_offset FROM effects GROUP BY at_offset \
         HAVING count(DISTINCT worker) = 2) AS twice",
    );
    tell(format_args!(
        "killed at offset {}: {charges} charges, {attempts} attempts, {by_both} records done by both owners",
        stopped.next
    ));
    assert!(by_both > 0, "the second owner did nothing again: the first had committed");
    assert_eq!(charges, wanted);
    assert_eq!(attempts, wanted + by_both);
}
