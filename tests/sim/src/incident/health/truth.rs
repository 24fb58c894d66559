//! The records of an incident, and what has become of them.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::opinion::Finding;
use tenure_model::{Epoch, MemberId, Partition, PartitionIndex, TopicId};
use tenure_proto::v1;

use super::rollout::Release;
use super::script::{Attempt, BEGIN_MS, Process, Record, STEP_MS, Script, Twist};
use crate::incident::node::{Node, group};
use crate::rng::Rng;

/// The result of an incident.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Each with its time since the start of the incident.
    pub findings: Vec<(u64, MemberId, Finding)>,
    pub verdict_count: usize,
    pub blames_innocent: bool,
    /// From the first failure or rejection of a guilty member until one that is drained owns nothing.
    pub drained_after_ms: Option<u64>,
    /// Changes of an owner.
    pub move_count: usize,
    /// Records that a member passed without an effect, although a running member was still to handle them.
    pub lost_count: usize,
    pub letter_count: usize,
    /// The longest time for which a partition had no owner.
    pub unowned_ms: u64,
    /// Partitions whose next record has waited for 30 s at the end.
    pub stalled_count: usize,
    /// The partitions of each member at the end, in the order of their starts.
    pub shares: Vec<usize>,
    /// The largest number of partitions that a guilty member has owned.
    pub guilty_share_max: usize,
    /// Whether a member of 0.1.5 has received a partition of a guilty one.
    pub involves_old_member: bool,
    /// Pods of release 1 that the Deployment has stopped.
    pub old_stopped_count: usize,
    /// How often the probe of a pod has passed after a verdict.
    pub ready_again_count: usize,
    /// How often a pod has stopped halting the rollout.
    pub ended_halt_count: usize,
    /// Whether all pods run the Deployment's release and are ready.
    pub is_rolled_out: bool,
    /// Whether an old pod of a generated rollout remained ten minutes after the usual time.
    pub is_late: bool,
    /// The same for its rollback, or for the time after the override.
    pub is_remedy_late: bool,
    /// Letters of records that their owner did not select.
    pub kept_count: usize,
    /// The longest time for which all pods halted the rollout.
    pub all_unready_ms: u64,
    /// The most consecutive dead letters of one partition, under all its owners.
    pub streak_max: usize,
    /// Whether any pod has halted the rollout.
    pub has_halted: bool,
    /// The members at the end that are not the first of their process.
    pub rejoined_count: usize,
    /// The diagnosis of the group, every five seconds.
    pub diagnoses: Vec<v1::Diagnosis>,
}

#[derive(Default)]
pub(super) struct Log {
    pub(super) records: Vec<Record>,
    pub(super) committed: usize,
    /// The highest epoch that the sink has seen.
    pub(super) fence: Option<Epoch>,
    period_ms: u64,
    /// The owners since the start of the incident.
    owners: Vec<Process>,
    /// The processes that have failed at the next record.
    failed: BTreeSet<Process>,
    unowned_ms: u64,
    streak: usize,
}

pub(super) struct Truth {
    pub(super) script: Script,
    pub(super) now_ms: u64,
    pub(super) logs: BTreeMap<Partition, Log>,
    pub(super) facts: Facts,
    pub(super) started: BTreeMap<MemberId, Process>,
    pub(super) running: BTreeSet<Process>,
    /// The release of each pod that has been ready, and has therefore begun to produce its type.
    pub(super) producers: Vec<u8>,
    first_failure_ms: Option<u64>,
    rng: Rng,
}

impl Truth {
    pub(super) fn new(script: Script) -> Self {
        let mut logs = BTreeMap::new();
        for topic_id in (1..=script.topic_count()).map(TopicId::from_bits) {
            let indexes = (0..script.partition_count()).filter_map(PartitionIndex::new);
            logs.extend(indexes.map(|index| (Partition { topic_id, index }, Log::default())));
        }

        let periods_ms = script.rollout.map(|rollout| rollout.periods_ms(logs.len()));
        for (at, log) in logs.values_mut().enumerate() {
            log.period_ms = periods_ms.as_ref().map_or(script.period_ms, |all| all[at]);
        }

        let (facts, started, running) = Default::default();
        Self {
            script,
            now_ms: 0,
            logs,
            facts,
            started,
            running,
            producers: Vec::new(),
            first_failure_ms: None,
            rng: Rng::new(script.seed),
        }
    }

    pub(super) fn produce(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let rng = &mut self.rng;

        for (&partition, log) in self.logs.iter_mut().filter(|_| now_ms.is_multiple_of(1_000)) {
            for _ in 0..(1_000 + rng.below(log.period_ms)) / log.period_ms {
                let rollout = self.script.rollout.filter(|rollout| rollout.release.changes_types());
                log.records.push(Record {
                    partition,
                    arrival_ms: now_ms,
                    lot: rng.below(1_000),
                    noise_lot: rng.below(1_000),
                    is_rare: rng.below(120_000) < log.period_ms.min(24_000),
                    kind: rollout.map_or('o', |rollout| rollout.draw_type(&self.producers, rng)),
                });
            }
        }
    }

