//! Sends programs to a running worker, and collects the evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_harness::pipeline::{Dialect, Pipeline, Worker};
use tenure_harness::wait::{eventually, happens};

use super::oracle::{Evidence, Violation, judge};
use super::program::Program;
use super::record::{LINGERING_SECONDS, SCHEMA, encode};
use super::target::Target;
use super::trace::Trace;

const UNFENCED_REPORT: &str = "may have committed outside the fence";

/// How long the worker's output and the writes of other users may lag behind the offsets.
const EVIDENCE_DELAY_MAX: Duration = Duration::from_secs(10);

/// The longest deadline of a worker's calls, which follows from `LONG_PAUSES`.
const CALL_DEADLINE: Duration = Duration::from_secs(10 * 60);

/// With parallel keys, several programs of a partition run at once.
const KEY_COUNT: usize = 7;

/// A partition and an offset.
type Position = (usize, usize);

pub(crate) struct Runner<'a> {
    pub(crate) target: Target,
    pub(crate) evidence_delay_max: Duration,
    /// Whether a partition has stopped, so that no further program can run.
    pub(crate) is_stalled: bool,
    pipeline: &'a Pipeline,
    worker: &'a Worker,
    partition_count: usize,
    next_id: usize,
}

pub(crate) struct Failure {
    pub(crate) violation: Violation,
    pub(crate) program: Program,
    pub(crate) evidence: Evidence,
}

impl<'a> Runner<'a> {
    /// `worker` is the only member, and has handled all records.
    pub(crate) fn new(target: Target, pipeline: &'a Pipeline, worker: &'a Worker) -> Self {
        let partitions = || pipeline.cluster.group(&pipeline.name).partitions;
        let partition_count = eventually(partitions, |all| !all.is_empty()).len();

        pipeline.db.sql(SCHEMA);
        Self {
            target,
            evidence_delay_max: EVIDENCE_DELAY_MAX,
            is_stalled: false,
            pipeline,
            worker,
            partition_count,
            next_id: 0,
        }
    }

    /// Runs the programs side by side. Returns those that fail, the shortest first.
    pub(crate) fn run(&mut self, programs: &[Program]) -> Vec<Failure> {
        let positions = self.send(programs);
        let mut lingering = self.wait_for_offsets(&positions);

        // Only the deadline ends a call that hangs in its library. The record must then complete like any other.
        let stalled = Instant::now();
        while self.is_stalled
            && stalled.elapsed() < CALL_DEADLINE
            && self.hangs_in_the_library(programs, &positions)
        {
            self.is_stalled = false;
            lingering.extend(self.wait_for_offsets(&positions));
        }

        let started = Instant::now();
        let mut failures = Vec::new();
        happens(|| {
            let evidence = self.collect(&positions, &lingering).into_values();
            failures = programs
                .iter()
                .zip(evidence)
                .filter_map(|(program, evidence)| self.failure(program, evidence))
                .collect();
            failures.is_empty() || started.elapsed() > self.evidence_delay_max
        });

        if !self.is_stalled {
            self.delete_stored_records(&positions);
        }
        // A program without a call has only waited behind another.
        failures.sort_by_key(|it| (it.evidence.traces.is_empty(), it.program.size()));
        failures
    }

    fn failure(&self, program: &Program, evidence: Evidence) -> Option<Failure> {
        let violation = judge(self.target, program, &evidence).err()?;
        Some(Failure { violation, program: program.clone(), evidence })
    }

    /// Returns the position of each program by its ID.
    fn send(&mut self, programs: &[Program]) -> BTreeMap<usize, Position> {
        let mut ends = self.offsets();
        let mut positions = BTreeMap::new();

        for (id, program) in (self.next_id..).zip(programs) {
            let partition = id % self.partition_count;
            let record = encode(self.target, id, program);
            let key = (id % KEY_COUNT).to_string();
            self.pipeline.send(partition.try_into().unwrap(), &key, Some(&record));
            positions.insert(id, (partition, ends[partition]));
            ends[partition] += 1;
        }

        self.pipeline.flush();
        self.next_id += programs.len();
        positions
    }

    /// Returns the IDs of the programs whose abandoned statements were not ended.
    fn wait_for_offsets(&mut self, positions: &BTreeMap<usize, Position>) -> BTreeSet<usize> {
        let mut lingering = BTreeSet::new();
        let mut offsets = self.offsets();

        while !self.is_stalled
            && positions.values().any(|(partition, offset)| offsets[*partition] <= *offset)
        {
            let before = offsets.clone();
            self.is_stalled = !happens(|| {
                // The test is another client of the pooler, and gets each of its sessions in turn.
                if self.target.has_pooler {
                    self.pipeline.db.sql("INSERT INTO visits VALUES (NULL)");
                }
                lingering.extend(self.lingering_statements());
                offsets = self.offsets();
                offsets != before
            });
        }
        lingering
    }

