//! Commands on groups that work, while the raft leader dies: each is applied once, and no record is lost or doubled.

mod homes;
mod records;

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use serde_json::Value;
use tenure_harness::cluster::{Cluster, SHORT_LENGTHS};
use tenure_harness::feed::{Feed, Rate};
use tenure_harness::figures::tell;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::{Kafka, Postgres, require, unique_name, wait_until};
use tenure_harness::tier::Tier;
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_proto::v1;
use tokio::runtime::Runtime;

use self::homes::{AT_COORDINATOR, Group, IS_MENDED, Service};
use self::records::{Moved, wrong};
use crate::operate::commands::all_commands;
use crate::operate::group::OperatedGroup;

const PARTITIONS: u16 = 3;
const RATE: Rate = Rate { pause: Duration::from_millis(100), records: 3 };

/// A busy machine is no reason for an election: the raft leader ends when the test says so.
const RAFT_LENGTHS: &str = "
[raft]
heartbeat_interval_ms = 200
election_timeout_min_ms = 1500
election_timeout_max_ms = 3000
";

/// What is asked of groups with members, in this order. The arguments follow the name of the group; `TOPIC` stands for the
/// topic, `OTHER` for the member that does not own its first partition.
const WITH_MEMBERS: [(&str, &str); 24] = [
    ("offsets skip", "TOPIC/2 --at 20"),
    ("move", "TOPIC/0 --to OTHER"),
    ("unpin", "TOPIC/0"),
    ("rebalance", ""),
    ("freeze", "TOPIC"),
    ("unfreeze", "TOPIC"),
    ("pause", "TOPIC/1"),
    ("resume", "TOPIC/1"),
    ("drain", "ann"),
    ("undrain", "ann"),
    ("cordon", "bob"),
    ("fence", "--wait=60s"),
    ("unfence", ""),
    ("uncordon", "bob"),
    ("cap", "ann --most 1"),
    ("uncap", "ann"),
    ("offsets reset", "TOPIC/0 TOPIC/1 --to earliest"),
    ("offsets undo", ""),
    ("offsets reset", "TOPIC/1 --to 10"),
    ("replay", "--member ann --topic TOPIC"),
    ("rebalance", "--lift-pins"),
    ("drain", "ann"),
    ("evict", "ann"),
    ("pin", "TOPIC/0 --to bob"),
];

/// What is asked once all members have ended.
const WITHOUT_MEMBERS: [(&str, &str); 2] = [("delete topic", "TOPIC"), ("delete group", "")];

/// The one that is of no group.
const FLOOR: (&str, &str) = ("raise-epoch-floor", "1");

/// One of so many commands meets the end of the raft leader, unless all repetitions run: a move, a pause, a fence, a reset,
/// an eviction.
const ENDS_EVERY: usize = 5;

/// One request of an operator, however often it is sent.
struct Request {
    words: Vec<String>,
    /// Its name, and in the history its reason.
    id: String,
}

impl Request {
    fn new(number: usize, (name, rest): (&str, &str), group: &str, topic: &str) -> Self {
        let rest = rest.replace("TOPIC", topic);
        let words = name.split(' ').chain([group]).chain(rest.split_whitespace());
        let words = words.filter(|word| !word.is_empty()).map(str::to_owned).collect();
        Self { words, id: format!("{number}-{group}-{}", name.replace(' ', "-")) }
    }

    /// Sends it under a name until it is answered, as the help says; gives the answer.
    fn send_as(&self, id: &str, nodes: &str) -> Value {
        let mut last = String::new();
        let mut answer = Value::Null;
        // Each try may take as long as it says below.
        let is_done = wait_until(2 * TIMEOUT, || {
            let mut command = Command::new(tenure_bin());
            command.args(&self.words).args(["--request-id", id, "--reason", &self.id]);
            command.args(["--output", "json", "--timeout-ms", "60000", "--coordinators", nodes]);
            let output = command.output().unwrap();
            answer = serde_json::from_slice(&output.stdout).unwrap_or_default();
            last = String::from_utf8_lossy(&output.stderr).into_owned();
            let is_unanswered = output.status.code() == Some(3) || last.contains("NO_LEADER");
            // The coordinator keeps offsets, but not what consumers write: the fence is there, and says so.
            let is_done = output.status.success() || last.contains("refuses no consumer");
            assert!(is_done || is_unanswered, "{}: {last}", self.id);
            is_done
        });
        assert!(is_done, "{}: {last}", self.id);
        answer
    }