    /// A process that rejoins appends a number to its first name.
    fn process(&self, member: &MemberId) -> Process {
        let first = member.as_str().split('.').next().expect("a name is not empty");
        self.started[&MemberId::new(first).expect("a name")]
    }

    pub(super) fn log(&mut self, partition: Partition) -> &mut Log {
        self.logs.get_mut(&partition).expect("members report only these partitions")
    }

    pub(super) fn acquired(&mut self, process: Process, partition: Partition) {
        let script = self.script;
        if self.now_ms < BEGIN_MS {
            self.log(partition).owners.clear();
        }

        let owners = &mut self.log(partition).owners;
        let has_moved = owners.last().is_some_and(|last| *last != process);
        let was_guilty = owners.iter().any(|owner| script.is_guilty(*owner));
        owners.push(process);
        self.facts.move_count += usize::from(has_moved);
        self.facts.involves_old_member |= has_moved && was_guilty && script.is_of_0_1_5(process);
    }

    pub(super) fn attempt(&mut self, process: Process, record: Record) -> Attempt {
        let attempt = self.script.attempt(process, record, &mut self.rng, self.now_ms);
        if attempt != Attempt::Handled && self.script.is_guilty(process) {
            self.first_failure_ms.get_or_insert(self.now_ms);
        }
        attempt
    }

    pub(super) fn failed(&mut self, process: Process, partition: Partition) {
        self.log(partition).failed.insert(process);
    }

    pub(super) fn commit(&mut self, process: Process, partition: Partition, attempt: Attempt) {
        let log = &self.logs[&partition];
        let is_other = |other: &Process| *other != process && self.running.contains(other);
        let was_selected =
            || log.owners.iter().any(|owner| is_other(owner) && self.script.selects_more(*owner));
        let is_lost = match attempt {
            Attempt::Handled | Attempt::Kept => false,
            Attempt::Unselected => {
                was_selected() || self.is_wanted(process, log.records[log.committed])
            }
            _ if self.script.rollout.is_some() => false,
            // A younger member may run a fix.
            _ => log.failed.iter().any(|other| is_other(other) && *other > process),
        };
        self.facts.kept_count += usize::from(attempt == Attempt::Kept);
        self.facts.lost_count += usize::from(is_lost);
        self.facts.letter_count += usize::from(attempt == Attempt::Rejected);

        let log = self.log(partition);
        log.committed += 1;
        log.failed.clear();
        log.streak = if attempt == Attempt::Rejected { log.streak + 1 } else { 0 };
        self.facts.streak_max = self.logs[&partition].streak.max(self.facts.streak_max);
    }

    /// Whether the manual promises that `process` does not skip a record of a generated rollout.
    fn is_wanted(&self, process: Process, record: Record) -> bool {
        let Some(rollout) = self.script.rollout else { return false };
        let is_protected = match (rollout.release, record.kind) {
            (Release::AddsType, 'r' | 't') | (Release::RenamesType, 's') => true,
            (Release::RenamesType, 'r') => rollout.keeps_letters,
            _ => false,
        };
        // The group's first selection protects nothing.
        let has_predecessor =
            self.script.twist != Twist::MemberOf016 || self.script.member_count > 1;
        is_protected && has_predecessor && self.script.declared_types(process).is_some()
    }

    pub(super) fn observe(&mut self, node: &mut Node) {
        if self.now_ms.is_multiple_of(5_000) && self.script.rollout.is_none() {
            self.facts.diagnoses.extend(node.observe().diagnosis);
        }
        if self.now_ms < BEGIN_MS {
            return;
        }

        let group = &node.state().groups[&group()];
        for (log, state) in self.logs.values_mut().zip(group.partitions.values()) {
            log.unowned_ms = state.ownership.owner().map_or(log.unowned_ms + STEP_MS, |_| 0);
            self.facts.unowned_ms = self.facts.unowned_ms.max(log.unowned_ms);
        }
        for (name, member) in &group.members {
            if self.script.is_guilty(self.process(name)) {
                self.facts.guilty_share_max = self.facts.guilty_share_max.max(member.owned.len());
            }
            if member.verdict().is_some() && member.owned.is_empty() {
                let after_ms = self.now_ms - self.first_failure_ms.unwrap_or(BEGIN_MS);
                self.facts.drained_after_ms.get_or_insert(after_ms);
            }
        }
    }

    pub(super) fn finish(mut self, node: &Node) -> Facts {
        let group = &node.state().groups[&group()];
        for past in &group.findings {
            let is_verdict = matches!(past.finding, Finding::Drained(_));
            self.facts.verdict_count += usize::from(is_verdict);
            self.facts.blames_innocent |=
                is_verdict && !self.script.is_guilty(self.process(&past.member));
            self.facts.findings.push((
                past.at.time.0.saturating_sub(BEGIN_MS),
                past.member.clone(),
                past.finding.clone(),
            ));
        }

        let waiting = self.logs.values().filter_map(|log| log.records.get(log.committed));
        self.facts.stalled_count =
            waiting.filter(|next| self.now_ms - next.arrival_ms >= 30_000).count();
        self.facts.rejoined_count =
            group.members.keys().filter(|name| !self.started.contains_key(*name)).count();
        self.facts.shares = group.members.values().map(|member| member.owned.len()).collect();
        self.facts
    }
}
