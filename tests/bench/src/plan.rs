//! `plan`: how long a plan takes, how many partitions it moves and how even it is; beside Kafka's assignors on request.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tenure_model::{MemberId, Partition, PartitionIndex, TopicId, TopicName};
use tenure_planner::{Input, Member, Owners, Topic, plan};

use super::{BenchError, Bound, Measured, Options, Peer, Scenario, median};
use tenure_harness::process::resident_mib;
use tenure_harness::servers::kafka::{VERSION, class_path};
use tenure_sim::rng::Rng;

pub(super) const SCENARIO: Scenario =
    Scenario { name: "plan", about: "time, moves and evenness of plans of large groups", run };

/// Kafka's assignors need some runs until their code is compiled.
const RUNS: u32 = 9;
/// Each planner has so many turns, and its quickest counts: the machine is not as fast in one moment as in the next.
const TURNS: u32 = 3;

/// What a plan may take besides its input.
const RSS_MIB_MAX: f64 = 100.0;

/// Source of the program that runs them.
const ASSIGNORS: &str = include_str!("beside/Assignors.java");

/// Who has each partition of each topic.
type Found = Vec<Vec<Option<usize>>>;

/// A group to plan. Members and topics are numbers, so that everybody reads the same.
struct Case {
    name: &'static str,
    topics: Vec<u32>,
    /// Topics that each member wants.
    wishes: Vec<Vec<usize>>,
    owners: Found,
}

/// What somebody made of a case.
struct Answer {
    by: &'static str,
    time_ms: f64,
    /// Partitions that had an owner and get another one.
    move_count: usize,
    unowned_count: usize,
    /// Sum of squared loads: the lower, the more even.
    squares: u64,
}

fn run(options: &Options) -> Result<Measured, BenchError> {
    let class_path = match options.beside {
        Some(Peer::Kafka) => Some(class_path().map_err(|missing| missing.to_string())?),
        Some(Peer::Etcd) => return Err("plan is compared with kafka only".into()),
        None => None,
    };
    let runs = options.rounds.unwrap_or(if options.is_small { 3 } else { RUNS });
    let cases = cases(options.is_small)?;
    let mut measured = Measured::default();
    let rss_mib = memory(&cases)?;
    let mut kafka = match class_path {
        Some(class_path) => {
            measured.setup("kafka", VERSION);
            Some(Assignors::start(runs, &class_path)?)
        }
        None => None,
    };
    let (mut ratio_max, mut ratio_random) = (0.0_f64, 0.0);
    let (mut less_even, mut more_moves) = (0, 0);
    for case in &cases {
        let mut take_turn = || -> Result<Vec<Answer>, BenchError> {
            // A compiler that still works would slow us down.
            kafka.iter().try_for_each(|kafka| kafka.signal(Signal::STOP))?;
            let (time_ms, found) = time_plans(case, runs)?;
            kafka.iter().try_for_each(|kafka| kafka.signal(Signal::CONT))?;
            let mut answers = vec![case.judge("tenure", time_ms, &found)];
            if let Some(kafka) = &mut kafka {
                answers.extend(kafka.ask(case)?);
            }
            Ok(answers)
        };
        let mut answers = take_turn()?;
        for _ in 1..TURNS {
            for (answer, next) in answers.iter_mut().zip(take_turn()?) {
                answer.time_ms = answer.time_ms.min(next.time_ms);
            }
        }
        let (ours, peers) = answers.split_first().ok_or("nobody has planned")?;
        let fastest = peers.iter().map(|peer| peer.time_ms).fold(f64::INFINITY, f64::min);
        let ratio = ours.time_ms / fastest;
        if case.name.ends_with("random") {
            ratio_random = ratio;
        } else {
            ratio_max = ratio_max.max(ratio);
        }
        for peer in peers {
            let (we, they) =
                ((ours.unowned_count, ours.squares), (peer.unowned_count, peer.squares));
            less_even += u32::from(we > they);
            more_moves += u32::from(we == they && ours.move_count > peer.move_count);
        }
        for Answer { by, time_ms, move_count, unowned_count, squares } in &answers {
            let unowned = if *unowned_count > 0 { ", unowned" } else { "" };
            let line = format!("{time_ms:.1} ms, {move_count} moves, squares {squares}{unowned}");
            measured.setup(&format!("{}, {by}", case.name), line);
        }
    }
    measured.bounded("rss_mib", rss_mib, Bound::AtMost(RSS_MIB_MAX));
    if kafka.is_some() {
        measured.bounded("less_even_count", f64::from(less_even), Bound::AtMost(0.0));
        measured.bounded("more_moves_count", f64::from(more_moves), Bound::AtMost(0.0));
        measured.bounded("time_ratio_max", ratio_max, Bound::AtMost(0.5));
        measured.bounded("time_ratio_random", ratio_random, Bound::AtMost(1.0));
    }
    Ok(measured)
}