    /// Whether each stalled partition is in a call that has not returned, and that its library can block.
    fn hangs_in_the_library(
        &self,
        programs: &[Program],
        positions: &BTreeMap<usize, Position>,
    ) -> bool {
        let offsets = self.offsets();
        let evidence = self.collect(positions, &BTreeSet::new());

        programs.iter().zip(positions).all(|(program, (id, &(partition, offset)))| {
            let is_next = offsets[partition] == offset;
            !is_next || (evidence[id].traces.is_empty() && self.target.may_hang(&program.first))
        })
    }

    fn lingering_statements(&self) -> Vec<usize> {
        let query = match self.pipeline.db.dialect {
            Dialect::Postgres => format!(
                "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep' \
                 AND query_start < now() - interval '{LINGERING_SECONDS} s'"
            ),
            Dialect::Mysql => format!(
                "SELECT info FROM information_schema.processlist WHERE db = database() AND state = 'User sleep' \
                 AND time >= {LINGERING_SECONDS}"
            ),
            Dialect::Sqlite => return Vec::new(),
        };
        let statements = self.pipeline.db.rows(&query);
        statements
            .iter()
            .map(|text| text.trim_end_matches(';').rsplit(' ').next().unwrap().parse().unwrap())
            .collect()
    }

    /// The stored offset of each partition.
    fn offsets(&self) -> Vec<usize> {
        let mut offsets = vec![0; self.partition_count];
        for row in self
            .pipeline
            .db
            .rows("SELECT resource, next_offset FROM tenure_fence WHERE next_offset > 0")
        {
            let [partition, offset] = numbers(row.rsplit('/').next().unwrap());
            offsets[partition] = offset;
        }
        offsets
    }

    fn collect(
        &self,
        positions: &BTreeMap<usize, Position>,
        lingering: &BTreeSet<usize>,
    ) -> BTreeMap<usize, Evidence> {
        let offsets = self.offsets();
        let letters = self.select("partition_index, record_offset FROM tenure_dead_letter");
        let deferred = self.select("partition_index, record_offset FROM tenure_deferred");
        let rows = self.select::<3>("* FROM written ORDER BY 1, 2, 3");
        let visits = self.select("program FROM visits WHERE program IS NOT NULL");
        let lines = self.worker.process.lines();
        let reported = Vec::from_iter(lines.iter().filter_map(|line| reported_position(line)));

        let mut all = BTreeMap::new();
        for (&id, &(partition, offset)) in positions {
            let evidence = Evidence {
                is_passed: offsets[partition] > offset,
                rows: rows.iter().filter(|row| row[0] == id).map(|row| (row[1], row[2])).collect(),
                is_letter: letters.contains(&[partition, offset]),
                is_deferred: deferred.contains(&[partition, offset]),
                is_reported: reported.contains(&(partition, offset)),
                has_lingering_statement: lingering.contains(&id),
                stored_visit_count: visits.iter().filter(|row| **row == [id]).count(),
                ..Evidence::default()
            };
            all.insert(id, evidence);
        }

        for (id, report) in
            lines.iter().filter_map(|line| line.strip_prefix("program ")?.split_once(' '))
        {
            if let Some(evidence) = all.get_mut(&id.parse().unwrap()) {
                add_report(evidence, report);
            }
        }
        all
    }

    fn select<const N: usize>(&self, query: &str) -> Vec<[usize; N]> {
        self.pipeline.db.rows(&format!("SELECT {query}")).iter().map(|row| numbers(row)).collect()
    }

    /// The pipeline may have letters of its own, which a test goes on to retry.
    fn delete_stored_records(&self, positions: &BTreeMap<usize, Position>) {
        let list =
            Vec::from_iter(positions.values().map(|position| format!("{position:?}"))).join(", ");
        for table in ["tenure_dead_letter", "tenure_deferred"] {
            self.pipeline.db.sql(&format!(
                "DELETE FROM {table} WHERE (partition_index, record_offset) IN ({list})"
            ));
        }
    }
}

/// A worker reports `call NUMBER TRACE ERRORS`, and `visit ok` or `visit ERROR`.
fn add_report(evidence: &mut Evidence, report: &str) {
    match Vec::from_iter(report.split(' '))[..] {
        ["call", number, trace, ..] => {
            _ = evidence.traces.insert(number.parse().unwrap(), Trace::parse(trace))
        }
        ["visit", "ok"] => evidence.acknowledged_visit_count += 1,
        _ => {}
    }
    evidence.lines.push(report.to_owned());
}

fn reported_position(line: &str) -> Option<Position> {
    let (_, fields) = line.split_once(UNFENCED_REPORT)?;
    let field = |name| {
        fields.split_once(name)?.1.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
    };
    Some((field("partition=")?, field("offset=")?))
}

fn numbers<const N: usize>(row: &str) -> [usize; N] {
    Vec::from_iter(row.split('|').map(|column| column.parse().unwrap())).try_into().unwrap()
}
