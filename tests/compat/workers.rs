//! Instances of the test service, and an audit of what they did.

use std::collections::BTreeMap;
use std::fs;
use std::thread::{self, JoinHandle};

use tenure_harness::process::Process;
use tenure_harness::wait::TIMEOUT;

use crate::nodes::Nodes;
use crate::release::{CURRENT, Release};
use crate::service;

pub(crate) const PARTITION_COUNT: usize = 6;

pub(crate) struct Workers {
    /// Lease duration in milliseconds, records per partition, and bytes of commit metadata.
    sizes: [u64; 3],
    names: Vec<&'static str>,
    running: BTreeMap<&'static str, Instance>,
}

enum Instance {
    Released(Process),
    Current(JoinHandle<()>),
}

impl Workers {
    pub(crate) fn new(ttl_ms: u64, record_count: u64, metadata_bytes: u64) -> Self {
        let sizes = [ttl_ms, record_count, metadata_bytes];
        Self { sizes, names: Vec::new(), running: BTreeMap::new() }
    }

    /// Starts a worker, and waits until it owns partitions in both groups.
    pub(crate) fn start(&mut self, nodes: &Nodes, name: &'static str, release: Release) {
        let directory = nodes.path("").display().to_string();
        let mut arguments =
            vec!["consume".to_owned(), nodes.addresses().join(","), directory, name.to_owned()];
        arguments.extend(self.sizes.map(|size| size.to_string()));

        let instance = if release == CURRENT {
            Instance::Current(thread::spawn(move || drop(service::run(&arguments).unwrap())))
        } else {
            Instance::Released(Process::spawn(name, release.program("service").args(arguments)))
        };
        self.running.insert(name, instance);
        self.names.push(name);

        for event in ["acquired rows", "acquired offsets"] {
            nodes.wait_for(&format!("{name} {event}"), || log(nodes, name).contains(event));
        }
    }

    pub(crate) fn stop(&mut self, nodes: &Nodes, name: &str) {
        fs::write(nodes.path(&format!("{name}.stop")), "").unwrap();
        match self.running.remove(name).unwrap() {
            Instance::Current(thread) => thread.join().unwrap(),
            Instance::Released(mut process) => {
                let status = process.wait(TIMEOUT);
                assert!(status.is_some_and(|status| status.success()), "{}", process.tail());
            }
        }
    }

    pub(crate) fn kill(&mut self, name: &str) {
        let Some(Instance::Released(mut process)) = self.running.remove(name) else {
            panic!("{name} is not a process");
        };
        process.kill();
    }

    /// Waits until every partition has had `count` more commits acknowledged.
    pub(crate) fn wait_for_commits(&self, nodes: &Nodes, count: usize) {
        let before = self.commits(nodes);
        nodes.wait_for("commits in every partition", || {
            let after = self.commits(nodes);
            before.iter().zip(after).all(|(before, after)| after.len() >= before.len() + count)
        });
    }

    /// The acknowledged offsets of each partition, ascending.
    pub(crate) fn commits(&self, nodes: &Nodes) -> [Vec<u64>; PARTITION_COUNT] {
        let mut commits = [const { Vec::new() }; PARTITION_COUNT];
        for event in self.events(nodes, "committed ") {
            let (partition, offset) = event.split_once(' ').unwrap();
            commits[partition.parse::<usize>().unwrap()].push(offset.parse().unwrap());
        }
        commits.iter_mut().for_each(|offsets| offsets.sort_unstable());
        commits
    }

    /// The rest of every log line that starts with `prefix`.
    pub(crate) fn events(&self, nodes: &Nodes, prefix: &str) -> Vec<String> {
        let logs: String = self.names.iter().map(|name| log(nodes, name)).collect();
        logs.lines().filter_map(|line| line.strip_prefix(prefix)).map(str::to_owned).collect()
    }

    /// Stops all workers, and checks that no lease, commit or row was lost and nothing was repeated.
    pub(crate) fn audit(mut self, nodes: &Nodes) {
        assert_eq!(self.events(nodes, "lost "), [""; 0], "{}", nodes.logs());
        while let Some(name) = self.running.keys().next().copied() {
            self.stop(nodes, name);
        }

        let stored = nodes.offsets();
        for (partition, commits) in self.commits(nodes).iter().enumerate() {
            assert!(commits.is_sorted_by(|one, next| one < next), "repeated: {commits:?}");
            assert!(stored[partition].next_offset.unwrap().get() >= *commits.last().unwrap());
        }

        let database = rusqlite::Connection::open(nodes.path("rows.db")).unwrap();
        let exact = "SELECT count(*) FROM (SELECT 1 FROM orders GROUP BY part \
                     HAVING count(*) = max(position) + 1 AND count(*) = count(DISTINCT position))";
        let exact: u32 = database.query_row(exact, [], |row| row.get(0)).unwrap();
        assert_eq!(exact as usize, PARTITION_COUNT, "partitions with every row once");
    }
}

/// The complete lines of a worker's log.
pub(crate) fn log(nodes: &Nodes, name: &str) -> String {
    let mut text = fs::read_to_string(nodes.path(&format!("{name}.log"))).unwrap_or_default();
    text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
    text
}