/// First plans, no change, joins and leaves of a group with equal wishes and of one with mixed ones.
fn cases(is_small: bool) -> Result<Vec<Case>, BenchError> {
    let part = if is_small { 10 } else { 1 };
    let mut cases = Vec::new();
    let sizes: [([&str; 4], u32, usize); 2] = [
        (["50k first", "50k same", "50k join", "50k leave"], 1_000, 1_000),
        (["1m first", "1m same", "1m join", "1m leave"], 20_000, 10_000),
    ];
    for (names, partition_count, member_count) in sizes {
        let equal = vec![(0..50).collect(); member_count / part];
        add_cases(&mut cases, names, vec![partition_count / part as u32; 50], equal)?;
    }
    let mut random = Rng::new(5);
    let wishes = (0..500 / part).map(|_| {
        let wanted = (0..1 + random.position(7)).map(|_| random.position(50));
        wanted.collect::<BTreeSet<usize>>().into_iter().collect()
    });
    let names = ["mixed first", "mixed same", "mixed join", "mixed leave"];
    let each = 100 / part;
    add_cases(&mut cases, names, vec![each as u32; 50], wishes.collect())?;
    let Case { topics, wishes, .. } = &cases[cases.len() - 4];
    let mut owners = vec![vec![None; each]; 50];
    for (topic, owners) in owners.iter_mut().enumerate() {
        let able: Vec<usize> =
            (0..wishes.len()).filter(|member| wishes[*member].contains(&topic)).collect();
        for owner in owners.iter_mut().filter(|_| !able.is_empty()) {
            *owner = Some(able[random.position(able.len())]);
        }
    }
    let (topics, wishes) = (topics.clone(), wishes.clone());
    cases.push(Case { name: "mixed random", topics, wishes, owners });
    Ok(cases)
}