    /// Sends it, and once more as if the answer had been lost. Gives the offsets that it has moved.
    fn send(&self, nodes: &str) -> Vec<Moved> {
        let [first, second] = [(); 2].map(|()| moved(&self.send_as(&self.id, nodes)));
        assert_eq!(first, second, "{}: what it answers the second time", self.id);
        first
    }
}

/// The offsets that a request has moved, as it answers it.
fn moved(answer: &Value) -> Vec<Moved> {
    let partitions = answer["partitions"].as_array().into_iter().flatten();
    let moved = partitions.filter(|found| found["reset"].is_object()).map(|found| {
        let partition = found["partition"].as_str().unwrap();
        let index = partition.rsplit('/').next().unwrap().parse().unwrap();
        let [from, to] =
            ["from_offset", "to_offset"].map(|name| found["reset"][name].as_u64().unwrap());
        Moved { index, from, to }
    });
    moved.collect()
}

/// Sends a request to each group at once, and kills the raft leader meanwhile.
fn send_all(cluster: &mut Cluster, number: usize, requests: &[(Request, &Mutex<Vec<Moved>>)]) {
    let nodes = cluster.addresses().join(",");
    let ends = Tier::current() == Tier::Full || number % ENDS_EVERY == 1;
    let leader = ends.then(|| cluster.raft_leader().0);
    scope(|threads| {
        for (request, moved) in requests {
            let nodes = &nodes;
            threads.spawn(move || {
                let new = request.send(nodes);
                moved.lock().unwrap().extend(new);
            });
        }
        if let Some(leader) = leader {
            // Before, while or after the request is logged.
            sleep(Duration::from_millis(number as u64 * 53 % 250));
            cluster.kill(leader);
        }
    });
    if let Some(leader) = leader {
        cluster.run(leader);
        cluster.wait_until_level();
    }
}

/// How often the history tells of an operation with each of these reasons.
fn times_applied(nodes: &str, reasons: &[String]) -> Vec<usize> {
    let mut watch = Command::new(tenure_bin());
    watch.args(["watch", "--from", "1", "--output", "json", "--coordinators", nodes]);
    let watch = Process::spawn("watch", &mut watch);
    let mut times = Vec::new();
    let are_told = happens(|| {
        let changes: Vec<Value> =
            watch.lines().iter().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let of = |reason: &String| {
            changes.iter().filter(|change| change["reason"] == reason.as_str()).count()
        };
        times = reasons.iter().map(of).collect();
        // Changes come in their order, and after them how far that is.
        let is_end = |change: &Value| change["progress"].as_u64() > Some(0);
        times.iter().all(|times| *times > 0) && changes.last().is_some_and(is_end)
    });
    assert!(are_told, "{reasons:?} were applied {times:?} times: {}", watch.tail());
    times
}

/// Waits until a group runs, and one of its partitions has come to the bad record.
fn until_stopped_at_bad_record(cluster: &Cluster, group: &str) {
    let mut told = v1::DescribeGroupResponse::default();
    let is_stopped =
        |info: &v1::PartitionInfo| info.diagnosis.as_ref().is_some_and(|it| it.problem == "parked");
    let runs = happens(|| {
        told = cluster.describe(group).unwrap_or_default();
        told.members.len() == 2
            && told.partitions.iter().all(|info| info.acquired)
            && told.partitions.iter().any(is_stopped)
    });
    assert!(runs, "{group} does not run: {told:#?}");
}

/// The member that does not own the first partition.
fn other(cluster: &Cluster, group: &str) -> &'static str {
    let told = cluster.describe(group).unwrap();
    let first = told.partitions.iter().find(|info| info.partition.as_ref().unwrap().index == 0);
    if first.unwrap().member == "ann" { "bob" } else { "ann" }
}

/// Waits until a group has no more than these members, and ann owns nothing.
fn until_left(cluster: &Cluster, group: &str, members: usize) {
    let mut told = v1::DescribeGroupResponse::default();
    let is_idle = |member: &v1::MemberInfo| member.member != "ann" || member.owned == 0;
    let has_left = happens(|| {
        told = cluster.describe(group).unwrap_or_default();
        told.summary.is_some() && told.members.len() <= members && told.members.iter().all(is_idle)
    });
    assert!(has_left, "{group}: {told:#?}");
}