fn add_cases(
    cases: &mut Vec<Case>,
    names: [&'static str; 4],
    topics: Vec<u32>,
    wishes: Vec<Vec<usize>>,
) -> Result<(), BenchError> {
    let [first, same, join, leave] = names;
    let owners = topics.iter().map(|count| vec![None; *count as usize]).collect();
    let case = Case { name: first, topics, wishes, owners };
    let settled = case.read(&plan(&case.input()?))?;
    let with = |name, wishes: Vec<Vec<usize>>| {
        let is_there = |owner: &Option<usize>| owner.filter(|owner| *owner < wishes.len());
        let owners = settled.iter().map(|topic| topic.iter().map(is_there).collect()).collect();
        Case { name, topics: case.topics.clone(), wishes, owners }
    };
    let joined = case.wishes.iter().chain(case.wishes.first()).cloned().collect();
    let left = case.wishes[..case.wishes.len() - 1].to_vec();
    let more = [with(same, case.wishes.clone()), with(join, joined), with(leave, left)];
    cases.push(case);
    cases.extend(more);
    Ok(())
}

/// The median time of a plan, in milliseconds, and who has what by it.
fn time_plans(case: &Case, runs: u32) -> Result<(f64, Found), BenchError> {
    let input = case.input()?;
    let time = |_| {
        let started = Instant::now();
        let target = plan(&input);
        let time = started.elapsed();
        drop(target);
        time.as_secs_f64() * 1_000.0
    };
    let times: Vec<f64> = (0..runs).map(time).collect();
    Ok((median(&times), case.read(&plan(&input))?))
}

/// The most memory that the process has while it plans the cases one after the other, in MiB, less what it had before.
fn memory(cases: &[Case]) -> Result<f64, BenchError> {
    let inputs: Vec<Input> = cases.iter().map(Case::input).collect::<Result<_, _>>()?;
    // Begins the peak anew.
    fs::write("/proc/self/clear_refs", "5")?;
    let (before, _) = resident_mib(std::process::id());
    // The allocator gives a new thread new memory, not what other plans have left behind.
    thread::scope(|scope| scope.spawn(|| inputs.iter().for_each(|input| drop(plan(input)))).join())
        .map_err(|_panic| "a plan panicked")?;
    Ok(resident_mib(std::process::id()).1 - before)
}

impl Case {
    fn input(&self) -> Result<Input, BenchError> {
        let mut input = Input { group: "bench".to_owned(), ..Input::default() };
        let names: Result<Vec<TopicName>, _> =
            (0..self.topics.len()).map(|topic| TopicName::new(&format!("t{topic}"))).collect();
        let names = names?;
        for (name, partition_count) in names.iter().zip(&self.topics) {
            let topic = Topic::new(name.clone(), *partition_count);
            input.topics.insert(TopicId::of_name(name), topic);
        }
        let members: Result<Vec<MemberId>, _> =
            (0..self.wishes.len()).map(|member| MemberId::new(&member.to_string())).collect();
        let members = members?;
        let mut sets: BTreeMap<&[usize], Arc<BTreeSet<TopicName>>> = BTreeMap::new();
        for (member, wish) in members.iter().zip(&self.wishes) {
            let topics = || Arc::new(wish.iter().map(|topic| names[*topic].clone()).collect());
            let topics = Arc::clone(sets.entry(wish).or_insert_with(topics));
            let wanted = Member { topics, weight: 1, ..Member::default() };
            input.members.insert(member.clone(), wanted);
        }
        for (name, owners) in names.iter().zip(&self.owners) {
            let topic_id = TopicId::of_name(name);
            for (index, owner) in (0..).zip(owners) {
                if let (Some(index), Some(owner)) = (PartitionIndex::new(index), owner) {
                    input.current.insert(Partition { topic_id, index }, members[*owner].clone());
                }
            }
        }
        Ok(input)
    }

    /// Reads who has what as numbers.
    fn read(&self, owners: &Owners) -> Result<Found, BenchError> {
        let read_topic = |(topic, count): (usize, &u32)| {
            let topic_id = TopicId::of_name(&TopicName::new(&format!("t{topic}"))?);
            let owner = |index| {
                let partition = Partition { topic_id, index: PartitionIndex::new(index)? };
                owners.get(&partition)?.as_str().parse().ok()
            };
            Ok((0..*count).map(owner).collect())
        };
        self.topics.iter().enumerate().map(read_topic).collect()
    }

    fn judge(&self, by: &'static str, time_ms: f64, owners: &[Vec<Option<usize>>]) -> Answer {
        let mut loads = vec![0_u64; self.wishes.len()];
        let (mut move_count, mut unowned_count) = (0, 0);
        for (before, after) in self.owners.iter().flatten().zip(owners.iter().flatten()) {
            move_count += usize::from(before.is_some() && before != after);
            match after {
                Some(owner) => loads[*owner] += 1,
                None => unowned_count += 1,
            }
        }
        let squares = loads.iter().map(|load| load * load).sum();
        Answer { by, time_ms, move_count, unowned_count, squares }
    }
}

/// Kafka's assignors, in a process that answers one case after the other.
struct Assignors {
    java: Child,
    cases: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    _source: TempDir,
}

impl Assignors {
    fn start(runs: u32, class_path: &str) -> Result<Self, BenchError> {
        let folder = tempfile::tempdir()?;
        let source = folder.path().join("Assignors.java");
        fs::write(&source, ASSIGNORS)?;
        let mut java = Command::new("java");
        java.args(["-Xmx6g", "-cp", class_path]).arg(&source).arg(runs.to_string());
        let java = java.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut java = java.map_err(|error| format!("Kafka's assignors need a JDK: {error}"))?;
        let (Some(cases), Some(answers)) = (java.stdin.take(), java.stdout.take()) else {
            return Err("both streams are piped".into());
        };
        Ok(Self { java, cases, answers: BufReader::new(answers).lines(), _source: folder })
    }

    fn signal(&self, signal: Signal) -> Result<(), BenchError> {
        Ok(kill_process(Pid::from_child(&self.java), signal)?)
    }

    /// Three lines: partitions of the topics, topics of the members, owners of the partitions.
    fn ask(&mut self, case: &Case) -> Result<Vec<Answer>, BenchError> {
        let topics: Vec<String> = case.topics.iter().map(ToString::to_string).collect();
        let owner = |owner: &Option<usize>| owner.map_or("-1".to_owned(), |at| at.to_string());
        let (wishes, owners) =
            (lists(&case.wishes, ToString::to_string), lists(&case.owners, owner));
        writeln!(self.cases, "{}\n{wishes}\n{owners}", topics.join(" "))?;
        let mut read = |by| -> Result<Answer, BenchError> {
            let mut line = || self.answers.next().ok_or("Kafka's assignors ended");
            let time_ms = line()??.parse()?;
            let owners = line()??;
            let owners = owners.split(';').map(|topic| topic.split(' ').map(|at| at.parse().ok()));
            Ok(case.judge(by, time_ms, &owners.map(Iterator::collect).collect::<Vec<_>>()))
        };
        Ok(vec![read("UniformAssignor")?, read("CooperativeSticky")?])
    }
}

impl Drop for Assignors {
    fn drop(&mut self) {
        // What it still does is of no use; whether it has ended already does not matter.
        self.java.kill().ok();
        self.java.wait().ok();
    }
}

fn lists<T>(lists: &[Vec<T>], text: impl Fn(&T) -> String) -> String {
    let lists = lists.iter().map(|list| list.iter().map(&text).collect::<Vec<_>>().join(" "));
    lists.collect::<Vec<_>>().join(";")
}