fn check_records(
    cluster: &Cluster,
    topic: &str,
    group: &Group,
    moved: &Mutex<Vec<Moved>>,
    count: u64,
) {
    let moved = moved.lock().unwrap();
    let look = || wrong((PARTITIONS.into(), count), &moved, &(group.effects)());
    if happens(|| look().is_empty()) {
        return;
    }
    let (name, all) = (group.name, look());
    let first: Vec<_> = all.iter().take(20).collect();
    // A grant that ended with its lease explains records that came twice at the coordinator.
    let history = all.keys().next().map(|(index, _)| {
        let output = cluster.tenure(&["history", name, &format!("{topic}/{index}"), "--wide"]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    });
    panic!(
        "{name}: {} records; each with how often it was wanted and found: {first:?}; moved: {moved:?}\n{}",
        all.len(),
        history.unwrap_or_default()
    );
}

#[test]
fn every_command_is_applied_once_under_load_although_the_raft_leader_dies_and_no_record_is_lost_or_doubled()
 {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let Some(postgres) = require(Postgres::shared()) else { return };
    let of_operators =
        all_commands().iter().filter(|command| command.help.contains("--request-id"));
    // These need a service, so `service/letters` kills the leader for them.
    let of_operators = of_operators.filter(|command| !command.name.starts_with("letters "));
    let known = WITH_MEMBERS.into_iter().chain(WITHOUT_MEMBERS).chain([FLOOR]);
    assert_eq!(
        of_operators.map(|command| command.name.as_str()).collect::<BTreeSet<_>>(),
        known.map(|(name, _)| name).collect::<BTreeSet<_>>(),
        "commands that operators repeat under one name, and what is tried here"
    );

    let started = Instant::now();
    let mut cluster = Cluster::start_with(3, &[SHORT_LENGTHS, RAFT_LENGTHS].concat());
    let (nodes, topic) = (cluster.addresses().to_vec(), unique_name("orders"));
    kafka.create_topic(&topic, PARTITIONS);
    let service = Service { runtime: Runtime::new().unwrap(), kafka, topic: topic.clone(), nodes };
    let groups = [
        service.with_offsets_at_coordinator(),
        service.with_offsets_in_postgres(postgres),
        service.with_offsets_in_kafka(kafka),
    ];
    let moved = groups.each_ref().map(|_| Mutex::default());
    let feed = Feed::start(kafka, &topic, PARTITIONS.into(), RATE);
    groups.iter().for_each(|group| until_stopped_at_bad_record(&cluster, group.name));
    tell(format_args!("all groups run after {:?}", started.elapsed()));

    let mut sent = Vec::new();
    let mut send = |cluster: &mut Cluster, (name, rest): (&str, &str)| {
        let requests = groups.iter().map(|group| {
            let rest = match rest.contains("OTHER") {
                true => rest.replace("OTHER", other(cluster, group.name)),
                false => rest.to_owned(),
            };
            Request::new(sent.len(), (name, &rest), group.name, &topic)
        });
        let requests: Vec<_> = requests.zip(&moved).collect();
        let begun = Instant::now();
        send_all(cluster, sent.len() / groups.len(), &requests);
        tell(format_args!("{name} took {:?}", begun.elapsed()));
        sent.extend(requests.into_iter().map(|(request, _)| request.id));
    };
    for step in WITH_MEMBERS {
        if step.0 == "evict" {
            // Whoever is put out repeats what he had not committed, as after a crash: only a sink can refuse that.
            until_left(&cluster, AT_COORDINATOR, 2);
        }
        send(&mut cluster, step);
        // The record that was left out comes again with the others.
        IS_MENDED.store(true, Ordering::Relaxed);
    }
    let count = feed.end();
    for (group, moved) in groups.iter().zip(&moved) {
        check_records(&cluster, &topic, group, moved, count);
        group.stop();
    }
    tell(format_args!("{count} records in each partition are right after {:?}", started.elapsed()));
    groups.iter().for_each(|group| until_left(&cluster, group.name, 0));
    for step in WITHOUT_MEMBERS {
        send(&mut cluster, step);
    }
    let floor = Request::new(sent.len(), FLOOR, "", "");
    sent.push(floor.id.clone());
    send_all(&mut cluster, 1, &[(floor, &Mutex::default())]);

    let times = times_applied(&cluster.addresses().join(","), &sent);
    let wrong: Vec<_> = sent.iter().zip(&times).filter(|(_, times)| **times != 1).collect();
    assert_eq!(wrong, [], "requests that were not applied once");
    tell(format_args!("{} requests were applied once, after {:?}", sent.len(), started.elapsed()));
}

/// The control of the test above.
#[test]
fn request_repeated_under_another_name_is_applied_twice_and_found() {
    let operated = OperatedGroup::new("repeated", 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    let nodes = operated.node.addresses().join(",");
    let request = Request::new(0, ("rebalance", ""), operated.fault, "");
    for (id, times) in [("one", 1), ("one", 1), ("another", 2)] {
        request.send_as(id, &nodes);
        assert_eq!(times_applied(&nodes, std::slice::from_ref(&request.id)), [times], "after {id}");
    }
}
